// Handshakes are a third of the work of these tests. Those with processes use the default key
// exchange.
//
//go:debug tlsmlkem=0

package inprocess

import (
	"os"
	"runtime"
	"runtime/debug"
	"testing"
)

// TestMain uses one processor, except in "make test-long". In virtual time goroutines mostly take
// turns, and a second processor spins between them. The race detector does not need it.
func TestMain(m *testing.M) {
	if os.Getenv("MUSTER_LONG") == "" {
		runtime.GOMAXPROCS(1)
		debug.SetGCPercent(400)
	}
	os.Exit(m.Run())
}
