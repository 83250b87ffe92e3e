package process

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// A parked process can run these statements. The @ stands for a number that is drawn.
var quietStatements = []string{
	`os.environ["SETTING"] = "@"`,
	`os.environ.setdefault("MASTER_PORT", "@")`,
	`os.environ["TORCHELASTIC_RESTART_COUNT"] = "0"`,
	`print(os.getenv("SETTING"), os.environ["RANK"])`,
	`print(sorted(name for name in os.environ if name.startswith("MUSTER_P")))`,
	`import ctypes`, // with it, the process watches its libraries
	`random.seed(@)`,
	`print(random.random())`,
	`os.chdir(TOP + "/data")`,
	`print(os.path.relpath(".", TOP), sys.argv[1:])`,
	`sys.argv.append("@")`,
	`sys.path.insert(0, TOP + "/data")`,
	`warnings.filterwarnings("ignore")`,
	`warnings.warn("number @", stacklevel=2)`,
	`print(open(TOP + "/data/settings").read())`,
	`print(sorted(os.listdir(TOP + "/data")))`,
	`print(sorted(e.stat().st_size for e in os.scandir(TOP + "/data") if e.is_file()))`,
	`print(os.path.getsize(TOP + "/data/settings"))`,
	`import pathlib; print(pathlib.Path(TOP, "data/checkpoint").exists())`,
	`if not os.access(TOP + "/data/checkpoint", os.R_OK): import fresh`,
	`os.makedirs(TOP + "/out", exist_ok=True)`,
	`import package; print(package.VALUE)`,
	"try: import optional\nexcept ImportError: print('no optional')",
	`print("fresh" in sys.modules, "package" in sys.modules)`,
}

// It must wait before these.
var loudStatements = []string{
	`os.environ["SETTING"] = os.environ["MUSTER_ATTEMPT"]`,
	`print(int(os.environ.copy()["MUSTER_ATTEMPT"]))`,
	`print(dict(os.environb)[b"MUSTER_ATTEMPT"], "MUSTER_TOKEN" in os.environ)`,
	`open(TOP + "/out/log", "w").close()`,
	`os.truncate(TOP + "/out/log", 0)`,
	`os.replace(TOP + "/out/log", TOP + "/out/old"); open(TOP + "/out/log", "w").close()`,
	`os.mkfifo(TOP + "/out/" + str(len(os.listdir(TOP + "/out"))))`,
	`os.system("echo child >>" + TOP + "/out/log")`,
	`import subprocess; print(subprocess.getoutput("echo $MUSTER_ATTEMPT"))`,
	`import socket; s = socket.socket(socket.AF_UNIX); s.bind("\0" + TOP + "@")`,
	`import fcntl; f = open(__file__); fcntl.flock(f, fcntl.LOCK_EX | fcntl.LOCK_NB)`,
	"import threading\nt = threading.Thread(target=os.truncate, args=(TOP + '/out/log', 1))\nt.start()\nt.join()",
	`os.dup2(1, 2)`,
	`import copy; print(copy.deepcopy(os.environ)["MUSTER_ATTEMPT"])`,
	`sys.settrace(None); import posix; print(posix.environ[b"MUSTER_ATTEMPT"])`,
}

// Clocks and native code are guarded only in the program's own code.
var ownStatements = []string{
	`began = time.time()`,
	`began = began + 0`,
	`import datetime; began = datetime.datetime.now().timestamp()`,
	`import ctypes; ctypes.CDLL(None).truncate(TOP.encode() + b"/out/log", 2)`,
}

// drawnEdits are the files that may change between the attempts, with their new content.
var drawnEdits = [][2]string{
	{"data/settings", "edited"}, {"data/checkpoint", ""}, {"site-packages/package/inner.py", "VALUE = 22"}, {"unrelated", ""},
	{"data/optional.py", "print('optional')"}, {"site-packages/optional/__init__.py", ""}, {"package.py", "VALUE = 3"},
}

// drawProgram returns the files of a program, of a module of its own and of three libraries.
// The seed selects one loud statement, so that consecutive seeds try all.
func drawProgram(seed int, r *rand.Rand) map[string]string {
	const head = "import os, random, sys, time, warnings\nTOP = os.environ['TOP']\n"
	pick := func(from []string) string {
		return strings.ReplaceAll(from[r.IntN(len(from))], "@", fmt.Sprint(r.Uint32())) + "\n"
	}
	files := map[string]string{
		"data/settings": "first", "out/log": "", "restarted": "", "site-packages/fresh.py": "import os; os.environ['SETTING'] = 'fresh'",
		"site-packages/package/__init__.py": "from .inner import VALUE", "site-packages/package/inner.py": "VALUE = 1",
		"main.py": head + "random.seed(1)\nbegan = time.time()\n",
	}
	modules, loudAt := []string{"site-packages/a", "mine", "site-packages/b", "site-packages/c"}, r.IntN(4)
	for i, module := range modules {
		files[module+".py"] = head + pick(quietStatements) + pick(quietStatements)
		files["main.py"] += pick(quietStatements)
		if i == loudAt {
			files[[]string{"main", module}[r.IntN(2)]+".py"] += pick(loudStatements[seed%len(loudStatements):][:1])
		} else if r.IntN(6) == 0 {
			files["main.py"] += pick(ownStatements)
		}
		files["main.py"] += "import " + filepath.Base(module) + "\n"
	}
	files["main.py"] += `print(random.random(), os.getenv("SETTING"), os.getenv("TORCHELASTIC_RESTART_COUNT"), sys.gettrace(), os.stat)
print("the clock is fresh:", began >= os.path.getmtime(TOP + "/restarted"))
with open(TOP + "/out/log", "a") as log: log.write("a step")
print("attempt", os.environ["MUSTER_ATTEMPT"], "is process 0")
time.sleep(3600)`
	return files
}

// outcome waits for an attempt, and returns its output and the files that the program has written.
func (w *standbyWorld) outcome(attempt int) map[string]string {
	w.pid(attempt)
	output := strings.ReplaceAll(w.c.must("logs", w.name+"/0", "--attempt", fmt.Sprint(attempt)), w.dir, "")
	found := map[string]string{"output": regexp.MustCompile(`muster: cold start: .*\n`).ReplaceAllString(output, "")}
	entries, err := os.ReadDir(w.dir + "/out")
	require.NoError(w.t, err)
	for _, entry := range entries {
		if found[entry.Name()] = ""; entry.Type().IsRegular() {
			found[entry.Name()] = strings.Join(readWords(w.dir+"/out", entry.Name()), " ")
		}
	}
	return found
}

func TestStandby_Differential(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	requireWarmEqualsCold(t, 0, len(loudStatements))
}

func TestStandby_DifferentialAtLength(t *testing.T) {
	need.Long(t, "test-long")
	const batch = 25
	for first := len(loudStatements); first < 8*batch; first += batch {
		t.Run(fmt.Sprint("from ", first), func(t *testing.T) { requireWarmEqualsCold(t, first, batch) })
	}
}

// requireWarmEqualsCold restarts the programs of some seeds, each in a world with --standby and in
// one without. MUSTER_TEST_PYTHON names another interpreter than Debian's.
func requireWarmEqualsCold(t *testing.T, first, count int) {
	needPython(t)
	c, python := OneServer(t), cmp.Or(os.Getenv("MUSTER_TEST_PYTHON"), need.DebianPython)
	startStandbyHost(t, c, "--slots", fmt.Sprint(2*count))
	type twins struct {
		parking, plain *standbyWorld
		files          map[string]string
		edit           [2]string
	}
	var all []twins
	for seed := first; seed < first+count; seed++ {
		r := rand.New(rand.NewPCG(uint64(seed), 0))
		files, command := drawProgram(seed, r), []string{"main.py", "-m main"}[r.IntN(2)]
		files["site-packages/sitecustomize.py"] = "import sys; sys.stderr = sys.stdout" // two streams have no common order
		create := func(parks bool) *standbyWorld {
			w := newStandbyWorld(t, c, fmt.Sprintf("seed-%d-%t", seed, parks), files)
			return w.create(fmt.Sprintf("--standby=%t --env TOP=%s -- %s -B %s", parks, w.dir, python, command))
		}
		all = append(all, twins{create(true), create(false), files, drawnEdits[r.IntN(len(drawnEdits))]})
	}
	for _, one := range all {
		one.parking.pid(1)
		one.parking.parked(0)
		require.Equal(t, one.plain.outcome(1), one.parking.outcome(1), "the parked process of %s has an effect: %v", one.parking.name, one.files)
		for _, w := range []*standbyWorld{one.parking, one.plain} {
			w.write(one.edit[0], one.edit[1])
			w.write("restarted", "now")
			c.must("world", "restart", w.name, "--all")
		}
	}
	warm := 0
	for _, one := range all {
		w := one.parking
		require.Equal(t, one.plain.outcome(2), w.outcome(2), "%s after an edit of %s: %v", w.name, one.edit[0], one.files)
		if how := w.eventually(`started (warm|cold: .+)`, "explain", w.name)[1]; how == "warm" {
			warm++
		} else {
			require.NotRegexp(t, "has failed|is gone", how)
			t.Log(w.name, how)
		}
	}
	t.Logf("%d of %d starts were warm", warm, count)
	require.NotZero(t, warm)
}
