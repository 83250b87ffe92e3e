package process

import (
	"flag"
	"os"
	"testing"
)

// Most tests here wait for leases and programs in real time, so they run in parallel. Those that
// load the machine or measure time do not.
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == actVerb {
		os.Exit(actAsRank(os.Args[2], os.Args[3]))
	}
	_ = os.Unsetenv("MUSTER_SERVERS")
	_ = flag.Set("test.parallel", "5") // more than two cores' worth, since they mostly wait
	os.Exit(Main(m))
}
