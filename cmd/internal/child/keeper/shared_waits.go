package keeper

import "time"

// broadcastDelay is how long the keeper waits for a signal to all processes before it sends one
// of its own: see broadcastWindow.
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
