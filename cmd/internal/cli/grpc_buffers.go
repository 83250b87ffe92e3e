package cli

import (
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/mem"
)

// gRPC clears the whole of a pooled buffer before each use, and its own pool has no size between
// 32 KiB and 1 MiB. The messages of scp and of uploads lie there, so this pool has more sizes. It
// is global, and therefore set here and not in a package that other programs import.
func init() {
	const fields = 1 << 10 // room for the rest of a message whose data is a power of two
	experimental.SetDefaultBufferPool(mem.NewTieredBufferPool(
		256, 4<<10, 16<<10, 32<<10,
		64<<10+fields, 128<<10+fields, 256<<10+fields, 512<<10+fields, 1<<20,
	))
}
