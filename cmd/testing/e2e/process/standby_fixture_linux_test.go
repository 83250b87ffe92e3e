package process

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// The test binary is also a program that calls the Go SDK.
func init() {
	if len(os.Args) == 2 && os.Args[1] == "call-standby" {
		fmt.Println("warming up with the token", strconv.Quote(os.Getenv("MUSTER_TOKEN")))
		wasParked := client.Standby()
		fmt.Printf("attempt %s is process %d, parked %t, again %t\n", os.Getenv("MUSTER_ATTEMPT"), os.Getpid(), wasParked, client.Standby())
		time.Sleep(time.Hour)
	}
}

// standbyWorld is a world with --standby, and the directory of its program.
type standbyWorld struct {
	c         *Cluster
	t         *testing.T
	name, dir string
}

// importsLibrary is a program that imports the installed library "library".
const importsLibrary = `
import os, signal, library
print("attempt", os.environ["MUSTER_ATTEMPT"], "is process", os.getpid())
signal.pause()`

func needPython(t *testing.T) {
	need.Command(t, "install python3", need.DebianPython, "-c", "import multiprocessing.synchronize")
}

// startStandbyHost starts the host a. Its ranks end with the test.
func startStandbyHost(t *testing.T, c *Cluster, flags ...string) *Program {
	agent, _ := startHost(t, c, "a", flags...)
	t.Cleanup(func() {
		if agent.Running() {
			agent.Stop()
		}
	})
	return agent
}

// newStandbyWorld writes some files. Those below site-packages are installed libraries, and stay
// open in each process that imports them.
func newStandbyWorld(t *testing.T, c *Cluster, name string, files map[string]string) *standbyWorld {
	dir, err := os.MkdirTemp("", "standby-") // every user can reach it
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	require.NoError(t, os.Chmod(dir, 0o777))
	w := &standbyWorld{c, t, name, dir}
	for path, text := range files {
		if strings.HasPrefix(path, "site-packages/") {
			text = "import os\n" + text + "\nos.open(__file__, os.O_RDONLY)\n"
		}
		w.write(path, text)
	}
	return w
}

func (w *standbyWorld) write(path, text string) {
	path = filepath.Join(w.dir, path)
	require.NoError(w.t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(w.t, os.WriteFile(path, []byte(text), 0o644))
}

func standbyTestdata(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join("testdata", "standby", name))
	require.NoError(t, err)
	return string(text)
}

// create takes flags and a command in one text, in which "python" stands for Debian's.
func (w *standbyWorld) create(rest string) *standbyWorld {
	args := strings.Fields("world create " + w.name + " --procs 1 --restart all --standby --report-interval 200ms")
	args = append(args, "--cwd", w.dir, "--env", "PYTHONPATH="+w.dir+"/site-packages")
	w.c.must(append(args, strings.Fields(strings.Replace(rest, "-- python ", "-- "+need.DebianPython+" ", 1))...)...)
	return w
}

// on returns the world for a subtest.
func (w *standbyWorld) on(t *testing.T) *standbyWorld { return &standbyWorld{w.c, t, w.name, w.dir} }

// eventually waits until the output of a command matches, and returns the submatches.
func (w *standbyWorld) eventually(pattern string, args ...string) (found []string) {
	w.t.Helper()
	var out, errs string
	for began := time.Now(); found == nil; time.Sleep(min(20*time.Millisecond+time.Since(began)/10, time.Second)) {
		require.Less(w.t, time.Since(began), max(w.c.patience, 2*patience), "no %q from %v:\n%s%s", pattern, args, out, errs)
		_, out, errs = w.c.Muster(args...)
		found = regexp.MustCompile(pattern).FindStringSubmatch(out)
	}
	return found
}

func (w *standbyWorld) explains(text string) {
	w.t.Helper()
	w.eventually(regexp.QuoteMeta(text), "explain", w.name)
}

// pid returns the process of rank 0 that has printed a line such as that of importsLibrary.
func (w *standbyWorld) pid(attempt int) int {
	w.t.Helper()
	pid, _ := strconv.Atoi(w.eventually(fmt.Sprintf(`attempt %d is process (\d+)`, attempt), "logs", w.name+"/0")[1])
	return pid
}

// parked waits until a rank has a parked process that has imported some libraries, and returns it.
func (w *standbyWorld) parked(rank int, libraries ...string) (pid int) {
	w.t.Helper()
	cluster := w.c.Client().Cluster()
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		view, _ := cluster.View(w.t.Context(), &musterv1.ViewRequest{Worlds: []string{w.name}})
		var s *musterv1.Standby
		if len(view.GetWorlds()) > 0 && rank < len(view.Worlds[0].GetProcs()) {
			s = view.Worlds[0].Procs[rank].GetUsage().GetStandby()
		}
		pid = int(s.GetPid())
		lacks := func(library string) bool { return !w.hasImported(pid, library) }
		if s.GetState() == musterv1.Standby_STATE_PARKED && alive(pid) && !slices.ContainsFunc(libraries, lacks) {
			return pid
		}
		require.Less(w.t, time.Since(began), max(w.c.patience, 2*patience), "rank %d of %s has no parked process: %v", rank, w.name, s)
	}
}

func (w *standbyWorld) hasImported(pid int, library string) bool {
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	return slices.ContainsFunc(links, func(link string) bool {
		target, _ := os.Readlink(link)
		return strings.HasSuffix(strings.Replace(target, "/__init__", "", 1), "/"+strings.ReplaceAll(library, ".", "/")+".py")
	})
}

// restartsWarm kills rank 0 in an attempt, and requires that its parked process replaces it.
func (w *standbyWorld) restartsWarm(attempt int, libraries ...string) {
	w.t.Helper()
	running, parked := w.pid(attempt), w.parked(0, libraries...)
	require.NoError(w.t, syscall.Kill(running, syscall.SIGKILL))
	require.Equal(w.t, parked, w.pid(attempt+1))
}
