package fsm_test

import (
	"fmt"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// drawsAllowance reports whether a command on limits is about an allowance instead.
func (g *generator) drawsAllowance() bool { return g.State.MachineVersion() >= 7 && g.drawsNewRule(2) }

// allowanceCommand grants or removes an allowance. Each of poolTeams has an identity of its name.
func (g *generator) allowanceCommand() *musterv1.Command {
	team := poolTeams[g.rng.IntN(len(poolTeams))]
	if g.rng.IntN(6) == 0 {
		return commandOf(nil, &musterv1.SetTeamRequest{Meta: g.meta(), Team: team, Disallow: team})
	}
	allow := &musterv1.SetTeamRequest_Allow{User: team, Priority: g.rng.Int32N(3), ForNs: g.seconds(0, 150)}
	if g.rng.IntN(2) == 0 {
		allow.MaxGpus = new(g.rng.Uint32N(8))
	}
	return commandOf(nil, &musterv1.SetTeamRequest{Meta: g.meta(), Team: team, Allow: allow})
}

// termsOfOwner returns the GPU limit and the highest priority of a world's owner. gpus may be nil.
func termsOfOwner(s *fsm.State, w *musterv1.WorldRecord) (gpus *uint32, priority int32) {
	for _, t := range s.TeamRecords() {
		if t.Team != w.Team {
			continue
		}
		gpus = t.Limits.MaxGpusPerUser
		for _, a := range t.Limits.Allowances {
			if a.User == w.Owner {
				priority = a.Priority
			}
			if a.User == w.Owner && a.MaxGpus != nil {
				gpus = a.MaxGpus
			}
		}
	}
	return gpus, priority
}

// checkAllowances checks that no allowance outlasts its date, and that no world waits with a
// priority from an allowance that has ended.
func (l *ledger) checkAllowances(s *fsm.State, e *musterv1.Entry) error {
	for _, t := range s.TeamRecords() {
		for _, a := range t.Limits.Allowances {
			if a.UntilUnixMs <= s.WallMs() && e.Commands[0].GetTermStart() == nil {
				return fmt.Errorf("team %s still has the allowance %v at %d", t.Team, a, s.WallMs())
			}
		}
	}
	for _, w := range l.worlds {
		rec := w.Record
		_, allowed := termsOfOwner(s, rec)
		if rec.PriorityByAllowance && len(w.Vacant) > 0 && rec.Spec.Priority > allowed {
			return fmt.Errorf("world %s waits with priority %d, and its owner may choose %d", rec.World, rec.Spec.Priority, allowed)
		}
	}
	return nil
}

// checkOwner checks that the owner of a world that has gained GPUs is within their limit.
func (l *ledger) checkOwner(s *fsm.State, w *musterv1.WorldRecord, gained fsm.Room) error {
	limit, _ := termsOfOwner(s, w)
	if limit == nil || gained.GPUs == 0 || fsm.OnlyReserved(w.Spec) {
		return nil
	}
	var held int64
	for _, other := range l.worlds {
		if rec := other.Record; rec.Team == w.Team && rec.Owner == w.Owner && !fsm.OnlyReserved(rec.Spec) {
			held += other.Held.GPUs
		}
	}
	if held > int64(*limit) {
		return fmt.Errorf("with world %s its owner holds %d GPUs, and may hold %d", w.World, held, *limit)
	}
	return nil
}
