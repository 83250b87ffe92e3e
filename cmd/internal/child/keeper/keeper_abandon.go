package keeper

import "time"

// abandonLater lets a keeper go on without a program that outlives SIGKILL, as one on a dead mount
// can. endRest still waits for it, and then names it. The caller holds k.mu.
//
// That is for a stop by the host, whose agent must be able to leave, and for guests. After a
// stop by the cluster the keeper waits, so that no other rank gets devices that the program
// still has.
func (k *process) abandonLater(byHost bool) {
	k.mayAbandon = k.mayAbandon || byHost || k.spec.Guest
	if !k.mayAbandon {
		return
	}
	time.AfterFunc(time.Until(k.until), func() {
		time.Sleep(time.Second) // for a program that does end
		select {
		case k.abandoned <- struct{}{}:
		default: // the program has ended
		}
	})
}
