// Command muster is the coordinator's single binary: server, host agent and command line client.
// Its commands are in cmd/internal/cli.
package main

import (
	"os"

	"muster/cmd/internal/cli"
)

// version overrides the number of the source tree: -ldflags "-X main.version=…".
var version string

func main() {
	os.Exit(cli.Main(version))
}
