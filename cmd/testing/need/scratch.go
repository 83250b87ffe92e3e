package need

import "muster/cmd/internal/bench/scratch"

// Tests outside cmd cannot import scratch, and must still reserve their ports as all others do.
var (
	FreeAddresses = scratch.FreeAddresses
	MemoryDir     = scratch.MemoryDir
)
