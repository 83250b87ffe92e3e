// Package bulk marks tests that need so much data, or so many connections, that the race detector
// makes them too slow for "make test-race". "make test" runs them without the detector, and
// "make test-long" runs them with it.
package bulk

import (
	"os"
	"testing"
)

// Reason is the message of a skip. Testrun does not list such a test, since another step runs it.
const Reason = "slow with the race detector: run it without, or with MUSTER_LONG=1"

// raced is true in a binary that has the race detector.
var raced bool

// SkipIfRaced skips the test under the race detector, unless long tests are wanted.
func SkipIfRaced(t testing.TB) {
	t.Helper()
	if raced && os.Getenv("MUSTER_LONG") == "" {
		t.Skip(Reason)
	}
}
