package fsm

import (
	"cmp"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// With Exec.mpirun only rank 0 runs the program. The first rank of each other place starts the
// daemons that rank 0 launches there, and no held rank ends by itself.

const (
	featureMpirun = "mpirun" // it knows Exec.Mpirun and ExecSpawn.Launch
	featureJAX    = "jax"    // it knows Exec.Jax
)

// checkKeptStartup refuses an update that adds mpirun or jax, for which the hosts were not chosen,
// or that contradicts them. An update that lacks them keeps them.
func checkKeptStartup(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	have := w.rec.Spec.GetExec()
	if exec.Mpirun && !have.Mpirun || exec.Jax && !have.Jax {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec",
			"world %s cannot get --mpirun or --jax by an update: create another world for that", w.rec.World)
	}
	return checkMpirun(&musterv1.WorldSpec{Exec: &musterv1.Exec{Mpirun: have.Mpirun, ReadyJoin: exec.ReadyJoin}})
}

// describeMpirun completes the order of a rank.
func describeMpirun(w *world, order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	switch {
	case !order.Exec.GetMpirun():
	case order.Proc.Rank > 0:
		order.Hang = nil // it may never report progress
	default:
		for place := range order.Places {
			from, to := RanksOf(w.rec, place)
			order.MpirunSlots = append(order.MpirunSlots, to-from)
		}
	}
	return order
}

// finishMpirun stops the held ranks of w once its program has completed.
func (s *State) finishMpirun(w *world) {
	if !w.rec.Spec.GetExec().GetMpirun() || w.rec.Stop != 0 || w.completed == 0 || w.isComplete() {
		return
	}
	if _, rec := s.lookup(id.Worker(w.rec.World, 0)); rec != nil && rec.health == musterv1.Health_HEALTH_COMPLETED {
		const reason = "the program of rank 0 completed"
		s.beginStop(endAll([]*world{w}, &musterv1.Condition{Status: musterv1.Status_STATUS_COMPLETED, Reason: reason}), false, 0, reason)
	}
}

// runsMpirun reports whether the caller is rank 0 of a world with mpirun.
func (s *State) runsMpirun(r Rights) bool {
	return r.is(musterv1.Caller_KIND_PASS) && r.caller.Rank == 0 && s.worlds[r.World].rec.Spec.GetExec().GetMpirun()
}

// permitLaunch allows a launch only to the program itself. An operator could use it to get around
// --no-exec and the history. An open cluster cannot distinguish its callers.
func (s *State) permitLaunch(r Rights, world string) *musterv1.Refusal {
	if r.is(musterv1.Caller_KIND_UNSPECIFIED) || s.runsMpirun(r) && r.World == world {
		return nil
	}
	return cmp.Or(s.permitRead(r, world),
		notAllowed("cannot launch a daemon in world %s: only its rank 0 may, and only with --mpirun; use 'muster exec'", world))
}

// CheckLaunch is CheckExec for an exec with ExecStart.launch, and returns the generation.
func (s *State) CheckLaunch(q *musterv1.ExecStart) (generation uint64, refusal *musterv1.Refusal) {
	w := s.worlds[q.GetWorld()]
	if w == nil {
		return 0, s.checkExec(nil, &musterv1.ExecRecord{World: q.GetWorld()}).GetRefusal()
	}
	place := placeOf(w.rec, q.GetRank())
	if first, end := RanksOf(w.rec, place); !w.rec.Spec.GetExec().GetMpirun() || place == 0 || first != q.GetRank() || first == end {
		return 0, refuseField(musterv1.Reason_REASON_NOT_FOUND, "rank",
			"rank %d of world %s holds no place for mpirun", q.GetRank(), q.GetWorld()).GetRefusal()
	}
	return w.rec.Generation, nil
}

// LaunchTarget is ExecTarget for a launch, which also reaches hosts that refuse exec.
func (s *State) LaunchTarget(generation uint64, rank uint32) ExecTarget {
	return s.targetWith(featureMpirun, generation, rank)
}
