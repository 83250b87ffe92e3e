package process

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// These tests use a made-up PyTorch with the records of NCCL. collectives_torch_linux_test.go has
// the real one.

// stuckTraining hangs in rank 1 at step 6 of its first attempt, in a function with an unruly name.
const stuckTraining = `import os, time, torch
exec(compile("def read(): time.sleep(3600)", "/data/<b>\x1b[2J.py", "exec"))
torch.init_process_group()
for step in range(1, 10000):
    time.sleep(0.1)
    if (torch.RANK, step, os.environ["MUSTER_ATTEMPT"]) == (1, 6, "1"): read()
    torch.step()
`

const (
	stuckVerdict = `rank 1 on \S+ never entered all_reduce 11, in which rank 0 waited for \d+s`
	stuckCode    = ` \(train.py:7\);?\s+it was in <b>\?\[2J.py:1, read`
	restartHung  = " --watch-collectives --hang-after 5s --on-hang restart --restart all "
	runTraining  = " -- " + need.DebianPython + " train.py"
)

func collectivesTestdata(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join("testdata", "collectives", name))
	require.NoError(t, err)
	return string(text)
}

// trainer returns a user who has the made-up PyTorch, and a program as train.py.
func (p *batchPool) trainer(t *testing.T, program string) *batchUser {
	u := p.user(t)
	u.sh("mkdir site-packages")
	u.write("site-packages/torch.py", collectivesTestdata(t, "made_up_torch.py"))
	u.write("train.py", program)
	u.env = append(u.env, "PYTHONPATH="+u.dir+"/site-packages")
	return u
}

// submit starts a job that ends with the test.
func (u *batchUser) submit(name, rest string) {
	u.t.Helper()
	u.sh("muster submit --name " + name + " --grace 1s --report-interval 500ms " + rest)
	u.t.Cleanup(func() { u.Muster("cancel", name) })
}

// sees waits until the output of a command matches a pattern.
func (u *batchUser) sees(pattern string, args ...string) {
	u.t.Helper()
	require.EventuallyWithT(u.t, func(t *assert.CollectT) {
		_, out, errs := u.Muster(args...)
		assert.True(t, regexp.MustCompile(pattern).MatchString(out), "no %s in:\n%s%s", pattern, out, errs)
	}, u.limit, 300*time.Millisecond)
}

// startReceiver returns the URL of a webhook, and a function that returns all its posts.
func startReceiver(t *testing.T) (url string, posts func() string) {
	var mu sync.Mutex
	var all bytes.Buffer
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		_, err := all.ReadFrom(q.Body)
		assert.NoError(t, err)
	}))
	t.Cleanup(receiver.Close)
	return receiver.URL, func() string {
		mu.Lock()
		defer mu.Unlock()
		return all.String()
	}
}

func TestCollectives_NameTheStuckRank(t *testing.T) {
	need.RealTime(t)
	needPython(t)
	t.Parallel()
	p := newBatchPool(t, 2, patientLease...)
	const ranks = "--procs 2 --procs-per-host 1"
	plain, private, batch := p.trainer(t, stuckTraining), p.trainer(t, stuckTraining), p.trainer(t, stuckTraining)
	plain.submit("plain", ranks+" --env BACKEND=nccl2"+restartHung+runTraining)
	private.submit("private", ranks+" --private --max-restarts 0"+restartHung+runTraining)
	job := batch.sbatch("", `#!/bin/sh
#SBATCH --nodes 2
#MUSTER --watch-collectives --hang-after 5s
PYTHONPATH=site-packages srun `+need.DebianPython+" train.py\n")

	roles := p.trainer(t, stuckTraining)
	roles.write("job.yaml", "roles: {trainer: {procs: 2, watch-collectives: true, hang-after: 5s}, board: {command: [sleep, '3600']}}")
	roles.submit("roles", "-f job.yaml"+runTraining)

	local := p.trainer(t, stuckTraining)
	receiver, posts := startReceiver(t)
	code, _, errs := local.try("unset MUSTER_SERVERS; muster run -n 2 --max-restarts 0 --notify " + receiver + restartHung + runTraining)
	require.NotZero(t, code)
	require.Regexp(t, stuckVerdict+stuckCode, errs)
	require.Regexp(t, stuckVerdict, posts())

	roles.sees("note: "+stuckVerdict+stuckCode, "explain", "roles")
	plain.sees(`earlier trouble:\n.* ago: `+stuckVerdict+stuckCode, "explain", "plain")
	batch.sees("note: "+stuckVerdict+stuckCode, "explain", job)
	batch.sees(`read \(.*py:1\)`, "world", "dump", "job-"+job)
	private.sees(stuckVerdict+`(?s).*\|`+stuckCode, "explain", "private")
	require.NotContains(t, private.history("private"), ".py:")
}

func TestCollectives_BlameNoRankThatOnlyWaits(t *testing.T) {
	need.Long(t, "test-long")
	needPython(t)
	t.Parallel()
	p := newBatchPool(t, 2, patientLease...)
	pipeline := strings.Replace(stuckTraining, "torch.step()", "torch.batch_isend_irecv()", 1)
	const soon = "--hang-after 5s,start=20s "
	for name, c := range map[string]struct{ program, flags, note string }{
		"batch":  {pipeline, soon, `.*collective; rank 1 was in \S+, read\n`},
		"hooked": {pipeline, soon + "--env BACKEND=nccl2", `.*not known.*; rank 1 was in \S+, read`},
		"early":  {stuckTraining, "--hang-after 1h --on-hang restart --restart all --env TIMEOUT_MS=20000", stuckVerdict},
		"locked": {stuckTraining, soon + "--env RECORDER=locked --env BREAKS_IN=0 --env BREAKS_AT=11", ".*collective; rank 1 was in"},
	} {
		t.Run(name, func(t *testing.T) {
			u := p.trainer(t, c.program)
			u.limit = 2 * time.Minute
			u.submit(name, "--procs 2 --watch-collectives "+c.flags+runTraining)
			u.sees("(?s:Live since.*)note: "+c.note, "explain", name)
		})
	}
}

// The hook finds the next agent, and the next leader gives the verdict.
func TestCollectives_OutlastAgentAndLeader(t *testing.T) {
	need.Long(t, "test-long")
	needPython(t)
	p := newBatchPool(t, 2, patientLease...)
	u := p.trainer(t, stuckTraining)
	u.submit("train", "--procs 2 --procs-per-host 1 --watch-collectives --hang-after 8s"+runTraining)
	u.sh("until [ -e met.1.12.0 ]; do sleep 0.1; done; sleep 1")
	for _, h := range p.hosts {
		h.Kill()
		h.Again()
	}
	p.Leader().Kill()
	u.sees("note: "+stuckVerdict+stuckCode, "explain", "train")
}

// A new agent keeps the limit of the start only for a program that has had no collective yet.
func TestCollectives_TheStartOutlastsTheAgent(t *testing.T) {
	need.Long(t, "test-long")
	needPython(t)
	p := newBatchPool(t, 1, patientLease...)
	const flags = "--watch-collectives --hang-after 5s,start=10s --on-hang restart --restart all --max-restarts 0"
	stuck := p.trainer(t, "import time\nprint('waits', flush=True)\ntime.sleep(3600)")
	done := p.trainer(t, `import os, sys, time, torch
torch.init_process_group()
for _ in range(20):
    torch.step()
    time.sleep(0.1)
os.execlp("sh", "sh", "-c", "echo waits; sleep 25")
`)
	stuck.submit("stuck", flags+runTraining)
	done.submit("done", flags+runTraining)
	stuck.sees("waits", "logs", "stuck")
	done.sees("waits", "logs", "done")
	for _, h := range p.hosts {
		h.Kill()
		h.Again()
	}
	stuck.sees("no progress", "explain", "stuck")
	done.sh("muster wait done")
}

func TestCollectives_ExplainNamesOnlyTheUnwatchedRank(t *testing.T) {
	need.Long(t, "test-long")
	needPython(t)
	t.Parallel()
	u := newBatchPool(t, 1, patientLease...).trainer(t, `import time, torch
torch.init_process_group()
while True:
    time.sleep(0.1)
    torch.step()
`)
	u.submit("train", "--procs 3 --watch-collectives --env RECORDER=garbage --env BREAKS_IN=1"+runTraining)
	u.sees("note: rank 1 not watched for collectives: .* cannot be read", "explain", "train")
}

func TestCollectives_InAnImage(t *testing.T) {
	need.Long(t, "test-long")
	needPython(t)
	need.Containers(t)
	t.Parallel()
	image := imageOfLinksToUsr(t)
	p := newBatchPool(t, 2, patientLease...)
	plain, step := p.trainer(t, stuckTraining), p.trainer(t, stuckTraining)
	plain.submit("plain", "--procs 2 --procs-per-host 1 --watch-collectives --hang-after 5s "+
		"--mount /usr:ro --env PYTHONPATH=site-packages --image "+image+runTraining)
	job := step.sbatch("", `#!/bin/sh
#SBATCH --nodes 2
#MUSTER --watch-collectives --hang-after 5s
export PYTHONPATH=site-packages
srun --container-image `+image+` --container-mounts /usr:/usr:ro,$PWD --container-workdir $PWD `+need.DebianPython+" train.py\n")
	plain.sees("note: "+stuckVerdict+stuckCode, "explain", "plain")
	step.sees("note: "+stuckVerdict+stuckCode, "explain", job)
}

func TestCollectives_NameTheSlowRankByNCCLsTimes(t *testing.T) {
	need.Long(t, "test-long")
	needPython(t)
	t.Parallel()
	u := newBatchPool(t, 2, patientLease...).trainer(t, `import time, torch
torch.init_process_group()
while True:
    time.sleep(0.2 + 0.2 * torch.RANK)
    torch.step()
`)
	u.limit = 2 * time.Minute
	u.submit("train", "--procs 2 --watch-collectives --env TORCH_NCCL_ENABLE_TIMING=true"+runTraining)
	u.sees(`slow: rank 1 on \S+ arrives last`, "explain", "train")
}

func TestCollectives_BadInput(t *testing.T) {
	need.RealTime(t)
	needPython(t)
	t.Parallel()
	p := batchPoolOn(t, OneServer(t, patientLease...), 3)
	const program = `import os, sys, time, torch
if "NO_TORCH" not in os.environ: torch.init_process_group()
for _ in range(int(os.environ.get("FORKS", 0))):
    os.waitpid(os.fork() or os._exit(0), 0)
print(sys.modules["sitecustomize"].mark, any("muster" in os.path.basename(path) for path in sys.path), flush=True)
while not os.path.exists("end"):
    torch.step()
    time.sleep(0.1)
`
	cases := [][2]string{
		{"RECORDER=garbage", "cannot be read"},
		{"RECORDER=huge", "has answered with 100 MiB"},
		{"RECORDER=absent", "PyTorch 0.1 has no Flight Recorder"},
		{"RECORDER=silent", "does not answer"},
		{"RECORDER=silent --env BREAKS_AT=20", "does not answer"},
		{"TORCH_FR_BUFFER_SIZE=0", "unset it"},
		{"TORCH_NCCL_BLOCKING_WAIT=1", "with TORCH_NCCL_BLOCKING_WAIT"},
		{"NO_TORCH=1", "no process has called init_process_group"},
		{"FORKS=1000", ""},
	}
	var users []*batchUser
	for i, c := range cases {
		u := p.trainer(t, program)
		u.write("site-packages/sitecustomize.py", "mark = 'own'")
		u.submit(fmt.Sprint("bad", i), "--max-restarts 0 --env PYTHONWARNINGS=ignore --env "+c[0]+restartHung+runTraining)
		users = append(users, u)
	}
	for i, u := range users {
		if why := cases[i][1]; why != "" {
			u.sees("not watched for collectives: .*"+why, "explain", fmt.Sprint("bad", i))
		}
	}
	for i, u := range users {
		u.write("end", "")
		u.must("wait", fmt.Sprint("bad", i))
		require.Equal(t, "own False", u.must("logs", fmt.Sprint("bad", i, "/0")))
	}
}
