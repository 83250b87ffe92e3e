package main

import (
	"muster/system/scheduler"
)

// While jobs wait, each idle GPU has the first of these causes that applies. A waiting job accounts
// for no more GPUs than it needs.

// idleCause is why a GPU runs nothing.
type idleCause int

const (
	idleInPause     idleCause = iota // a stopped job still has it, or a job awaits its victims
	idleReserved                     // a job would fit, but the room is reserved for an earlier one
	idleByLimit                      // a job would fit, but its team is at a limit
	idleInFragments                  // enough are free for a job, but on too many hosts
	idleTooFew                       // a job needs more than are free
	idleUnwanted                     // all waiting jobs together need fewer
	idleCauses
)

var idleNames = [idleCauses]string{
	"the pause of a preemption", "a reservation", "a team's limit", "fragments", "jobs larger than all that is free", "no job that wants them",
}

// idleShares are GPUs, or GPU hours, by cause.
type idleShares [idleCauses]float64

// demand is the GPUs that the waiting jobs of a plan need, by what keeps them waiting.
type demand struct {
	free  int // GPUs that no job has
	wants idleShares
}

// demandOf reads the queue of a plan.
func (r *replay) demandOf(result *scheduler.Result) demand {
	d := demand{free: int(r.pool.Copy.Free().GPUs)}
	for _, waiting := range result.Queue {
		gpus := r.jobs[waiting.Record().GetWorld()].gpus
		cause := idleInFragments
		switch obstacle := waiting.Obstacle(); {
		case obstacle == scheduler.Victims:
			cause = idleInPause
		case gpus > d.free:
			cause = idleTooFew
		case obstacle == scheduler.Reservation:
			cause = idleReserved
		case obstacle == scheduler.TeamLimit:
			cause = idleByLimit
		}
		d.wants[cause] += float64(gpus)
	}
	return d
}

// divide returns the causes of some idle GPUs.
func (d demand) divide(idle int) (shares idleShares) {
	left := float64(min(d.free, idle))
	shares[idleInPause] = float64(idle) - left
	for cause := range idleUnwanted {
		taken := min(left, d.wants[cause])
		shares[cause] += taken
		left -= taken
	}
	shares[idleUnwanted] = left
	return shares
}
