package need

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

// stuckServer speaks just enough FUSE to let one file be opened. It takes all other requests, and
// never answers. It ends with its input, or after 45 seconds.
const stuckServer = `
import ctypes, os, select, signal, struct, sys
OPEN, INIT = 14, 26
signal.alarm(45)
fd = os.open("/dev/fuse", os.O_RDWR)
options = b"fd=%d,rootmode=100000,user_id=0,group_id=0,allow_other" % fd
assert ctypes.CDLL(None).mount(b"stuck", sys.argv[1].encode(), b"fuse", 0, options) == 0
answers = {INIT: struct.pack("6I40x", 7, 26, 4096, 1, 0, 4096), OPEN: bytes(16)}
print(0, flush=True)
while 0 not in select.select([0, fd], [], [])[0]:
    _, kind, number = struct.unpack_from("IIQ", os.read(fd, 1 << 20))
    if kind in answers:
        os.write(fd, struct.pack("IiQ", 16 + len(answers[kind]), 0, number) + answers[kind])
    else:
        print(kind, flush=True)
`

// StuckFile is on a file system that has died after the file was opened. A process that closes it,
// or calls stat, hangs and cannot be killed. The test itself must not open it.
type StuckFile struct {
	Path string
	// Await returns when one more call hangs. Release lets all of them fail.
	Await, Release func()
}

// NewStuckFile mounts the file in a namespace of its own, or skips the test.
func NewStuckFile(t testing.TB) StuckFile {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	server := exec.Command("unshare", "--mount", DebianPython, "-c", stuckServer, path)
	in, _ := server.StdinPipe()
	out, _ := server.StdoutPipe()
	next := func() error {
		_, err := fmt.Fscan(out, new(int))
		return err
	}
	release := sync.OnceFunc(func() { _, _ = in.Close(), server.Wait() })
	t.Cleanup(release)
	if server.Start() != nil || next() != nil {
		t.Skip("run it as root, with /dev/fuse, unshare and python3")
	}
	return StuckFile{Path: fmt.Sprintf("/proc/%d/root%s", server.Process.Pid, path), Release: release, Await: func() {
		if err := next(); err != nil {
			t.Fatal("no call hangs:", err)
		}
	}}
}

// WithHungProc repeats a test in a mount namespace of its own, and calls body there. After hang,
// the files of a process in /proc that need its locks never answer. FIFOs stand in for them,
// since kernels differ in when they hold those locks, and a real one would stop ps for the whole
// machine.
func WithHungProc(t *testing.T, body func(hang func(pid int))) {
	t.Helper()
	const inside = "with-hung-proc"
	if flag.Arg(0) != inside {
		Command(t, "run it as root, with unshare", "unshare", "--mount", "sh", "-c", "mount --bind /dev/null /proc/$$/stat")
		again := exec.Command("unshare", "--mount", os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m", inside)
		again.WaitDelay = time.Second
		if out, err := again.CombinedOutput(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}
	body(func(pid int) {
		const script = `mkfifo "$0"; cd /proc/$1
for f in stat environ task/$1/stat task/$1/stack task/$1/wchan; do [ ! -e $f ] || mount --bind "$0" $f; done`
		if out, err := exec.Command("sh", "-ec", script, filepath.Join(t.TempDir(), "fifo"), fmt.Sprint(pid)).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	})
}
