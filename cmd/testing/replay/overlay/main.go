// Overlay writes the overlay of package replay to a directory, and prints the flag of the go
// command that applies it. If the installed Go does not allow that, it says why, and the overlay
// is empty.
package main

import (
	"fmt"
	"log"
	"os"

	"muster/cmd/testing/plant"
	"muster/cmd/testing/replay"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: overlay DIRECTORY")
	}
	sources, err := replay.Sources()
	if err != nil {
		log.Print("cannot make seeds repeat: ", err)
	}
	flag, err := plant.WriteOverlay(os.Args[1], sources)
	if err != nil {
		log.Fatal("cannot write the overlay: ", err)
	}
	fmt.Println(flag)
}
