package client

import "golang.org/x/sys/unix"

// clockAwake is Go's monotonic clock. Only clockElapsed advances during a suspend.
const clockAwake, clockElapsed = unix.CLOCK_MONOTONIC, unix.CLOCK_BOOTTIME
