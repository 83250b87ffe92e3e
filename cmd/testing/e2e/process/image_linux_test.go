package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/imagetest"
	"muster/cmd/testing/need"
)

// startImageHost is startHost for an agent that has joined, and ends its containers with the test.
func startImageHost(t *testing.T, c *Cluster, machine string, flags ...string) (*Program, hostDir) {
	need.Containers(t)
	agent, dir := startHost(t, c, machine, flags...)
	t.Cleanup(func() {
		if agent.Running() {
			agent.Stop()
		}
	})
	c.joined(agent)
	return agent, dir
}

func (d hostDir) images(pattern string) []string {
	found, _ := filepath.Glob(filepath.Join(string(d), "images", pattern))
	return found
}

// inImage runs a job in an image to its end, and returns the output of rank 0.
func (by person) inImage(t *testing.T, image, script string, flags ...string) string {
	t.Helper()
	job := strings.TrimSpace(by.must(t, slices.Concat([]string{"submit", "--image", image}, flags, []string{"--", "sh", "-c", script})...))
	by.must(t, "wait", job)
	return strings.TrimSpace(by.must(t, "logs", job+"/0"))
}

// holderOf returns the process that holds the container of a rank.
func (by person) holderOf(t *testing.T, rank string) (pid int) {
	_, err := fmt.Sscanf(by.must(t, "exec", rank, "--", "readlink", "/.muster"), "/proc/%d/exe", &pid)
	require.NoError(t, err)
	return pid
}

func TestImage_ChangesOnlyTheFiles(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	image := imagetest.OCIArchive(t, imagetest.Busybox(t, "first", imagetest.Layer(t,
		imagetest.File("opt/tool", "#!/bin/sh\necho the tool\n").WithMode(0o755), imagetest.Symlink("image/bin/tool", "/opt/tool"),
		imagetest.File("image/bin/broken", "#!/usr/bin/perl\n").WithMode(0o755),
	)))
	c, scratch := New(t, "--lease", "10s"), t.TempDir()
	agent, host := startImageHost(t, c, "a", "--image-mount", scratch+":/scratch", "--image-mount", "/missing/here")
	me := person{pool: &peoplePool{Cluster: c}, dir: t.TempDir()}

	t.Run("the surroundings of a program", func(t *testing.T) {
		me, data := me, t.TempDir()
		me.env = []string{"LD_LIBRARY_PATH=/conda/lib", "CONDA_PREFIX=/conda", "WANDB_MODE=offline"}
		touch(t, data, "set")
		out := me.inImage(t, image, `cat /marker; id -u; pwd; ls /data; touch /scratch/new here $TMPDIR/x $MUSTER_PROGRESS
			touch /data/no 2>&1; echo "$PATH|$LD_LIBRARY_PATH|$CONDA_PREFIX|$WANDB_MODE|$IMAGE_MARKER|$RANK"`, "--mount", data+":/data:ro")
		require.Equal(t, []string{
			"first", strconv.Itoa(os.Getuid()), me.dir, "set", "touch: /data/no: Read-only file system", "/image/bin:/bin|||offline|first|0",
		}, strings.Split(out, "\n"))
		require.FileExists(t, filepath.Join(scratch, "new"))
		require.FileExists(t, filepath.Join(me.dir, "here"))
		require.Equal(t, "/bin mine", me.inImage(t, image, "echo $PATH $IMAGE_MARKER", "--env", "PATH=/bin", "--env", "IMAGE_MARKER=mine"))
		require.Equal(t, "set", me.inImage(t, image, "ls", "--upload", data))
		require.Equal(t, "/image/bin", me.inImage(t, image, "pwd", "--cwd", "/image/bin"))
	})
	t.Run("the entry point, and a program behind an absolute link", func(t *testing.T) {
		require.Contains(t, me.must(t, "submit", "--wait", "--image", image), "entry point of first")
		require.Contains(t, me.must(t, "submit", "--wait", "--image", image, "--", "tool"), "the tool")
		require.Contains(t, me.must(t, "submit", "--wait", "--image", image, "--", "muster", "version"), "muster v")
	})
	t.Run("the environment of a SIF, certificates, and packages in the home", func(t *testing.T) {
		me, home := me, t.TempDir()
		require.NoError(t, os.MkdirAll(home+"/.local/lib/python3.99/site-packages/torch", 0o755))
		sandbox := imagetest.RootDir(t, imagetest.Busybox(t, "sif", imagetest.Layer(t,
			imagetest.File(".singularity.d/runscript", "#!/bin/sh"), imagetest.File("venv/lib/python3.99/os.py", ""),
			imagetest.File(".singularity.d/env/90-environment.sh", ". /venv/activate"),
			imagetest.File("venv/activate", `export PATH=/venv/bin:/bin SEEN="$(cat /marker)"`))))
		me.env = []string{"CURL_CA_BUNDLE=/missing", "PIP_CERT=/marker", "OTHER=/missing"}
		out := me.inImage(t, sandbox, "echo $PATH $SEEN ${CURL_CA_BUNDLE-none} $PIP_CERT $OTHER $AWS_CA_BUNDLE",
			"--env", "HOME="+home, "--env", "AWS_CA_BUNDLE=/missing")
		require.Regexp(t, "^muster: note: .*PYTHONNOUSERSITE.*\n/venv/bin:/bin sif none /marker /missing /missing$", out)
		require.Empty(t, me.inImage(t, sandbox, "true", "--env", "HOME="+home, "--env", "PYTHONNOUSERSITE=1"))
		require.Empty(t, me.inImage(t, image, "true", "--env", "HOME="+home), "it has no Python")
	})
	t.Run("causes", func(t *testing.T) {
		bare := imagetest.OCIArchive(t, imagetest.Image(t, imagetest.Config{}, imagetest.Layer(t, imagetest.File("data", ""))))
		for cause, args := range map[string][]string{
			"was ended by SIGSEGV": {image, "--", "sh", "-c", "ulimit -c 0; kill -SEGV $$"},
			"exited with code 7":   {image, "--", "sh", "-c", "exit 7"},
			`not found in PATH "/image/bin:/bin" of image ` + image: {image, "--", "git"},
			image + ` lacks its interpreter "/usr/bin/perl"`:        {image, "--", "broken"},
			image + `: cannot mount "/missing/here"`:                {image, "--mount", "/missing/here", "--", "true"},
			"would hide /proc":                                      {image, "--mount", scratch + ":/proc", "--", "true"},
			bare + " has no shell":                                  {bare, "--", "sh", "-c", "true"},
			bare + ": it has no entry point":                        {bare},
		} {
			me.refused(t, cause, append([]string{"submit", "--wait", "--image"}, args...)...)
		}
	})
	t.Run("progress counts, and an update of the directory keeps the written files", func(t *testing.T) {
		c.create(t, "moves", 1, "echo $MUSTER_ATTEMPT >>/marker; echo 4711 >$MUSTER_PROGRESS; sort /marker | xargs; exec sleep 1000",
			"--image", image, "--writable")
		c.shows(`"step": *"4711"`, "world", "get", "moves", "-o", "json")
		holder := me.holderOf(t, "moves/0")
		c.must("world", "update", "moves", "--cwd", t.TempDir())
		c.logsShow("1 2 first", "moves/0")
		requireGone(t, c, []int{holder})
		c.must("cancel", "moves")
	})
	t.Run("one container outlasts ranks and the agent, and not the job", func(t *testing.T) {
		dir := c.create(t, "w", 2, "echo $RANK >>/marker; echo $$ >$DIR/$MUSTER_ATTEMPT.$RANK; exec sleep 1000",
			"--image", image, "--writable", "--restart", "all", "--backoff", "0s")
		ranks := pids(t, c, dir, 2)
		c.wait(t, 0, "w", "live")
		holder := me.holderOf(t, "w/0")
		agent.Kill()
		agent.Again()
		c.joined(agent)
		require.NoError(t, syscall.Kill(ranks[0], syscall.SIGKILL))
		pids(t, c, dir, 4)
		c.wait(t, 0, "w", "live")
		require.Equal(t, holder, me.holderOf(t, "w/1"))
		require.Equal(t, "0\n0\n1\n1\nfirst", c.must("exec", "w/1", "--", "sort", "/marker"))

		require.NoError(t, syscall.Kill(holder, syscall.SIGKILL))
		requireGone(t, c, []int{holder})
		c.refuses("its container has ended", "exec", "w/0", "--", "true")
		require.Len(t, host.images("containers/*/upper/marker"), 1, "the ranks keep their files")
		c.must("world", "restart", "w", "--all")
		ranks = pids(t, c, dir, 6)
		c.wait(t, 0, "w", "live")
		require.Equal(t, "0\n1\nfirst", c.must("exec", "w/1", "--", "sort", "/marker"), "the image is unchanged")

		holder = me.holderOf(t, "w/0")
		c.must("drain", "a", "--yes") // the host gets no message that it has lost the place
		requireGone(t, c, append(ranks, holder))
		c.Eventually("its files to go", func() bool { return len(host.images("containers/*")) == 0 })
	})
}

func TestImage_MPICH(t *testing.T) {
	need.Long(t, "test-long")
	t.Parallel()
	program := compileAllreduce(t, "mpicc.mpich", "mpich and libmpich-dev")
	files := imagetest.PlainLayer(t, imagetest.Program(t, "usr/bin/allreduce", program)...)
	image := imagetest.Layout(t, imagetest.Image(t, imagetest.Config{}, files))
	c, dir := OneServer(t, "--lease", "10s"), newMPIDir(t)
	startImageHost(t, c, "a")
	c.must("submit", "--wait", "--procs", "2", "--image", image, dir.flag(), "--", "allreduce") // PMI follows from its libraries
	require.Equal(t, []string{"3 with 2", "3 with 2"}, dir.read("sum", 1, 2))
}

// The daemon on the second host looks for the launcher at the path that the first one has named.
func TestImage_OpenMPI(t *testing.T) {
	need.Long(t, "test-long")
	need.Command(t, "install libopenmpi-dev", "mpirun.openmpi", "--version")
	image := imageOfLinksToUsr(t)
	c := OneServer(t, "--lease", "10s")
	for _, name := range []string{"a", "b"} {
		startImageHost(t, c, name, "--image-mount", "/usr:ro", "--image-mount", "/etc/alternatives:ro")
	}
	out := c.must("submit", "--wait", "--image", image, "--procs", "2", "--procs-per-host", "1", "--mpirun", "--",
		"mpirun.openmpi", "--allow-run-as-root", "--mca", "oob_tcp_if_include", "lo", "cat", "/marker")
	require.Equal(t, 2, strings.Count(out, "inside"))
}
