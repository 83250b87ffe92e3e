package fsm

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// CheckDeferrals checks what must be true of holds, begin times and the limits of arrays after each
// entry.
func (s *State) CheckDeferrals() error {
	worlds, begins := 0, 0
	for name, w := range s.worldsFrom("") {
		if MayAskForHosts(w.rec) {
			continue
		}
		worlds++
		if w.rec.Deferral.BeginUnixMs != 0 {
			begins++
		}
		_, hasStartTimeout := s.startDeadline(w.rec)
		_, isSeen := s.PoolWorld(w.rec.Generation)
		isAtRest := w.rec.Condition.Status == musterv1.Status_STATUS_PENDING || w.rec.PausedUntilNs != 0
		if w.rec.Growth != nil || (w.isDeferredAndWaits() && (hasStartTimeout || isSeen || !isAtRest)) {
			return fmt.Errorf("world %s is deferred, but takes part in scheduling: %v", name, w.rec)
		}
	}
	for _, j := range s.jobs.byName.Values() {
		if j.rec.Deferral.GetBeginUnixMs() != 0 {
			begins++
		}
		if err := j.checkDeferrals(); err != nil {
			return err
		}
	}
	if x := &s.pool.deferrals; x.worlds.Len() != worlds || x.begins.Len() != begins {
		return fmt.Errorf("the index has %d deferred worlds and %d begin times, and not %d and %d", x.worlds.Len(), x.begins.Len(), worlds, begins)
	}
	return nil
}

func (j *job) checkDeferrals() error {
	if !j.isArray() {
		for _, w := range j.worlds() {
			if !proto.Equal(w.rec.Deferral, j.rec.Deferral) {
				return fmt.Errorf("replica %s has {%v}, and its job {%v}", w.rec.World, w.rec.Deferral, j.rec.Deferral)
			}
		}
		return nil
	}
	r := j.roles[0]
	asksBeyondLimit := r.askingTasks() > 0 && r.activeTasks() > r.maxActiveTasks()
	waitsInVain := r.limited.Len() > 0 && r.activeTasks() < r.maxActiveTasks()
	if j.follows(arrayLimitsDeferTasks) && (asksBeyondLimit || waitsInVain) {
		return fmt.Errorf("array %s has %d active tasks of %d, %d that ask, and %d at its limit",
			j.name(), r.activeTasks(), r.maxActiveTasks(), r.askingTasks(), r.limited.Len())
	}
	return nil
}
