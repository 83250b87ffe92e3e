//go:build linux || darwin

package client

import (
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// exceededLimits returns the hard limits of this process that are below those wanted; nil if none.
func exceededLimits(want *musterv1.Ulimits) *musterv1.Ulimits {
	below := func(resource int, soft uint64) *uint64 {
		var limit unix.Rlimit
		if soft == 0 || unix.Getrlimit(resource, &limit) != nil || soft <= limit.Max {
			return nil
		}
		return &limit.Max
	}
	// Omits Umask: a umask has no hard limit.
	hard := &musterv1.Ulimits{
		StackBytes: below(unix.RLIMIT_STACK, want.GetStackBytes()), OpenFiles: below(unix.RLIMIT_NOFILE, want.GetOpenFiles()),
		CoreBytes: below(unix.RLIMIT_CORE, want.GetCoreBytes()), LockedBytes: below(unix.RLIMIT_MEMLOCK, want.GetLockedBytes()),
	}
	if proto.Size(hard) == 0 {
		return nil
	}
	return hard
}
