package fsm_test

import (
	"fmt"
	"time"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// next prints what a list of worlds shows about the past and the future of one.
func (s *script) next(name string) string {
	v, _ := s.State.View(&musterv1.ViewRequest{Worlds: []string{name}, IncludeEnded: true})
	w := v.Worlds[0]
	return fmt.Sprintf("%s, lost %v, stopped by %q; at %v: %q", fsm.StatusName(w.Condition.Status), time.Duration(w.LostNs), w.StoppedBy,
		time.Duration(w.Next.GetAtNs()), w.Next.GetWhat())
}

func (s *script) ranks(name string) (text string) {
	r := s.State.Roll(fsm.AllRights(), &musterv1.RanksRequest{World: name, Machines: true}).Answer()
	for _, g := range r.Groups {
		text += fmt.Sprintf("%s: %s, %v, failed actors: %t\n", id.FormatRuns(g.Ranks), fsm.HealthName(g.Health), g.State, g.FailedActors)
	}
	for _, m := range r.Machines {
		text += fmt.Sprintf("%s on %s\n", id.FormatRuns(m.Ranks), m.Name)
	}
	return text
}

// fields prints what programs read of the events about ranks.
func (s *script) fields(words []string) (text string) {
	for _, e := range s.State.Events(generationOf(words), 0) {
		if len(e.Ranks) > 0 {
			text += fmt.Sprintf("%v %s@%d on %q: %s, code %d%s\n", e.Kind, id.FormatRuns(e.Ranks), e.Incarnation, e.Machine, fsm.HealthName(e.Health),
				e.Exit.GetCode(), e.Exit.GetLastLines())
		}
	}
	return text
}
