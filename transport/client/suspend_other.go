//go:build !linux && !darwin

package client

import "time"

// machineSuspended returns 0: on other systems, leases rely on Go's monotonic clock alone.
func machineSuspended() time.Duration { return 0 }
