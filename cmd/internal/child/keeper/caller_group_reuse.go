package keeper

import (
	"errors"
	"sync/atomic"
)

// In cgroup 1, creating and removing a group takes half as long as running `true`. So the keeper of
// a small program does not remove the group, and the agent reuses it for the next run. The group of
// a large program is not reused, since its page cache and files in memory would come along. cgroup
// 2 can neither rename a group nor reset its counters.

// The states of the group of a Program.
const (
	groupOpen     int32 = iota // only the program has used it
	groupHasGuest              // a guest may be in it, so no other run gets it
	groupReturned              // Wait has returned it for another run
)

// returnGroup returns the group that the keeper has left, if another run may use it. Otherwise it
// removes the group. The group of an adopted keeper is never reused, since an earlier agent may
// have started a guest in it.
func (p *Program) returnGroup(left *Group) *Group {
	if left == nil {
		return nil
	}
	isAdopted := p.starter == nil
	if !isAdopted && p.groupState.CompareAndSwap(groupOpen, groupReturned) {
		return left
	}
	left.Remove()
	return nil
}

// admitGuest excludes the group from reuse. It fails if another run may have the group already.
func (p *Program) admitGuest() error {
	p.groupState.CompareAndSwap(groupOpen, groupHasGuest)
	if p.groupState.Load() == groupReturned {
		return errors.New("it has ended")
	}
	return nil
}

// lastGroupSerial is the highest Group.Serial of this process.
var lastGroupSerial atomic.Uint64

// numberGroup returns the Serial by which a keeper recognizes a run's group after a rename. It
// assigns a Serial to a new group, and returns 0 for a group that cannot be reused.
func numberGroup(spec Spec) uint64 {
	g := spec.reusableGroup()
	if g == nil {
		return 0
	}
	if g.Serial == 0 {
		g.Serial = lastGroupSerial.Add(1)
	}
	return g.Serial
}
