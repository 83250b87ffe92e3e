package keeper

import "time"

// broadcastDelay is how long the keeper waits before it signals the program. An outsider such as
// systemd may be signalling all processes, and the program must not get the signal twice.
const broadcastDelay = 100 * time.Millisecond

// slowStart is the time after which a keeper reports the path for which its start waits, and takes
// orders meanwhile.
const slowStart = time.Second

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
