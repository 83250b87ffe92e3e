package process

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// likeTorch generates a module at its import, and imports a part of itself late.
const likeTorch = `import sys, tempfile
directory = tempfile.TemporaryDirectory()
sys.path.append(directory.name)
open(directory.name + "/generated.py", "w").close()
import generated
def save(): pass
def step(): import torch.lazy
def call(): import torch.remote`

// generatesInMemory runs a module that has no file, as torch.distributed.nn does in PyTorch 2.10.
const generatesInMemory = `import importlib.abc, importlib.util
class Loader(importlib.abc.SourceLoader):
    def get_data(self, path): return b"import torch"
    def get_filename(self, name): return name
spec = importlib.util.spec_from_loader("_generated", Loader())
spec.loader.exec_module(importlib.util.module_from_spec(spec))`

// TestStandby_HowFarItRuns has a program for each kind of first lines. All start warm.
func TestStandby_HowFarItRuns(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := OneServer(t)
	startStandbyHost(t, c, "--slots", "16")
	// A file in /dev/shm stands for the device. Native code opens it.
	const opensGPU = "import ctypes\npath = b'/dev/shm/nvidia-of-test-%d' % os.getpid()\nc = ctypes.CDLL(None)\nc.creat(path, 0)\nc.unlink(path)"
	cases := []struct{ name, above, below, imports, omits, note string }{
		{name: "settings", above: "t0 = time.time()\nos.environ['A'] = 'b'\nos.environ.setdefault('MASTER_PORT', '1')", imports: "library"},
		{name: "thread", above: "import threading\nthreading.Thread(target=lambda: __import__('other')).start()", imports: "library", omits: "other"},
		{name: "writes", above: "open('log', 'w')", omits: "library", note: "its imports wait at main.py:2, which writes /"},
		{name: "gpu", above: "import other, eager", imports: "other", omits: "eager", note: "imports eager, and that opens /dev/shm/nvidia"},
		{name: "native", above: "import torch\ntorch.save()", imports: "torch", omits: "library", note: "which calls torch.save"},
		{name: "lazy", above: "import torch", below: "torch.step()", imports: "torch.lazy"},
		{name: "generated", above: "import torch.remote", imports: "library"},
		{name: "lazy-generated", above: "import torch", below: "torch.call()", imports: "torch.remote"},
		{name: "lazy-set", above: "import torch", below: "torch.save(); os.environ['MODE'] = 'a'; torch.step()", omits: "torch.lazy",
			note: "it leaves out torch.lazy, which reads MODE before the program has set it"},
		{name: "saves", above: "import other\nos.path.exists('saved')", below: "while True: open('saved', 'a').write('.'); time.sleep(0.1)",
			imports: "other", omits: "library", note: "changes while the rank runs"},
	}
	var worlds []*standbyWorld
	for _, one := range cases {
		worlds = append(worlds, newStandbyWorld(t, c, one.name, map[string]string{
			"main.py": "import os, time\n" + one.above + strings.Replace(importsLibrary, "signal.pause", one.below+"\nsignal.pause", 1),

			"site-packages/library.py": "", "site-packages/other.py": "", "site-packages/eager.py": opensGPU,
			"site-packages/torch/__init__.py": likeTorch, "site-packages/torch/lazy.py": "os.getenv('MODE')",
			"site-packages/torch/remote.py": generatesInMemory,
		}).create("-- python main.py"))
	}
	for i, one := range cases {
		t.Run(one.name, func(t *testing.T) {
			w := worlds[i].on(t)
			w.explains(one.note)
			require.False(t, w.hasImported(w.parked(0, strings.Fields(one.imports)...), one.omits))
			w.restartsWarm(1)
			if rank := w.pid(2); one.omits != "" {
				c.Eventually("the rest of the imports", func() bool { return w.hasImported(rank, one.omits) })
			}
		})
	}
}

func TestStandby_GuardsPthFiles(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := OneServer(t)
	startStandbyHost(t, c)
	w := newStandbyWorld(t, c, "w", map[string]string{"main.py": importsLibrary, "library.py": ""})
	site, err := exec.Command("env", "PYTHONUSERBASE=base", need.DebianPython, "-m", "site", "--user-site").Output()
	require.NoError(t, err)
	w.write(filepath.Join(strings.TrimSpace(string(site)), "early.pth"), "import os; os.system('echo run >>runs')\n")
	w.create("--env PYTHONUSERBASE=" + w.dir + "/base -- python main.py").explains("which calls os.system")
	require.Len(t, readWords(w.dir, "runs"), 1)
	w.restartsWarm(1)
	require.Len(t, readWords(w.dir, "runs"), 2)
}

// TestStandby_Preempted: a warm rank gets its signal, and later starts are warm again.
func TestStandby_Preempted(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := OneServer(t, "--min-run", "1s", "--preempt-wait", "1s")
	startStandbyHost(t, c, "--slots", "1")
	w := newStandbyWorld(t, c, "w", map[string]string{"site-packages/library.py": "", "main.py": `
import signal
signal.signal(signal.SIGTERM, lambda *_: print("preempted in", os.environ["MUSTER_ATTEMPT"]))` + importsLibrary})
	w.create("--preemptible -- python main.py").restartsWarm(1, "library")
	parked := w.parked(0, "library")
	c.create(t, "urgent", 1, "sleep 600", "--priority", "10")
	w.eventually("preempted in 2", "logs", "w/0")
	requireGone(t, c, []int{parked})
	c.must("world", "stop", "urgent")
	w.restartsWarm(3, "library")
}

// TestStandby_InJobsAcrossLeaders parks processes under one leader, and wakes them under the next.
func TestStandby_InJobsAcrossLeaders(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := New(t)
	startStandbyHost(t, c, "--slots", "4")
	files := newStandbyWorld(t, c, "", map[string]string{"main.py": importsLibrary, "site-packages/library.py": ""})
	role := fmt.Sprintf(`{standby: true, restart: all, report-interval: 200ms, cwd: %s, env: {PYTHONPATH: site-packages}, command: [%s, main.py]}`,
		files.dir, need.DebianPython)
	files.write("job.yaml", fmt.Sprintf("name: job\nroles: {first: %s, second: %[1]s}", role))
	c.must("submit", "-f", files.dir+"/job.yaml")
	c.must("submit", "--name", "array", "--array", "0-1", "--restart", "rank", "--standby", "--report-interval", "200ms", "--cwd", files.dir,
		"--env", "PYTHONPATH=site-packages", "--", need.DebianPython, "main.py")
	parked := map[*standbyWorld]int{}
	for _, name := range []string{"array-0", "array-1", "job-first-0", "job-second-0"} {
		w := &standbyWorld{c, t, name, files.dir}
		parked[w] = w.parked(0, "library")
	}
	c.Leader().Kill()
	for w, pid := range parked {
		w.restartsWarm(1, "library")
		require.Equal(t, pid, w.pid(2))
	}
}

// TestUpgrade_Standby: the new agent parks a guarded process beside a rank of the release.
func TestUpgrade_Standby(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	old := oldRelease(t)
	c := OneServer(t, "--lease", "10s")
	agent := startInstalledAgent(t, c, old, "a")
	w := newStandbyWorld(t, c, "w", map[string]string{
		"main.py": "import library, late" + importsLibrary, "site-packages/library.py": "", "site-packages/late.py": "open('log', 'w')",
	}).create("-- python main.py")
	parked := w.parked(0, "library")
	agent.reload(Binary(t))
	requireGone(t, c, []int{parked})
	w.explains("its imports wait at late.py:2, which writes")
	c.must("world", "restart", "w", "--all")
	w.eventually("started warm", "explain", "w")
	w.restartsWarm(2, "library")
	require.Zero(t, agent.Stop())
}
