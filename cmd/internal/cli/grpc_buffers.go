package cli

import (
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/mem"
)

// gRPC clears a whole pooled buffer before each use, and its default pool has no size between 32
// KiB and 1 MiB. The messages of scp and of uploads are in that range, so init adds sizes. The pool
// is global, so it is set here and not in a package that other programs import.
func init() {
	const overhead = 1 << 10 // room for the rest of a message whose data is a power of two
	experimental.SetDefaultBufferPool(mem.NewTieredBufferPool(
		256, 4<<10, 16<<10, 32<<10,
		64<<10+overhead, 128<<10+overhead, 256<<10+overhead, 512<<10+overhead, 1<<20,
	))
}
