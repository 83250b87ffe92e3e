package process

import (
	"flag"
	"os"
	"testing"
)

// Most tests here wait for leases and programs in real time, so they run in parallel. Those that
// load the machine or measure time do not.
func TestMain(m *testing.M) {
	_ = os.Unsetenv("MUSTER_SERVERS")
	_ = flag.Set("test.parallel", "5") // more than two cores' worth, since they mostly wait
	os.Exit(Main(m))
}
