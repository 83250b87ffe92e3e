// Command keeper is a keeper without the rest of muster. It takes a third of the memory, for each
// rank. `make build` puts it into the muster binary.
package main

import (
	"fmt"
	"os"

	"muster/cmd/internal/child/keeper"
)

func main() {
	if err := keeper.Main(); err != nil {
		fmt.Fprintln(os.Stderr, "muster:", err)
		os.Exit(1)
	}
}
