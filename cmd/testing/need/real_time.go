package need

import (
	"os"
	"testing"
	"time"
)

// Patience is how long a test without the mark RealTime waits for an event. It only turns a hang
// into a failure, so it is far longer than any stall of a busy machine.
const Patience = 5 * time.Minute

// RealTimeReason is the message of a test that RealTime skips.
const RealTimeReason = "needs real time: run make test-real"

// RealTime marks a test that a slow machine can fail, because it depends on a lease, a timeout or
// a measured duration. It also marks a test that waits for seconds, or changes the machine outside
// the temporary directory. It skips the test unless such tests, or long ones, are wanted.
func RealTime(t testing.TB) {
	t.Helper()
	if os.Getenv("MUSTER_REAL_TIME") == "" && os.Getenv("MUSTER_LONG") == "" {
		t.Skip(RealTimeReason)
	}
}
