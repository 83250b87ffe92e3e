package workload

import (
	"context"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A cluster may start with the previous version of the rules, and move to the newest one during a
// run. A gate of the newest version can affect the workload in two ways:
//
//   - If it adds a feature, users ask for that feature only once mayBePrevious is false.
//   - If it fixes a bug, a check tolerates the effect of that bug at the times for which
//     mayBePrevious is true, since released rules keep their bugs.
//
// Delete these conditions when the next version is opened. Every run then starts with the gate.

// rulesHistory is what the users know of the cluster's version, which never goes back. The zero
// value knows nothing. Safe for concurrent use.
type rulesHistory struct {
	mu sync.Mutex
	// newestSince is when the cluster was first known to follow the newest version.
	newestSince time.Time
}

// watchRules reads the version until it is the newest one, or ctx ends.
func (o *owners) watchRules(ctx context.Context) {
	for goesOn := true; goesOn && o.rules.mayBePrevious(time.Now()); goesOn = waited(ctx, 500*time.Millisecond) {
		call, cancel := context.WithTimeout(ctx, ownerPatience)
		status, _ := o.users[0].admin.Cluster().Status(call, &musterv1.StatusRequest{}) // a failure tells nothing new
		cancel()
		o.rules.learn(status.GetState().GetMachineVersion(), time.Now())
	}
}

func (r *rulesHistory) learn(version uint32, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if version == fsm.MachineVersion && r.newestSince.IsZero() {
		r.newestSince = at
	}
}

// mayBePrevious reports whether the cluster may have followed the previous version at some time.
func (r *rulesHistory) mayBePrevious(at time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.newestSince.IsZero() || at.Before(r.newestSince)
}
