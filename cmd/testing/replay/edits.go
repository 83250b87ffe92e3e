package replay

import (
	_ "embed"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"muster/cmd/testing/plant"
)

//go:embed runtime.go.txt
var addedToRuntime string

// edit replaces a text that a file of Go's standard library has once.
type edit struct{ file, text, replacement string }

// after returns an edit that adds a line.
func after(file, line, added string) edit { return edit{file, line + "\n", line + "\n" + added + "\n"} }

// FilesDir is a relative path. It and the paths that begin with it are the only files of a bubble.
const FilesDir = "replay-files"

const noSuchFile = `if inReplay() && !isOfReplay(name) { return nil, &PathError{"open", name, syscall.ENOENT} }`

// edits fit Go 1.26.
var edits = []edit{
	{"runtime/extern.go", "return buildVersion", `return buildVersion + "` + versionSuffix + `"`},

	// The real clock neither preempts a goroutine, nor decides who gets a mutex.
	{"runtime/proc.go", "if haveSysmon {", "if replayInit(); haveSysmon && !replay.isOn {"},
	{"internal/sync/mutex.go", "starving = starving || runtime_nanotime()-waitStartTime > starvationThresholdNs", ""},

	// The seed chooses the next goroutine.
	after("runtime/proc.go", "func runqput(pp *p, gp *g, next bool) {", "if replayEnqueue(gp, false) { return }"),
	after("runtime/proc.go", "func globrunqput(gp *g) {", "if replayEnqueue(gp, true) { return }"),
	after("runtime/proc.go", "func runqempty(pp *p) bool {", "if replayHasWork() { return false }"),
	after("runtime/proc.go", "// Poll network.", "if replayHasWork() { return replayNext(), false, false }"),

	// It also chooses where a goroutine yields.
	after("runtime/chan.go", "func chansend(c *hchan, ep unsafe.Pointer, block bool, callerpc uintptr) bool {", "ReplayYield()"),
	after("runtime/chan.go", "func chanrecv(c *hchan, ep unsafe.Pointer, block bool) (selected, received bool) {", "ReplayYield()"),
	after("runtime/chan.go", "func closechan(c *hchan) {", "ReplayYield()"),
	after("runtime/select.go", "nsends, nrecvs int, block bool) (int, bool) {", "ReplayYield()"),
	after("sync/mutex.go", "import (", `"runtime"`),
	after("sync/mutex.go", "func (m *Mutex) Lock() {", "runtime.ReplayYield()"),
	after("sync/mutex.go", "m.mu.Unlock()", "runtime.ReplayYield()"),
	after("sync/rwmutex.go", "import (", `"runtime"`),
	after("sync/rwmutex.go", "func (rw *RWMutex) RLock() {", "runtime.ReplayYield()"),

	// It decides math/rand, the cases of a select, and the order of timers that are due together.
	after("runtime/rand.go", "func rand() uint64 {", "if replay.isOn { return replayRand() }"),
	{"runtime/select.go", "cheaprandn(uint32(norder + 1))", "randn(uint32(norder + 1))"},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = rand32()"},

	// A select starts its timers in the order in which it locks their channels, usually by address.
	after("runtime/chan.go", "\tlock mutex", "number uintptr"),
	after("runtime/chan.go", "c.elemtype = elem", "if replay.isOn { replay.channels++; c.number = replay.channels }"),
	after("runtime/select.go", "func (c *hchan) sortkey() uintptr {", "if c.number != 0 { return c.number }"),

	// The seed decides the order of maps. A method stands in for the field with their hash function.
	after("runtime/alg.go", "func alginit() {", "replayInitHashes(); return"),
	{"reflect/map.go", "mt.Hasher = ", "mt.AddressHasher = "},
	{"internal/abi/map.go", "\tHasher ", "\tAddressHasher "},
	after("internal/abi/map.go", "\t\"unsafe\"\n)", `
		var ReplayHash func(*Type, unsafe.Pointer, uintptr) uintptr

		func (mt *MapType) Hasher(key unsafe.Pointer, seed uintptr) uintptr {
			if ReplayHash != nil && mt.Key.Pointers() && mt.Key.Kind() != String {
				return ReplayHash(mt.Key, key, seed)
			}
			return mt.AddressHasher(key, seed)
		}`),

	// The bubble sees the same machine everywhere, and none of its files. Even the length of a name
	// would move the next snapshot.
	after("os/proc.go", "var Args []string", `
		func inReplay() bool { return runtime.InReplay() }

		func isOfReplay(path string) bool {
			const dir = "`+FilesDir+`"
			return len(path) >= len(dir) && path[:len(dir)] == dir
		}

		//go:linkname replayFailsRead
		var replayFailsRead func(path string) bool

		func failsRead(path string) bool { return replayFailsRead != nil && isOfReplay(path) && replayFailsRead(path) }`),
	after("os/file_unix.go", "func openFileNolog(name string, flag int, perm FileMode) (*File, error) {", noSuchFile),
	after("os/file_unix.go", "func openDirNolog(name string) (*File, error) {", noSuchFile),
	after("os/stat_unix.go", "func statNolog(name string) (FileInfo, error) {", noSuchFile),
	after("os/stat_unix.go", "func lstatNolog(name string) (FileInfo, error) {", noSuchFile),
	after("os/getwd.go", "func Getwd() (dir string, err error) {", `if inReplay() { return "/", nil }`),
	after("os/sys.go", "func Hostname() (name string, err error) {", `if inReplay() { return "replay", nil }`),
	{"os/proc.go", "return syscall.Getuid()", "if inReplay() { return 1000 }; return syscall.Getuid()"},
	{"os/proc.go", "return syscall.Geteuid()", "if inReplay() { return 1000 }; return syscall.Geteuid()"},
	after("runtime/debug.go", "func NumCPU() int {", "if InReplay() { return 8 }"),
	// Protobuf varies the spaces in its texts by a hash of the binary.
	after("os/executable.go", "func Executable() (string, error) {", `if Getenv("MUSTER_REPLAY_SEED") != "" { return "/nonexistent", nil }`),

	// A run decides which reads of its files fail.
	after("os/proc.go", "import (", `_ "unsafe"`),
	after("os/file_posix.go", "func (f *File) checkValid(op string) error {",
		`if op == "read" && f != nil && failsRead(f.name) { return &PathError{op, f.name, syscall.EIO} }`),
	after("os/dir_unix.go", "mode readdirMode) (names []string, dirents []DirEntry, infos []FileInfo, err error) {",
		`if failsRead(f.name) { return nil, nil, nil, &PathError{"readdirent", f.name, syscall.EIO} }`),

	// Without a garbage collector all memory is new. Huge pages save most of its page faults.
	after("runtime/mem.go", "sysMapOS(v, n, vmaName)", "if replay.isOn { sysHugePage(v, n) }"),
}

// Sources returns the files of the overlay for the installed Go, by their paths.
func Sources() (map[string]string, error) {
	output, err := exec.Command("go", "env", "GOROOT", "GOMODCACHE").Output()
	if err != nil {
		return nil, fmt.Errorf("run go env: %w", err)
	}
	root, moduleCache, _ := strings.Cut(strings.TrimSpace(string(output)), "\n")
	return applyEdits(edits, root, moduleCache)
}

// OverlayWith returns the flag of the go command for the overlay and some more texts, since go
// takes only one overlay.
func OverlayWith(t *testing.T, textsByPath map[string]string) string {
	sources, err := Sources()
	if err != nil {
		t.Log("cannot make seeds repeat:", err)
		return plant.Overlay(t, textsByPath)
	}
	maps.Copy(sources, textsByPath)
	return plant.Overlay(t, sources)
}

func applyEdits(edits []edit, root, moduleCache string) (map[string]string, error) {
	if moduleCache != "" && strings.HasPrefix(root, moduleCache+string(filepath.Separator)) {
		return nil, fmt.Errorf("the toolchain %s is in the module cache, where go refuses overlays: install that version of Go", root)
	}
	sources := map[string]string{filepath.Join(root, "src/runtime/replay.go"): addedToRuntime}
	for _, e := range edits {
		path := filepath.Join(root, "src", e.file)
		if sources[path] == "" {
			source, err := os.ReadFile(path)
			if err != nil {
				return nil, fmt.Errorf("%w: %s", err, howToAdapt)
			}
			sources[path] = string(source)
		}
		if count := strings.Count(sources[path], e.text); count != 1 {
			return nil, fmt.Errorf("%s has %q %d times, and not once: %s", e.file, e.text, count, howToAdapt)
		}
		sources[path] = strings.Replace(sources[path], e.text, e.replacement, 1)
	}
	return sources, nil
}

const howToAdapt = "adapt cmd/testing/replay/edits.go to this version of Go"
