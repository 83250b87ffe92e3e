package replay

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	_ "unsafe" // for go:linkname

	"github.com/stretchr/testify/require"
)

const (
	// versionSuffix marks the runtime of the overlay.
	versionSuffix = "-replay"
	// processorSeconds is the time after which the kernel kills a child that loops.
	processorSeconds = 300
)

// IsApplied reports whether this binary was built with the overlay.
func IsApplied() bool { return strings.HasSuffix(runtime.Version(), versionSuffix) }

// Announce says so if seeds will not repeat. If they must, it also ends the test.
func Announce(t *testing.T, mustRepeat bool) {
	if IsApplied() {
		return
	}
	fmt.Println("this binary has Go's real runtime, so a seed will not repeat")
	require.False(t, mustRepeat, "cannot compare two runs of a seed without the overlay of cmd/testing/replay")
}

// With commonEnvironment, no login of the user is read, handshakes are cheap, and the first report
// of the race detector ends the run.
var commonEnvironment = []string{"GOMAXPROCS=1", "GODEBUG=tlsmlkem=0,asyncpreemptoff=1", "HOME=/nonexistent", "TZ=UTC", "GORACE=halt_on_error=1"}

// Environment returns the whole environment of a child.
func Environment(seed uint64) []string {
	if IsApplied() {
		return seededEnvironment(seed)
	}
	return append([]string{"GOGC=800"}, commonEnvironment...)
}

// seededEnvironment collects garbage only to protect the machine from a run that is out of control.
func seededEnvironment(seed uint64) []string {
	return append([]string{"GOGC=off", "GOMEMLIMIT=4GiB", fmt.Sprint("MUSTER_REPLAY_SEED=", seed)}, commonEnvironment...)
}

// Run calls run in virtual time. A child calls it once.
func Run(t *testing.T, seed uint64, run func()) {
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_CPU, &syscall.Rlimit{Cur: processorSeconds, Max: processorSeconds}))
	if IsApplied() { // Its lock would hide races from the detector.
		cryptotest.SetGlobalRandom(t, seed)
	}
	synctest.Test(t, func(*testing.T) { run() })
}

//go:linkname failsRead os.replayFailsRead
var failsRead func(path string) bool

// FailReads makes package os ask f before each read of a file or directory below FilesDir, and
// return EIO if f says so. That also covers libraries, but not mapped memory. Call it before Run.
// Without the overlay no read fails.
func FailReads(f func(path string) bool) { failsRead = f }

// Fingerprint returns the last line of a timeline. Each select, timer and map before it affects
// the line, so it also reveals a difference that no log has shown.
func Fingerprint() string { return fmt.Sprintf("the next random number is %016x", rand.Uint64()) }

// IsSampled selects one in so many runs, which count from 0, and none for 0. The choice moves on in
// each stretch, since the remainders of a seed may decide what it does.
func IsSampled(run, oneIn uint64) bool { return oneIn > 0 && run%oneIn == run/oneIn%oneIn }

// Compare returns an error with the first line in which the timelines of two runs differ.
func Compare(first, second string) error {
	const end = "(the end)"
	for number := 1; first != second; number++ {
		firstLine, secondLine := end, end
		if first != "" {
			firstLine, first, _ = strings.Cut(first, "\n")
		}
		if second != "" {
			secondLine, second, _ = strings.Cut(second, "\n")
		}
		if firstLine != secondLine {
			return fmt.Errorf("two runs differ from line %d on:\n\t%s\n\t%s", number, firstLine, secondLine)
		}
	}
	return nil
}
