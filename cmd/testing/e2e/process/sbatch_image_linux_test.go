package process

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

// pyxisPool has two hosts, and a registry with the images $ONE and $TWO.
type pyxisPool struct {
	*batchPool
	registry *imagetest.Registry
}

func newPyxisPool(t *testing.T) *pyxisPool {
	t.Helper()
	need.Containers(t)
	r := imagetest.StartPublicRegistry(t)
	r.Push(t, "lab/one:1", imagetest.Busybox(t, "one"))
	r.Push(t, "lab/two:1", imagetest.Image(t,
		imagetest.Config{WorkingDir: "/code", Env: []string{"PATH=/bin", "A=image", "B=image", "PYTORCH_VERSION=2"}},
		imagetest.BusyboxLayer(t), imagetest.Layer(t,
			imagetest.File("marker", "two\n"), imagetest.File("code/train", "#!/bin/sh\necho trains").WithMode(0o755))))
	t.Setenv("SSL_CERT_FILE", r.CertFile) // for the agents
	return &pyxisPool{batchPool: batchPoolOn(t, OneServer(t, patientLease...), 2), registry: r}
}

func (p *pyxisPool) user(t *testing.T) *batchUser {
	t.Helper()
	u, host := p.batchPool.user(t), p.registry.Host
	u.env = append(u.env, "SSL_CERT_FILE="+p.registry.CertFile, "A=outer", "B=outer",
		"ONE="+host+"#lab/one:1", "TWO="+host+"/lab/two:1")
	return u
}

// holders counts the containers on all hosts.
func (p *pyxisPool) holders() (count int) {
	for _, h := range p.hosts {
		for _, pid := range processesBelow(h.run.PID()) {
			if string(fileOfProcess(pid, "comm")) == "image-holder\n" {
				count++
			}
		}
	}
	return count
}

// pyxisHeader begins a script for both hosts.
const pyxisHeader = `#!/bin/sh
#SBATCH --nodelist=127.0.0.[1-2] --output=out --error=err
`

// awaitInHome defines `await FILE`, which waits for a file in the user's directory.
const awaitInHome = `await() { until [ -e "$HOME/$1" ]; do sleep 0.05; done; }
`

// requirePrints runs a script on both hosts, which must succeed and print these lines.
func (u *batchUser) requirePrints(options, script string, lines ...string) {
	u.t.Helper()
	u.write("job.sh", pyxisHeader+script)
	code, _, errs := u.try("sbatch --wait " + options + " job.sh")
	require.Zero(u.t, code, errs+u.read("out")+u.read("err"))
	require.Equal(u.t, strings.Join(lines, "\n")+"\n", u.read("out"), u.read("err"))
}

func TestPyxis_JobAndStep(t *testing.T) {
	need.RealTime(t)
	u := newPyxisPool(t).user(t)
	u.requirePrints("--container-image $TWO", `#SBATCH --container-mounts=.:/data --container-env=B
echo $(cat /marker) $(pwd) $A $B
cd /data && export A=script PATH=$PATH:/more
srun sh -c 'echo $(cat /marker) $(pwd) $A $(scontrol show hostnames)'
srun --container-image $ONE sh -c 'echo $(cat /marker) $(pwd) $(ls /data/job.sh) ${PYTORCH_VERSION-unset}'`,
		"two /code image outer",
		"two /data script 127.0.0.1 127.0.0.2", "two /data script 127.0.0.1 127.0.0.2",
		"one / /data/job.sh unset", "one / /data/job.sh unset")
	require.NotContains(t, u.read("err"), "note:")

	u.env = append(u.env, "CURL_CA_BUNDLE=/missing")
	u.requirePrints("--container-image $TWO --export ALL,A=typed", `echo $A ${CURL_CA_BUNDLE-none}
PIP_CERT=/missing srun -N1 --container-image $ONE --export ALL,IMAGE_MARKER=typed,AWS_CA_BUNDLE=/typed \
  sh -c 'echo $IMAGE_MARKER ${PIP_CERT-none} $AWS_CA_BUNDLE'`, "image none", "one none /typed")
	require.Regexp(t, `(?s)overrides --export for A;.*overrides --export for IMAGE_MARKER;`, u.read("err"))
}

func TestPyxis_OutputOfStepsOutlastsTheImageWithAnUpload(t *testing.T) {
	need.RealTime(t)
	u := newPyxisPool(t).user(t)
	u.sh("mkdir sent; touch sent/data")
	u.requirePrints("--container-image $TWO --container-writable", `#MUSTER --upload sent
srun -N1 -o step.out pwd; cat step.out
mkdir eval; cd eval; srun -N1 -o step.out pwd`, "/code")
	require.Equal(t, "/code\n", u.read("step.out"))
	require.Equal(t, "/code/eval\n", u.read("eval/step.out"))

	u.sh("mkdir locked")
	u.write("job.sh", pyxisHeader+`#MUSTER --upload ../sent
srun -N1 -o step.out pwd; cat "$MUSTER_UPLOAD_DIR/step.out"`)
	u.sh(`cd locked; sbatch --wait --container-image $TWO --container-mounts "$PWD:$PWD:ro" ../job.sh`)
	require.Equal(t, "/code\n", u.read("locked/out"), "the copy gets what cannot land")
}

func TestPyxis_AStepWaitsForRoomInTheCache(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	large := imagetest.Layer(t, imagetest.File("data", strings.Repeat("0", 20<<20)))
	one, two := imagetest.OCIArchive(t, imagetest.Busybox(t, "one", large)), imagetest.OCIArchive(t, imagetest.Busybox(t, "two", large))
	c, out := OneServer(t, patientLease...), filepath.Join(t.TempDir(), "out")
	startImageHost(t, c, "a", "--image-cache", "40M")
	me := person{pool: &peoplePool{Cluster: c}, dir: t.TempDir()}
	c.create(t, "neighbour", 1, "exec sleep 1000", "--image", one)
	c.wait(t, 0, "neighbour", "live")
	me.must(t, "sbatch", "--output", out, "--wrap", "srun --container-image "+two+" cat /marker")
	awaitOutput := func(text string) {
		c.Eventually(text, func() bool {
			written, _ := os.ReadFile(out)
			return strings.Contains(string(written), text)
		})
	}
	awaitOutput("waits until there is room")
	c.must("cancel", "neighbour")
	awaitOutput("\ntwo")
}

func TestPyxis_Options(t *testing.T) {
	need.Long(t, "test-long")
	p := newPyxisPool(t)
	t.Run("an unnamed container is shared by its tasks, and ends with them", func(t *testing.T) {
		u := p.user(t)
		id := u.sbatch("-n4", pyxisHeader+awaitInHome+`
srun --container-image $ONE sh -c 'touch /task$SLURM_LOCALID; until [ -e /task0 -a -e /task1 ]; do sleep 0.05; done'
srun --container-image $ONE --container-name kept true
srun --container-image $ONE test ! -e /task0 && echo fresh; await end`)
		u.awaitText("out", "fresh")
		u.Eventually("only the named containers", func() bool { return p.holders() == 2 })
		u.write("end", "")
		u.requireEnd(id, "COMPLETED")
		u.Eventually("no container", func() bool { return p.holders() == 0 })
	})
	t.Run("a named container keeps its files under other mounts", func(t *testing.T) {
		u := p.user(t)
		u.requirePrints("", awaitInHome+`
srun --container-image $ONE --container-name c sh -c 'echo $SLURM_PROCID >/kept'
srun --container-name c --container-mounts .:/data:ro \
  sh -c 'test -e /data/job.sh && ! touch /data/x && cat /kept' | sort
srun -N1 -r1 --container-name c --container-image $TWO sh -c 'test ! -e /data/job.sh && cat /marker /kept'
srun -N1 -r1 --container-name c sh -c 'touch ~/runs; until [ -e /end ]; do sleep 0.05; done' &
await runs; srun -N1 -r1 --container-name c --container-mounts .:/late touch /end; wait`, "0", "1", "one", "1")
		require.Contains(t, u.read("err"), "--container-mounts has no effect, since other processes run")
	})
	t.Run("variables, directories and files", func(t *testing.T) {
		p.user(t).requirePrints("", `export PYXIS_CONTAINER_IMAGE=$TWO
srun -o task%t --container-env B sh -c 'echo $A $B $(pwd) $RANK $LOCAL_RANK $WORLD_SIZE $MASTER_ADDR'; cat task0 task1
srun -N1 --export NONE --container-workdir /bin sh -c 'echo $A $(pwd) ${ONE-unset}'
srun -N1 train; echo input | srun -N1 cat`,
			"image outer /code 0 0 2 127.0.0.1", "image outer /code 1 0 2 127.0.0.1",
			"image /bin unset", "trains", "input")
	})
	t.Run("a #MUSTER line follows submit", func(t *testing.T) {
		u := p.user(t)
		u.env = append(u.env, "LD_LIBRARY_PATH=/outer")
		u.requirePrints("-J mine", "#MUSTER --mount .:/data --env B=explicit --image "+p.registry.Host+`/lab/two:1
echo $(cat /marker) $(pwd) $A ${LD_LIBRARY_PATH-unset} $(squeue -h -j $SLURM_JOB_ID -o %j)
srun -N1 -r1 --container-name other sh -c 'echo $A $B $(ls /data/job.sh)'`,
			"two "+u.dir+" outer unset mine", "image explicit /data/job.sh")
	})
	t.Run("each task of an array has its own container", func(t *testing.T) {
		u := p.user(t)
		archive := imagetest.DockerArchive(t, imagetest.Busybox(t, "file"))
		u.sbatch("--wait --array 1-3 -o out%a --container-name c --container-image "+archive,
			"#!/bin/sh\necho $SLURM_ARRAY_TASK_ID >>/marker; srun --container-name c cat /marker")
		require.Equal(t, "file 1 file 2 file 3", u.sh("cat out? | xargs"))
	})
	t.Run("signals and exit codes", func(t *testing.T) {
		p.user(t).requirePrints("", awaitInHome+`export PYXIS_CONTAINER_IMAGE=$ONE
srun sh -c 'exit 7'; echo $?; srun sh -c 'kill -9 $$'; echo $?; srun absent; echo $?; srun /marker; echo $?
srun -N1 -r1 sh -c 'trap "exit 9" USR1; touch ~/runs; while :; do sleep 0.05; done' &
await runs; kill -USR1 $!; wait $!; echo $?`, "7", "137", "2", "13", "9")
	})
	t.Run("a moved tag changes no later step", func(t *testing.T) {
		u := p.user(t)
		u.env = append(u.env, "MOVED="+p.registry.Push(t, "lab/moved:1", imagetest.Busybox(t, "old")))
		id := u.sbatch("", pyxisHeader+awaitInHome+
			"srun -N1 -r1 --container-image $MOVED cat /marker; await moved; srun --container-image $MOVED cat /marker")
		u.awaitText("out", "old")
		p.registry.Push(t, "lab/moved:1", imagetest.Busybox(t, "new"))
		u.write("moved", "")
		u.requireEnd(id, "COMPLETED")
		require.Equal(t, "old\nold\nold\n", u.read("out"))
		u.requirePrints("", "srun --container-image $MOVED cat /marker", "new", "new")
	})
	t.Run("a new attempt gets new named containers", func(t *testing.T) {
		p.user(t).requirePrints("--open-mode append", `#MUSTER --max-restarts 1
srun -N1 --container-image $ONE --container-name c sh -c 'echo $MUSTER_ATTEMPT >>/attempts; cat /attempts'
test -n "$SLURM_RESTART_COUNT"`, "1", "2")
	})
	t.Run("MPICH", func(t *testing.T) {
		program := imagetest.Program(t, "bin/mpi-sum", compileSum(t, "mpicc.mpich", "mpich and libmpich-dev"))
		name := p.registry.Push(t, "lab/mpi:1", imagetest.Busybox(t, "mpi", imagetest.Layer(t, program...)))
		u := p.user(t)
		// UCX takes both hosts for one machine, but their containers cannot open each other's /proc.
		u.env = append(u.env, "UCX_POSIX_USE_PROC_LINK=n")
		u.requireSums(blockSums, "srun --container-image "+name+" mpi-sum")
		u.requireSums(blockSums, "#SBATCH --container-image "+name+"\nsrun mpi-sum")
	})
}

func TestPyxis_BadInput(t *testing.T) {
	need.Long(t, "test-long")
	p := newPyxisPool(t)
	u := p.user(t)
	for options, want := range map[string]string{
		"--container-image ${ONE}0":             "does not have it",
		"--container-image ${ONE}0 --test-only": "does not have it",
		"--container-name c":                    "add --container-image",
	} {
		code, _, errs := u.try("sbatch --wrap true " + options)
		require.Equal(t, 1, code, options)
		require.Contains(t, errs, want)
	}
	for script, want := range map[string]string{
		"srun --container-image ${ONE}0":                          "does not have it",
		"srun --container-image ./absent.sqsh":                    "absent.sqsh",
		"srun --container-image $ONE --container-mounts /absent":  "/absent",
		"srun --container-image $ONE --container-workdir /absent": "/absent",

		"srun -N1 --container-image $ONE --container-name c true; srun --container-name c": `no container "c"`,
	} {
		id := u.sbatch("", pyxisHeader+script+" echo started")
		u.requireEnd(id, "FAILED")
		require.Empty(t, u.read("out"), script)
		require.Contains(t, u.read("err"), want)
		require.Contains(t, u.must("explain", id), want)
	}
	u.requireEnd(u.sbatch("--container-image $ONE", onTwoNodes), "FAILED")
	require.Contains(t, u.read("out"), `lacks its interpreter "/bin/bash"`)

	p.joined(p.addHost(t, "127.0.0.3", "--cdi-dir", t.TempDir()).Program)
	u.requirePrints("-w 127.0.0.3", "srun --container-image $ONE true; echo $?", "1")
	require.Contains(t, u.read("err"), "127.0.0.3 runs no images")
}

// TestPyxis_SlowPull: the wait for an image is no hang, ends with its srun, and outlasts an agent.
func TestPyxis_SlowPull(t *testing.T) {
	need.Long(t, "test-long")
	p := newPyxisPool(t)
	u := p.user(t)
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	p.registry.Intercept(func(w http.ResponseWriter, r *http.Request, registry http.Handler) {
		if strings.Contains(r.URL.Path, "/one/manifests/sha256:") { // only hosts request that
			<-released
		}
		registry.ServeHTTP(w, r)
	})
	id := u.sbatch("", pyxisHeader+"#MUSTER --hang-after 4s --on-hang restart --max-restarts 0\n"+awaitInHome+`
srun -N1 -r1 --container-image $TWO --container-name c touch /kept
echo 1 >$MUSTER_PROGRESS
srun -N1 -r1 --container-image $ONE echo cancelled 2>first &
await cancel; kill $!; wait $!; echo $?
srun -N1 -r1 --container-image $ONE cat /marker 2>second &
await down; srun echo plain; wait
srun -N1 -r1 --container-name c ls /kept; sleep 600`)
	u.awaitText("first", "waiting for the image")
	u.write("cancel", "")
	u.awaitText("second", "waiting for the image")
	p.hosts["127.0.0.2"].Kill()
	u.write("down", "")
	u.awaitText("out", "plain\nplain\n")
	p.hosts["127.0.0.2"].Again()
	release()
	require.Equal(t, "143\nplain\nplain\none\n/kept\n", u.awaitText("out", "/kept"))
	u.requireEnd(id, "FAILED") // only now does it hang
}

func TestPyxis_Guards(t *testing.T) {
	need.Long(t, "test-long")
	p := newPyxisPool(t)
	second := imagetest.Busybox(t, "two")
	p.registry.Push(t, "lab/two:1", second)
	two, err := second.Digest()
	require.NoError(t, err)
	p.registry.Intercept(imagetest.RequireLogin)
	ann := p.user(t)
	ann.logIn("ann")
	ann.env = append(ann.env, "DOCKER_CONFIG="+imagetest.Login(t, p.registry.Host, imagetest.Password))
	ann.requirePrints("", "srun --container-image $ONE cat /marker", "one", "one")

	// Without DOCKER_CONFIG, the step has only the login of the job, which its agent adds.
	ann.sbatch("--export SSL_CERT_FILE,TWO --container-image $ONE", pyxisHeader+
		"srun --container-image $TWO@"+two.String()+" --container-name c sh -c 'cat /marker; exec sleep 600'")
	ann.awaitText("out", "two\ntwo\n")
	var nodes []batchnode.Config
	var processes []int
	places := []string{p.Servers[0].Dir, p.Servers[0].log, ann.dir}
	for _, h := range p.hosts {
		places = append(places, h.log, filepath.Join(string(h.stateDir), "ranks"))
		for _, pid := range processesBelow(h.run.PID()) {
			if cfg := configOfNode(pid); cfg.Key != nil {
				nodes = append(nodes, cfg)
			}
			processes = append(processes, pid)
		}
	}
	password := []byte(imagetest.Password)
	require.Len(t, nodes, 2)
	encoded, err := json.Marshal(batchnode.AgentRequest{Credentials: password})
	require.NoError(t, err)
	require.True(t, hasInAnyEncoding(encoded, password), "the check would find it")
	require.Empty(t, filesWith(t, password, places...))
	for _, pid := range processes {
		line := fileOfProcess(pid, "cmdline")
		require.False(t, hasInAnyEncoding(slices.Concat(line, fileOfProcess(pid, "environ")), password), "%q", line)
	}

	bob := p.user(t)
	bob.logIn("bob")
	bob.requirePrints("", "srun --container-name c true; echo $?\n"+
		"srun --container-image $ONE@"+nodes[0].Image.Digest+" true; echo $?", "1", "1")
	require.Contains(t, bob.read("err"), `no container "c"`)
	require.Contains(t, bob.read("err"), "denies access")

	var agent batchnode.AgentAddress
	text, err := os.ReadFile(nodes[0].AgentFile)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &agent))
	conn, err := net.Dial("unix", agent.Socket)
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.SetDeadline(time.Now().Add(patience)))
	_, _ = io.WriteString(conn, "{}")
	answer, _ := io.ReadAll(conn)
	require.Empty(t, answer, "an agent answers only its nodes")
}

// TestPyxis_UnixUsers: an agent that is root gives a step only the rights of the job's user.
func TestPyxis_UnixUsers(t *testing.T) {
	need.Long(t, "test-long")
	need.Containers(t)
	p := newPeoplePool(t)
	p.host(t, "127.0.0.1", []string{"ann", "bob"}, "--advertise", "127.0.0.1")
	ann := p.add(t, "ann", "--role", "user", "--unix-user", "ann")
	archive := imagetest.OCIArchive(t, imagetest.Busybox(t, "one"))
	ann.must(t, "sbatch", "--wait", "-o", "out", "--container-image", archive, "--wrap", `
srun --container-name c sh -c 'echo $(id -un) $(cat /marker) $(scontrol show hostnames) >/kept'
srun --container-name c --container-mounts `+p.homes+`:/homes sh -c 'cat /kept; ! ls /homes/bob'`)
	out, err := os.ReadFile(filepath.Join(p.public, "out"))
	require.NoError(t, err)
	require.Regexp(t, "(?m)^ann one 127.0.0.1\n.*/homes/bob.*Permission denied", string(out))
}
