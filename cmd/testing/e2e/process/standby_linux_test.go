package process

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// description is the output of testdata/standby/describe.py.
type description struct {
	Same      map[string]any
	Imported  []string
	Workers   map[string][]string
	Variables map[string]string
	Pid       int
}

func (w *standbyWorld) describe(rank, attempt int) (d description) {
	w.t.Helper()
	line := w.eventually(fmt.Sprintf(`\{"Same.*"MUSTER_ATTEMPT": "%d".*"Pid": \d+\}`, attempt), "logs", fmt.Sprint(w.name, "/", rank))[0]
	require.NoError(w.t, json.Unmarshal([]byte(line), &d))
	return d
}

func describingFiles(t *testing.T) map[string]string {
	return map[string]string{
		"describe.py":           standbyTestdata(t, "describe.py"),
		"mine.py":               "",
		"site-packages/tqdm.py": `OWN = {name: value for name, value in os.environ.items() if name.startswith("TQDM_")}`,
		"site-packages/early.py": `print("early is imported")
import tqdm
SETTING = os.environ["SETTING"]
os.environ["FROM_LIBRARY"] = "set by the library"`,
		"site-packages/late.py": "", "site-packages/probed.py": "", "site-packages/sitecustomize.py": "import sys\nsys.customized = True",
	}
}

// TestStandby_WarmIsAsCold compares what a program sees after both kinds of start.
func TestStandby_WarmIsAsCold(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := New(t)
	agent := startStandbyHost(t, c, "--slots", "3")
	script := newStandbyWorld(t, c, "script", describingFiles(t)).create("--procs 2 --give-up-on 17 -- python describe.py one -m")
	module := newStandbyWorld(t, c, "module", describingFiles(t)).create("--give-up-on 17 -- python -B -m describe one")
	for _, w := range []*standbyWorld{module, script} {
		last := map[*standbyWorld]int{script: 1}[w]
		cold, _, parked := w.describe(last, 1), w.parked(0, "early"), w.parked(last, "early")
		require.Empty(t, cold.Imported)
		require.False(t, w.hasImported(parked, "late"), "it has run past an effect")
		require.Regexp(t, fmt.Sprintf(`START +STANDBY(?s:.*) cold +(parked|warming) \(pid %d, [\d.]+M\)`, parked), c.must("ps", w.name))
		w.explains("can start warm: a process is parked")
		score, _ := os.ReadFile(fmt.Sprintf("/proc/%d/oom_score_adj", parked))
		require.Equal(t, "1000\n", string(score))
		requireNiced(t, parked, cold.Pid)

		require.NoError(t, syscall.Kill(cold.Pid, syscall.SIGKILL))
		warm := w.describe(last, 2)
		require.Equal(t, parked, warm.Pid)
		require.Empty(t, warm.Imported)
		require.Equal(t, cold.Same, warm.Same)
		require.Equal(t, map[string][]string{"fork": {"__main__", "2"}, "spawn": {"__mp_main__", "2"}}, warm.Workers)
		require.Equal(t, "1", warm.Variables["TORCHELASTIC_RESTART_COUNT"])
		for _, name := range []string{"MASTER_PORT", "MUSTER_TOKEN", "MUSTER_RUN", "MUSTER_PROGRESS", "TORCHELASTIC_ERROR_FILE"} {
			require.NotContains(t, []string{"", cold.Variables[name]}, warm.Variables[name], name)
		}
		w.describe(0, 2)
		for _, attempt := range []string{"1", "2"} {
			require.Equal(t, 1, strings.Count(c.must("logs", w.name+"/0", "--attempt", attempt), "early is imported"))
		}
		require.NotContains(t, c.history(w.name), "after a pause")
	}
	starts := regexp.MustCompile(`rank started: rank=(\d) world=script`).FindAllStringSubmatch(agent.Log(), -1)
	require.Len(t, starts, 4, agent.Log())
	require.Equal(t, []string{"0", "1"}, []string{starts[2][1], starts[3][1]}, "rank 0 wakes first")

	// A warm rank repeats no import, and yet the next process knows the libraries.
	script.explains("ranks 0-1 started warm")
	next := []int{script.parked(0, "early"), script.parked(1, "early"), module.parked(0, "early")}
	c.must("world", "signal", "script", "USR1")
	require.Contains(t, c.wait(t, 1, "script", "completed"), "exited with code 17")
	c.must("world", "stop", "module")
	requireGone(t, c, next)
}

// requireNiced checks the priority of a parked process, if this process could undo that.
func requireNiced(t *testing.T, parked, rank int) {
	priorityOf := func(pid int) int {
		inverted, err := syscall.Getpriority(syscall.PRIO_PROCESS, pid)
		require.NoError(t, err)
		return inverted
	}
	own := priorityOf(rank)
	if own > 1 && syscall.Setpriority(syscall.PRIO_PROCESS, rank, 20-own-1) == nil {
		require.Less(t, priorityOf(parked), own)
	}
}

// TestStandby_StartsCold has a world for each reason. They wait for their processes side by side.
func TestStandby_StartsCold(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := OneServer(t)
	startStandbyHost(t, c, "--slots", "20")
	restart := func(w *standbyWorld) { c.must("world", "restart", w.name, "--all") }
	after := func(change func(w *standbyWorld)) func(*standbyWorld) {
		return func(w *standbyWorld) { change(w); restart(w) }
	}
	writes := func(path, text string) func(*standbyWorld) {
		return after(func(w *standbyWorld) { w.write(path, text) })
	}
	updates := func(args ...string) func(*standbyWorld) {
		return func(w *standbyWorld) { c.must(append([]string{"world", "update", w.name}, args...)...) }
	}
	cases := []struct {
		name, library, flags string
		change               func(*standbyWorld)
		reason               string
	}{
		{"keeps", "import tqdm.keeps", "", restart, "was read during the imports: MUSTER_ATTEMPT"},
		{"picks", "import tqdm.picks", "", restart, "imports: MASTER_PORT"},
		{"reads", `os.path.exists("settings")`, "", writes("settings", ""), "settings has changed"},
		{"calls", "os.open(__file__, 0); os.getenv('MASTER_PORT'); os.sys.modules['_muster_standby'].standby()", "", restart,
			`was read before standby\(\): MASTER_PORT`},
		{"prints", `print("a line\n" * 5000)`, "", restart, "prints more than 32 KiB"},
		{"edited", "", "", writes("main.py", importsLibrary+"\n"), "main.py has changed"},
		{"upgraded", "", "", writes("site-packages/library.py", ""), "library.py has changed"},
		{"watched", "import ctypes", "", after(func(w *standbyWorld) {
			require.NoError(t, os.Link(w.dir+"/site-packages/library.py", w.dir+"/link"))
			w.write("link", "")
		}), "library.py has changed"},
		{"installed", "", "", writes("site-packages/other-1.0.dist-info/RECORD", ""), "other-1.0.dist-info was installed or removed"},
		{"shadowed", "", "", writes("library.py", ""), "library.py was installed or removed"},
		{"variable", "", "", updates("--env", "OMP_NUM_THREADS=7"), "the variable OMP_NUM_THREADS has changed"},
		{"arguments", "", "", updates("--", need.DebianPython, "main.py", "more"), "the program or its arguments have changed"},
		{"directory", "", "", after(func(w *standbyWorld) {
			require.NoError(t, os.Rename(w.dir, filepath.Join(t.TempDir(), "old")))
			w.write("main.py", importsLibrary)
			w.write("library.py", "")
		}), "the working directory was replaced"},
		{"gone", "", "--backoff 50s", after(func(w *standbyWorld) { // a longer pause would give up the host
			parked := w.parked(0)
			require.NoError(t, syscall.Kill(w.pid(1), syscall.SIGKILL))
			w.explains("after a pause of 50s")
			require.NoError(t, syscall.Kill(parked, syscall.SIGKILL))
		}), "the parked process is gone"},
	}
	var worlds []*standbyWorld
	for _, one := range cases {
		files := map[string]string{"main.py": importsLibrary, "site-packages/library.py": one.library}
		files["site-packages/tqdm/__init__.py"] = "" // without it, a tqdm of the machine would come first
		files["site-packages/tqdm/keeps.py"] = `KEPT = {k: v for k, v in os.environ.items() if k == "MUSTER_ATTEMPT"}`
		files["site-packages/tqdm/picks.py"] = `[int(os.environ[k]) for k in os.environ if k == "MASTER_PORT"]`
		worlds = append(worlds, newStandbyWorld(t, c, one.name, files).create(one.flags+" -- python main.py"))
	}
	other := newStandbyWorld(t, c, "other", map[string]string{"run.sh": "echo >>runs; exec sleep 1000"}).create("-- sh run.sh")
	var parked []int
	for i, one := range cases {
		worlds[i].pid(1)
		parked = append(parked, worlds[i].parked(0, "library"))
		one.change(worlds[i])
	}
	for i, one := range cases {
		t.Run(one.name, func(t *testing.T) {
			w := worlds[i].on(t)
			require.NotEqual(t, parked[i], w.pid(2))
			w.eventually("note: rank 0 started cold: .*"+one.reason, "explain", w.name)
			require.Regexp(t, "muster: cold start: .*"+one.reason, c.must("logs", w.name))
		})
	}
	requireGone(t, c, parked)

	other.explains("rank 0 would start cold: the program is not run as 'python SCRIPT'")
	runs, err := os.ReadFile(filepath.Join(other.dir, "runs"))
	require.NoError(t, err)
	require.Equal(t, "\n", string(runs), "a program that cannot wait has run twice")

	for flags, refusal := range map[string]string{"": "--standby needs --restart", "--restart all --mpi": "omit --standby", "--restart all --mpirun": "omit --standby"} {
		c.refuses(refusal, strings.Fields("world create refused --procs 1 --standby "+flags+" -- true")...)
	}
}

// TestStandby_OnAHost: parked processes meet the SDKs, limits, and the life of their agent.
func TestStandby_OnAHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := OneServer(t)
	agent := startStandbyHost(t, c, "--slots", "8")
	sdk, err := filepath.Abs("../../../../deploy/python")
	require.NoError(t, err)
	self, err := os.Executable()
	require.NoError(t, err)

	plain := newStandbyWorld(t, c, "plain", map[string]string{"main.py": importsLibrary, "site-packages/library.py": ""})
	plain.create("-- python main.py")
	inGo := newStandbyWorld(t, c, "in-go", nil).create("-- " + self + " call-standby")
	inPython := newStandbyWorld(t, c, "in-python", map[string]string{"run.sh": "exec " + need.DebianPython + " -B main.py", "main.py": `
import os, signal, sys
sys.path.append("` + sdk + `")
import muster
open("exempt", "w").close()
os.open(__file__, os.O_RDONLY)
print("parked:", muster.standby(), "attempt", muster.attempt(), "is process", os.getpid())
muster.progress(40 + muster.attempt())
signal.pause()`}).create("-- sh run.sh")
	grows := map[string]string{"site-packages/library.py": "HELD = b'x' * (25 << 20)", "main.py": `
import signal
held = []
signal.signal(signal.SIGUSR1, lambda *_: held.append(b'x' * (40 << 20)) or print("has grown", len(held)))` + importsLibrary + `
while True: signal.pause()`}
	memory := newStandbyWorld(t, c, "memory", grows).create("--memory 90M -- python main.py")

	t.Run("the Go SDK", func(t *testing.T) {
		w := inGo.on(t)
		w.restartsWarm(1)
		require.Regexp(t, `warming up with the token ""\n.*parked true, again false`, c.must("logs", w.name))
	})
	t.Run("the Python package", func(t *testing.T) {
		w := inPython.on(t)
		w.restartsWarm(1, "main")
		require.Contains(t, c.must("logs", w.name), "parked: True")
		w.eventually(`"step": *"?42`, "world", "get", w.name, "-o", "json")
	})
	t.Run("it counts toward the memory, and goes first", func(t *testing.T) {
		w := memory.on(t)
		w.restartsWarm(1, "library")
		rank, parked := w.pid(2), w.parked(0, "library")
		w.eventually(` [5-8]\d(\.\d)?M +\S+M +\S+s +warm `, "ps", w.name)
		require.NoError(t, syscall.Kill(rank, syscall.SIGUSR1))
		w.explains("would start cold: the rank and its parked process needed more than 90 MiB together")
		requireGone(t, c, []int{parked})
		require.True(t, alive(rank))
		if strings.Contains(c.must("hosts"), "enforced") { // a warm rank has its limits
			require.NoError(t, syscall.Kill(rank, syscall.SIGUSR1))
			w.explains("out of memory: the limit is 90 MiB")
		}
		c.must("world", "stop", w.name)
	})

	// The next agent adopts a rank that was parked, and parks another process beside it.
	plain.restartsWarm(1, "library")
	rank, parked := plain.pid(2), plain.parked(0, "library")
	agent.Kill()
	requireGone(t, c, []int{parked})
	agent.Again()
	c.joined(agent)
	require.True(t, alive(rank))
	plain.restartsWarm(2, "library")

	all := []int{plain.parked(0), inGo.parked(0), inPython.parked(0)}
	c.must("drain", "a")
	requireGone(t, c, all)
	require.Zero(t, agent.Stop())
}

func TestStandby_AsAnotherUser(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	if os.Geteuid() != 0 {
		t.Skip("run it as root")
	}
	c := OneServer(t)
	agent := startStandbyHost(t, c, "--user", "nobody")
	w := newStandbyWorld(t, c, "w", map[string]string{"main.py": importsLibrary, "site-packages/library.py": ""}).create("-- python main.py")
	w.restartsWarm(1, "library")
	parked := w.parked(0, "library")
	for _, pid := range []int{w.pid(2), parked} {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		require.NoError(t, err)
		require.Contains(t, string(status), "\nUid:\t65534\t65534\t65534")
	}
	require.Zero(t, agent.Stop())
	require.False(t, alive(parked))
}

// notesParking is a library that finds the socket which only a parked process has.
const notesParking = `warm = os.path.exists("/proc/self/fd/61")`

func TestStandby_Run(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	w := newStandbyWorld(t, nil, "", map[string]string{"site-packages/library.py": notesParking, "main.py": `
import os, sys, time
from library import warm
time.sleep(0 if warm else 2 * int(os.environ["MUSTER_ATTEMPT"]))
print("warm", warm, file=sys.stderr)
sys.exit(9 if warm else 1)`})
	p := Start(t, "run", "run", "--standby", "--restart", "all", "--give-up-on", "9", "--cwd", w.dir,
		"--env", "PYTHONPATH="+w.dir+"/site-packages", "--", need.DebianPython, "main.py")
	require.Equal(t, 9, p.Ended(), p.Log())
	require.Contains(t, p.Log(), "[0] warm True\n")
}

// TestStandby_NotOnATerminal restarts the rank until its agent has had the time to park a process.
func TestStandby_NotOnATerminal(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	w := newStandbyWorld(t, nil, "", map[string]string{"main.py": `
import os, sys, time
print("on a terminal:", os.isatty(1), flush=True)
time.sleep(2 * int(os.environ["MUSTER_ATTEMPT"]))
sys.exit(1)`})
	p := Start(t, "run", "run", "--tty", "--standby", "--restart", "all", "--cwd", w.dir, "--", need.DebianPython, "main.py")
	defer p.Stop()
	require.Eventually(t, func() bool {
		return regexp.MustCompile(`muster: cold start: the rank has a terminal\s+on a terminal: True`).MatchString(p.Log())
	}, 2*patience, 50*time.Millisecond)
}

// TestStandby_HostIsShortOfMemory: the rank has no limit, and fills its agent's cage to 96 %. It
// adds up the processes in there. The cage's memory.stat can lag by more than the remaining 4 %,
// and the kernel would then kill the rank.
func TestStandby_HostIsShortOfMemory(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	cage, c := newCage(t), OneServer(t)
	cage.start(t, "host", "--servers", c.Addresses(), "--machine", "a", "--state-dir", t.TempDir(), "--cgroups", "delegated")
	w := newStandbyWorld(t, c, "w", map[string]string{"site-packages/library.py": "", "main.py": `
import contextlib, pathlib, re, signal, time
held = []
def used():
    total = 0
    for group, _, _ in os.walk("` + cage["memory"] + `"):
        with contextlib.suppress(OSError):  # the group of the parked process disappears
            total += sum(map(memory_of, set(pathlib.Path(group, "cgroup.procs").read_text().split())))
    return total
def memory_of(pid):
    with contextlib.suppress(OSError):
        return sum(int(kib) << 10 for kib in re.findall(r"RssAnon:\s+(\d+)", pathlib.Path("/proc", pid, "status").read_text()))
    return 0
def fill(*_):
    while True:
        if (missing := int(0.96 * (512 << 20)) - used()) > 0:
            held.append(b"x" * missing)
        time.sleep(0.05)
signal.signal(signal.SIGUSR1, fill)` + importsLibrary}).create("-- python main.py")
	rank, parked := w.pid(1), w.parked(0, "library")
	require.NoError(t, syscall.Kill(rank, syscall.SIGUSR1))
	w.explains("would start cold: the parked process was ended, since its host was short of memory")
	requireGone(t, c, []int{parked})
	require.True(t, alive(rank))
}

func TestStandby_PyTorch(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	need.Command(t, "install python3-torch", need.DebianPython, "-c", "import importlib.util as u; assert u.find_spec('torch')")
	requireEqualLosses(t, need.DebianPython, "torch", 1) // each rank costs four imports
}

func TestStandby_Frameworks(t *testing.T) {
	python := filepath.Join(need.Conda(t, "torch"), "bin", "python")
	for _, framework := range []string{"torch", "lightning", "accelerate", "torchvision", "transformers"} {
		t.Run(framework, func(t *testing.T) { requireEqualLosses(t, python, framework, 2) })
	}
}

// Each of these versions loads other parts of itself late, or generates them in another way.
func TestStandby_VersionsOfPyTorch(t *testing.T) {
	need.Long(t, "test-long")
	for _, version := range []string{"torch20", "torch210", "torchnewest"} {
		t.Run(version, func(t *testing.T) {
			requireEqualLosses(t, filepath.Join(need.Conda(t, version), "bin", "python"), "torch", 2)
		})
	}
}

// endsLazily poses as a part of PyTorch, so that a test can wait for the last lazy import.
const endsLazily = `
import torch
torch.__path__.append(os.path.dirname(__file__))
__name__ = "torch.last"
def finish(): import torch.finished`

// requireEqualLosses resumes a training from one checkpoint after a warm and after a cold start.
func requireEqualLosses(t *testing.T, python, framework string, ranks int) {
	c := OneServer(t)
	c.patience = 3 * time.Minute // the imports leave a busy machine to others
	startStandbyHost(t, c)
	w := newStandbyWorld(t, c, "w", map[string]string{
		"train.py": standbyTestdata(t, "train.py"), "site-packages/last.py": notesParking + endsLazily, "site-packages/finished.py": "",
	}).create(fmt.Sprintf("--procs %d --max-restarts 0 -- %s train.py %s", ranks, python, framework))
	losses := func(attempt int, warm string) (byRank []string) {
		for i := range ranks {
			rank := fmt.Sprint("w/", i)
			found := w.eventually(fmt.Sprintf(`losses (0x.+) in attempt %d, warm (\w+)`, attempt), "logs", rank)
			require.Equal(t, warm, found[2], c.must("logs", rank))
			byRank = append(byRank, found[1])
		}
		return byRank
	}
	first := losses(1, "False")
	for rank := range ranks {
		parked := w.parked(rank, "last", "finished")
		c.Eventually("the parked process waits", func() bool { // the report may be older than that import
			stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", parked))
			return strings.Contains(string(stat), ") S ")
		})
	}
	t.Log(c.must("ps", "w"))
	require.NotRegexp(t, "its imports wait|it leaves out", c.must("explain", "w"))
	c.must("world", "restart", "w", "--all")
	afterWarm := losses(2, "True")
	c.must("world", "update", "w", "--env", "FORCES=a cold start")
	require.Equal(t, losses(3, "False"), afterWarm)
	require.NotEqual(t, first, afterWarm)
}
