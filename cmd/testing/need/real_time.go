package need

import (
	"flag"
	"os"
	"testing"
	"time"
)

// A plain "go test" runs only tests that a slow machine can delay but not fail. All others have the
// mark RealTime, by which "make test-real" finds them. It runs them with nothing beside them.

// Patience is how long a test without the mark RealTime waits for an event. It only turns a hang
// into a failure, so it is far longer than any stall of a busy machine.
const Patience = 5 * time.Minute

// RealTimeReason is the message of a test that RealTime skips.
const RealTimeReason = "needs real time: run make test-real"

// HasRealTime reports whether the tests that need real time are wanted. Long tests are among them.
func HasRealTime() bool {
	return os.Getenv("MUSTER_REAL_TIME") != "" || os.Getenv("MUSTER_LONG") != ""
}

// RealTime marks a test that a slow machine can fail, because it depends on a lease, a timeout or
// a measured duration. It also marks a test that waits for seconds, or changes the machine outside
// the temporary directory. It skips the test unless such tests are wanted.
func RealTime(t testing.TB) {
	t.Helper()
	if !HasRealTime() {
		t.Skip(RealTimeReason)
	}
}

// RealTimeExamples is RealTime for all examples of a package, which cannot skip themselves.
// TestMain calls it before it runs the tests.
func RealTimeExamples() {
	flag.Parse()
	selectedByName := flag.Lookup("test.run").Value.String() != ""
	if HasRealTime() || selectedByName {
		return
	}
	_ = flag.Set("test.run", "^(Test|Fuzz)")
}
