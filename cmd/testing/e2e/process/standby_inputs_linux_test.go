package process

import (
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestStandby_HiddenInputs has programs that depend on something which no plain read reveals.
// Each must find in its second attempt what a cold start finds.
func TestStandby_HiddenInputs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	needPython(t)
	c := OneServer(t)
	startStandbyHost(t, c, "--slots", "20")
	const (
		isFresh = "began >= os.path.getmtime('restarted')"
		resumes = "if os.environ['MUSTER_ATTEMPT'] != '1': "
		// The loader gets a copy of the library that ctypes itself uses.
		loads = notesParking + `
import ctypes, shutil
if not warm: shutil.copy(next(l.split()[-1] for l in open("/proc/self/maps") if "libffi" in l), "my.so")
ctypes.CDLL("./my.so")`
	)
	cases := []struct {
		name, above, library, below, lazy string
		change                            func(w *standbyWorld, parked int)
		holds, cold, prints               string
	}{
		{name: "debugger", above: "tracer = sys.gettrace()", holds: "tracer is None"},
		{name: "locals", above: "def f(rate):\n settings = locals()\n return list(settings)\nnames = f(1)", holds: "names == ['rate']"},
		{name: "partial", above: "import functools\nclock = functools.partial(time.time)\nbegan = clock()", holds: isFresh},
		{name: "members", above: "import config\nall = [getattr(config, n) for n in dir(config)]", below: "began = all[0]", holds: isFresh},
		{name: "run-path", above: "import runpy\nall = runpy.run_path('config.py')", below: "began = all['BEGAN']", holds: isFresh},
		{name: "pid-file", library: "is_taken = os.path.exists('pid') and os.path.exists('/proc/' + open('pid').read())",
			below: "open('pid', 'w').write(str(os.getpid()))", holds: "not library.is_taken"},
		{name: "mapped", library: "step = open('step').read()", holds: "library.step == '2'", cold: "step has changed", below: `import mmap
step = mmap.mmap(os.open('step', os.O_RDWR), 1)
step[:] = b'1'
signal.signal(signal.SIGTERM, lambda *_: step.write(b'2'))`},
		{name: "rebuilt", library: loads, holds: "True", cold: "my.so has changed",
			change: func(w *standbyWorld, _ int) { require.NoError(t, os.Remove(w.dir+"/my.so")) }},
		{name: "signal", above: "def save(*_): open('saved', 'w')\nsignal.signal(signal.SIGUSR1, save)",
			holds: "not os.path.exists('saved') and signal.getsignal(signal.SIGUSR1) is save", change: func(w *standbyWorld, parked int) {
				require.NoError(t, syscall.Kill(parked, syscall.SIGUSR1))
				c.Eventually("the signal arrives", func() bool { _, err := os.Stat(w.dir + "/saved"); return err == nil || !alive(parked) })
				w.parked(0, "library")
			}},
		{name: "lazy-variable", below: resumes + "os.environ['MODE'] = 'a'", lazy: "os.getenv('MODE')", holds: "torch.lazy.kept == 'a'"},
		{name: "lazy-update", below: resumes + "os.environ.update({'MODE': 'a'})", lazy: "os.getenv('MODE')", holds: "torch.lazy.kept == 'a'"},
		{name: "lazy-computed", below: resumes + "os.environ['mode'.upper()] = 'a'", lazy: "os.getenv('MODE')", holds: "True",
			prints: "muster: warm start: torch.lazy has already read MODE"},
		{name: "lazy-directory", below: "os.chdir('/')", lazy: "os.getcwd()", holds: "torch.lazy.kept == '/'"},
		{name: "lazy-stream", below: "sys.stderr = open('log', 'w')", lazy: "os.sys.stderr", holds: "torch.lazy.kept is sys.stderr"},
		{name: "lazy-draws", above: "import torch.random", below: "torch.random.state[0] = int('7')", lazy: "torch.random.draw()",
			holds: "torch.lazy.kept == 8"},
	}
	var worlds []*standbyWorld
	for _, one := range cases {
		worlds = append(worlds, newStandbyWorld(t, c, one.name, map[string]string{
			"main.py": strings.Join([]string{
				"import os, signal, sys, time, torch", one.above, "import library", one.below, "torch.step()",
				"print('holds:', " + one.holds + ")", importsLibrary,
			}, "\n"),
			"config.py": "import time\nBEGAN = time.time()", "restarted": "", "step": "0", "site-packages/library.py": one.library,

			"site-packages/torch/__init__.py": "def step(): import torch.lazy, torch.last", "site-packages/torch/last.py": "",
			"site-packages/torch/lazy.py": "import torch\nkept = (" + one.lazy + ")",
			"site-packages/torch/random.py": "state = bytearray(1)\ndef get_rng_state(): return memoryview(state)\n" +
				"def draw(): state[0] += 1; return state[0]",
		}).create("-- python main.py"))
	}
	for i, one := range cases {
		w := worlds[i]
		w.pid(1)
		if one.name == "lazy-computed" {
			w.parked(0, "torch.last")
		} else if one.lazy != "" {
			w.explains("it leaves out torch.lazy")
		}
		if parked := w.parked(0); one.change != nil {
			one.change(w, parked)
		}
		w.write("restarted", "now")
		c.must("world", "restart", w.name, "--all")
	}
	for i, one := range cases {
		t.Run(one.name, func(t *testing.T) {
			w := worlds[i].on(t)
			w.pid(2)
			output := c.must("logs", w.name+"/0", "--attempt", "2")
			require.Contains(t, output, "holds: True")
			require.Contains(t, output, one.prints)
			cold := regexp.MustCompile("cold start: .*").FindString(output)
			require.Contains(t, cold, one.cold)
			require.Equal(t, one.cold == "", cold == "", cold)
		})
	}
}
