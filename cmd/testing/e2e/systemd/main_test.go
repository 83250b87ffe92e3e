package systemd

import (
	"flag"
	"fmt"
	"os"
	"testing"
)

var (
	image   = flag.String("image", "", "directory that .ci/systemd-image has built")
	files   = flag.String("files", "", "tar file with the archive and the .deb of a release, and their SHA256SUMS")
	journal = flag.String("journal", "", "file that receives the guest's console and journal")
)

// shared is the guest of all tests. The first one boots it.
var shared *guest

func TestMain(m *testing.M) {
	flag.Parse()
	// A skip would be wrong here: CI takes it for a failed installation of systemd.
	if *image+*files+*journal == "" {
		fmt.Println(`only "make test-systemd" runs these tests`)
		return
	}
	m.Run()
	if shared == nil {
		fmt.Println("no test has booted the guest")
		os.Exit(1)
	}
	shared.powerOff()
}
