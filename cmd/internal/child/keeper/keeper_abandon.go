package keeper

import "time"

// abandonLater ends the wait for the program one second after k.until, the deadline of its stop. A
// program on a dead mount can outlive SIGKILL. endRest then waits a bounded time, and reports the
// surviving processes. The caller holds k.mu.
//
// This applies only to guests, and to a stop by the host, whose agent must be able to leave. After
// a stop by the cluster the keeper waits on, so that no other rank gets the program's devices.
func (k *process) abandonLater(byHost bool) {
	k.mayAbandon = k.mayAbandon || byHost || k.spec.Guest
	if !k.mayAbandon {
		return
	}
	time.AfterFunc(time.Until(k.until), func() {
		time.Sleep(time.Second) // gives SIGKILL time to work
		select {
		case k.abandoned <- struct{}{}:
		default: // the program has ended
		}
	})
}
