package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// explainPart explains a task or replica of which no world is known; nil if there is none.
func (s *State) explainPart(rights Rights, q *musterv1.ExplainRequest) *musterv1.ExplainResponse {
	p, ok := s.visiblePart(rights, q.GetWorld())
	if !ok || !p.exists() || q.GetOneRank() {
		return nil
	}
	j := p.role.job.rec
	view := &musterv1.WorldView{World: p.name(), Team: j.Team, Owner: j.Owner, Condition: s.conditionOfPart(p)}
	r := &musterv1.ExplainResponse{ClockNs: s.core.ClockNs, Number: s.core.Number, World: view}
	note(r, "it is a %s of job %s, and has no world now; see `muster job get %[2]s`", p.kind(), j.Spec.Job)
	return r
}

// explainNextRun notes that a job will create another world with the name of an ended one.
func (s *State) explainNextRun(r *musterv1.ExplainResponse, rights Rights) {
	if p, ok := s.visiblePart(rights, r.World.World); ok && p.awaitsTurn() {
		note(r, "this is an earlier run: the %s of job %s with this name waits for its turn", p.kind(), p.role.job.name())
	}
}
