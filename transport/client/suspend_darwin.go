package client

import "golang.org/x/sys/unix"

// clockAwake is Go's monotonic clock. Only clockElapsed advances during a suspend.
const clockAwake, clockElapsed = unix.CLOCK_UPTIME_RAW, unix.CLOCK_MONOTONIC_RAW
