package need

import (
	"muster/cmd/internal/bench/scratch"
)

// FreeAddresses lets tests outside cmd, which cannot import scratch, reserve ports as others do.
var FreeAddresses = scratch.FreeAddresses
