package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

// batchWork is a teamWork for the data that is stored from v1.3.0 on. Its team has a host of the
// same name.
//
//	TEAM-script   two jobs of sbatch: one runs a step, and its namesake waits for it
//	TEAM-stored   a stored script that has reported a step, with a requeue and a changed priority
//	TEAM-tasks    an array with a changed priority, which waits for a whole host
//	TEAM-cleanup  a job that waits for a failure of TEAM-stored
//
// Only archives have these:
//
//	TEAM-image    a job that has completed in an image, whose file is gone
//	TEAM-slow     a canceled job that had a slow rank, with its curves
//	TEAM-stuck    a job that hangs, with the verdict
//	TEAM-closed   a host whose GPUs are closed, since one has left the bus
//
// Archives from v1.4.0 on also have these:
//
//	TEAM-held     an allocation of salloc
//	TEAM-quit     a job of sbatch that has canceled itself
//
// Archives from v1.5.0 on also have these, and a drain of TEAM-closed that allows backfill:
//
//	TEAM-past     a job of sbatch that is only in the history, with its comment
//	TEAM-leased   a job of srun that has completed, with the lease of its caller
//	TEAM-mailed   a canceled job with the default resources of its team, whose mail is still unsent
//
// deferred_work_test.go has the additions of v1.6.0.
//
// Frozen archives contain this work, so a later release needs new names for what it adds.
type batchWork struct{ poolWork }

// batchScript holds the first step of its first attempt until that gets SIGUSR1, if it has an
// argument. It fails unless its last step gets the options of the job.
const batchScript = `#!/bin/sh
#SBATCH --ntasks 2 --overcommit --account lab --comment kept --chdir / --output /dev/null --dependency singleton --export A=b
if [ "$1/$MUSTER_ATTEMPT" = hold/1 ]; then
	srun -n 1 /bin/sh -c 'trap "exit 0" USR1; echo holds; for i in $(seq 600); do sleep 1 & wait; done; exit 1' || exit
fi
srun /bin/sh -c 'test "$SLURM_NTASKS $SLURM_JOB_ACCOUNT $A" = "2 lab b"'
`

// storedScript holds its first two attempts until they get SIGUSR1.
const storedScript = `#!/bin/sh
trap 'exit 0' USR1
echo 7 >"$MUSTER_PROGRESS"
echo "attempt $MUSTER_ATTEMPT of rank $MUSTER_RANK with RANK ${RANK-unset}"
test $MUSTER_ATTEMPT -gt 2 || { for i in $(seq 600); do sleep 1; done; exit 1; }
`

// batchKeys is poolKeys for a batchWork in an archive.
var batchKeys = []string{
	"steps", "script", "noTorchrun", "errorFile", "requeue", "askedRequeues", "wholeHosts", "avoidHosts", "onlyFailure",
	"awaitsNamesakes", "terms", "submitted", "submittedPriorities", "taskStartedNs", "account", "ledger", "reporter",
	"gpuAccount", "image", "mounts", "watchCollectives", "slow", "slowJobs", "verdict", "closesHost", "submitter",
	"lease", "latestRun", "mail", "outbox", "backfill", "defaultMilliCpusPerGpu", "hasDefaultMemory",
}

func newBatchWork(t *testing.T, c *Cluster, team, dir string) batchWork {
	return batchWork{newPoolWork(t, c, team, dir)}
}

// archivedBatchWork returns the work whose tokens a directory has, after it has checked that work.
// It cancels the job that hangs, and the allocation.
func archivedBatchWork(t *testing.T, c *Cluster, dir string) (all []batchWork) {
	tokens, _ := filepath.Glob(filepath.Join(dir, "*.token"))
	isOlder := isOlderThanPoolWork(t) || strings.Contains(t.Name(), "0fd74139")
	require.Equal(t, isOlder, len(tokens) == 0)
	for _, token := range tokens {
		w := newBatchWork(t, c, strings.TrimSuffix(filepath.Base(token), ".token"), dir)
		w.requireWhole()
		w.requireFindings()
		w.run("cancel TEAM-stuck")
		hasAllocation := !strings.Contains(t.Name(), "f53cb5b4")
		if hasAllocation {
			w.requireAllocation()
			w.slurm(Binary(t), "scancel --name TEAM-held")
		}
		hasVersion6 := hasAllocation && !strings.Contains(t.Name(), "e02c20e5")
		if hasVersion6 {
			w.requireDataOfVersion6()
		}
		hasVersion7 := hasVersion6 && !strings.Contains(t.Name(), "53644872")
		if hasVersion7 {
			w.requireDeferredWork()
		}
		all = append(all, w)
	}
	return all
}

// startHost is that of a poolWork, but without GPUs, for which a host would keep slots free.
func (w batchWork) startHost(binary, dir string, flags ...string) *Program {
	return w.poolWork.startHost(binary, dir, append(flags, "--devices", "none")...)
}

// slurm runs one of Slurm's commands as the team's member.
func (w batchWork) slurm(binary, line string, more ...string) string {
	w.t.Helper()
	s := shell{w.t, w.c.Addresses(), "/", []string{"MUSTER_TOKEN_FILE=" + w.tokenFile()}}
	cmd := s.command(append(strings.Fields(strings.ReplaceAll(line, "TEAM", w.team)), more...)...)
	cmd.Path = binary
	return printed(w.t, cmd)
}

func (w batchWork) submit(binary, flags string, command ...string) {
	w.t.Helper()
	w.member(binary, "submit --hosts TEAM --cwd / --export NONE --grace 1s "+flags, append([]string{"--"}, command...)...)
}

// begin submits the work with a binary. The host must have joined.
func (w batchWork) begin(binary string) {
	w.addMember()
	w.submitScripts(binary)
}

func (w batchWork) submitScripts(binary string) {
	script := filepath.Join(w.t.TempDir(), "job.sh")
	require.NoError(w.t, os.WriteFile(script, []byte(batchScript), 0o700))
	const sbatch = "sbatch --parsable --job-name TEAM-script --nodelist TEAM"
	w.shows("holds", "logs "+w.slurm(binary, sbatch, script, "hold"))
	w.slurm(binary, sbatch, script)

	require.NoError(w.t, os.WriteFile(script, []byte(storedScript), 0o700))
	w.submit(binary, "--name TEAM-stored --store-script --no-torchrun --requeue --avoid-hosts other --error-file /dev/null "+
		"--restart all --backoff 10ms --replace-after 0s", script)
	require.NoError(w.t, os.Remove(script))
	w.shows("attempt 1 ", "logs TEAM-stored/0")
	w.member(binary, "requeue TEAM-stored")
	w.shows("attempt 2 ", "logs TEAM-stored/0")
	w.shows(`"step": "7"`, "world get TEAM-stored -o json")

	w.submit(binary, "--name TEAM-cleanup --after-failure TEAM-stored", "true")
	w.submit(binary, "--name TEAM-tasks --array 0-1 --whole-hosts", "true")
	w.administer("world update TEAM-stored --priority 3")
	w.administer("world update TEAM-tasks --priority -3")
	w.requireWhole()
}

// beginForArchive is begin with the work that only archives have.
func (w batchWork) beginForArchive() {
	const fallenOffTheBus = 79
	binary, hook := Binary(w.t), filepath.Join(w.t.TempDir(), "hook")
	require.NoError(w.t, build(hook, "muster/cmd/testing/compat/testdata/hook"))
	w.addMember()
	w.slurm(binary, "srun --job-name TEAM-leased --nodelist TEAM --overcommit --export NONE /bin/true")
	past := w.slurm(binary, "sbatch --parsable --wait --job-name TEAM-past --nodelist TEAM --comment kept --export NONE -o /dev/null --wrap true")
	w.run("world delete TEAM-past-" + past)
	w.submit(binary, "--name TEAM-slow --procs 2 --watch-collectives", hook)
	// The hook ends with its agent, and the rank must not.
	w.submit(binary, "--name TEAM-stuck --procs 2 --watch-collectives --hang-after 5s", "sh", "-c", `"$0" stuck; sleep 600`, hook)
	w.submit(binary, "--name TEAM-image --wait --mount /usr:ro --image "+imageOfLinksToUsr(w.t), "cat", "/marker")
	w.submitScripts(binary)

	closed := newPoolWork(w.t, w.c, w.team+"-closed", w.dir)
	agent := closed.startHost(binary, w.t.TempDir())
	closed.shows("gpu=H100", "hosts TEAM")
	closed.administer("cordon TEAM")
	closed.gpus.Xid(0, fallenOffTheBus)
	w.requireFindings()
	closed.administer("drain TEAM --by 20h --backfill")
	agent.Kill()
	w.run("cancel TEAM-slow --wait") // else a later leader withdraws the finding, and the state differs
	w.allocate(binary)
	w.administer("team set TEAM --default-cpus-per-gpu 2 --default-memory-per-gpu 3G --default-memory-per-cpu 1G")
	w.submit(binary, "--name TEAM-mailed --gpus 1 --mail-type END --mail-user ann@example.org", "true")
	w.run("cancel TEAM-mailed --wait")
	w.requireDataOfVersion6()
	w.beginDeferredWork(binary)
}

// requireDataOfVersion6 checks the work that archives have from v1.5.0 on.
func (w batchWork) requireDataOfVersion6() {
	w.t.Helper()
	require.Equal(w.t, "kept", w.slurm(Binary(w.t), "sacct -nPX --starttime 2020-01-01 --name TEAM-past -o Comment"))
	w.shows(`"defaultMilliCpusPerGpu": 2000`, "team list -o json")
	w.shows(`"milliCpus": 2000`, "world get TEAM-mailed -o json")
}

// absentRelay returns the flags of a server whose mail stays unsent, since its relay is down.
func absentRelay(t *testing.T) []string {
	free, err := scratch.FreeAddresses(1)
	require.NoError(t, err)
	return []string{"--mail-relay", "smtp+insecure://" + free[0], "--mail-from", "muster@example.org", "--mail-domains", "example.org"}
}

// allocate submits TEAM-quit and TEAM-held, and returns the number of the allocation.
func (w batchWork) allocate(binary string) (number string) {
	const sbatch = "sbatch --parsable --job-name TEAM-quit --nodelist TEAM --export NONE --output /dev/null --wrap"
	w.shows("Stopped", "explain "+w.slurm(binary, sbatch, "scancel $SLURM_JOB_ID; sleep 600"))
	w.slurm(binary, "salloc --no-shell --job-name TEAM-held --nodelist TEAM")
	w.requireAllocation()
	return w.slurm(binary, "squeue -h --name TEAM-held -o %i")
}

func (w batchWork) requireAllocation() {
	w.t.Helper()
	// squeue lists an ended job only for some minutes, and an archive is older.
	require.Regexp(w.t, `^CANCELLED( by \S+)?$`, w.slurm(Binary(w.t), "sacct -nPX --starttime 2020-01-01 --name TEAM-quit -o State"))
	require.Equal(w.t, "RUNNING", w.slurm(Binary(w.t), "squeue -h --name TEAM-held -o %T"))
}

// imageOfLinksToUsr returns an image that runs the programs of the host, once /usr is mounted.
func imageOfLinksToUsr(t *testing.T) string {
	entries := []imagetest.Entry{imagetest.File("marker", "inside\n")}
	for _, dir := range []string{"bin", "lib", "lib64"} {
		entries = append(entries, imagetest.Symlink(dir, "usr/"+dir))
	}
	return imagetest.OCIArchive(t, imagetest.Image(t, imagetest.Config{}, imagetest.Layer(t, entries...)))
}

// requireWhole checks that the cluster still acts on each part of the work.
func (w batchWork) requireWhole() {
	w.t.Helper()
	require.Equal(w.t, "RUNNING,lab,kept\nPENDING,lab,kept", w.slurm(Binary(w.t), "squeue -h --name TEAM-script --sort i -o %T,%a,%k"))
	w.shows(`TEAM-stored`, "explain TEAM-cleanup")
	w.shows(`"totalMs": "[1-9]`, "jobs --team TEAM TEAM-stored -o json")
	w.shows(`TEAM-tasks`, "queue")
}

func (w batchWork) requireFindings() {
	w.t.Helper()
	w.shows(`rank 1 on TEAM never entered all_reduce 40`, "explain TEAM-stuck")
	w.shows(`rank 1 on TEAM arrives last`, "world history TEAM-slow")
	w.shows(`"closesHost": true`, "hosts TEAM-closed -o json")
}

// scripts returns the numbers of the jobs of sbatch.
func (w batchWork) scripts() []string {
	numbers := strings.Fields(w.slurm(Binary(w.t), "squeue -h --states all --name TEAM-script --sort i -o %i"))
	require.Len(w.t, numbers, 2)
	return numbers
}

// release lets the programs complete that are still in flight.
func (w batchWork) release() {
	w.shows("to 1 of 1 ", "world signal TEAM-stored USR1")
	w.slurm(Binary(w.t), "scancel --signal USR1", w.scripts()[0])
}

// finish waits for the end of the work. The host must have joined.
func (w batchWork) finish() {
	for _, name := range append(w.scripts(), "TEAM-stored", "TEAM-tasks") {
		w.run("wait " + name)
	}
	w.shows(`attempt [23] of rank 0 with RANK unset`, "logs TEAM-stored/0")
	w.shows(`Status: +Failed`, "job get TEAM-cleanup")
}

// requireFilesOfHost checks that the agent uses the curves and the image in its archived directory.
func (w batchWork) requireFilesOfHost() {
	w.shows(`(?s)KIND_MEMORY.*"notes": \[\]`, "stats TEAM-slow -o json")
	w.t.Run("the cached image", func(t *testing.T) {
		need.Containers(t)
		work := teamWork{w.c.in(t), t, w.team, w.dir}
		work.run("again TEAM-image")
		work.run("wait TEAM-image")
	})
}
