package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// FindJob returns the job that a name or a number means to the caller.
func (s *State) FindJob(r Rights, q *musterv1.FindJobRequest) (*musterv1.FindJobResponse, *musterv1.Refusal) {
	found := s.findByName(r, q.GetName(), q.GetGeneration())
	if found != nil {
		return found, nil
	}
	switch names := s.namesWithNumber(r, q.GetName(), q.GetGeneration()); {
	case len(names) > 1:
		return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "name", "several jobs have the number %s: %s; use the whole name",
			q.Name, printNames(names)).GetRefusal()
	case len(names) == 1:
		if found = s.findByName(r, names[0], q.Generation); found.GetPart() != nil {
			found = nil // a task has taken the name of a forgotten job
		}
	}
	if found == nil {
		return nil, refuseField(musterv1.Reason_REASON_NOT_FOUND, "name", "there is no job %s", q.GetName()).GetRefusal()
	}
	return found, nil
}

// findByName returns nil if the caller sees nothing of that name. A world that has outlasted its
// job stands for itself.
func (s *State) findByName(r Rights, name string, generation uint64) *musterv1.FindJobResponse {
	if j := s.visibleJob(r, name, generation); j != nil {
		return &musterv1.FindJobResponse{Job: s.summarizeJob(j)}
	}
	if p, ok := s.visiblePart(r, name); ok && (generation == 0 || generation == p.role.job.rec.Generation) {
		if part := s.viewPart(p); p.exists() || part.Generation != 0 {
			return &musterv1.FindJobResponse{Job: s.summarizeJob(p.role.job), Part: part}
		}
	}
	rec := s.latestRecord(name)
	if rec != nil && generation != 0 && generation != rec.Generation {
		rec = nil
		if i := s.endedIndex(generation); i >= 0 && s.ended[i].World == name {
			rec = s.ended[i]
		}
	}
	if rec != nil && s.sees(r, rec) {
		return &musterv1.FindJobResponse{Job: s.summarizeWorld(rec)}
	}
	if p := s.findPast(r, name, generation); p != nil {
		return &musterv1.FindJobResponse{Job: p.summary()}
	}
	return nil
}

func (s *State) viewPart(p jobPart) *musterv1.FindJobResponse_Part {
	c, rec := s.conditionOfPart(p), s.latestRecord(p.name())
	v := &musterv1.FindJobResponse_Part{World: p.name(), Status: c.Status}
	if rec.GetReplica().GetGeneration() == p.role.job.rec.Generation && !(p.role.job.isArray() && p.awaitsTurn()) {
		v.Generation = rec.Generation
	}
	switch {
	case p.hasWorld():
		v.Status = musterv1.Status_STATUS_LIVE
	case c == rec.GetCondition():
		v.ExitCode = ExitCodeOf(c.Status, rec.FirstCause)
	case isFinal(c.Status):
		v.ExitCode = cmp.Or(uint32(p.role.outcomeAt(p.position).code), ExitCodeOf(c.Status, nil))
	}
	return v
}

// namesWithNumber returns the visible names that end with "-" and a number, in order. A name may
// also have the generation of its job in another place. only is a generation, or 0 for any.
func (s *State) namesWithNumber(r Rights, digits string, only uint64) (names []string) {
	number, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		return nil
	}
	has := func(name string, generation uint64) bool {
		return (only == 0 || only == generation) && (suffixOf(name) == digits || generation == number && strings.Contains(name, digits))
	}
	addWorld := func(rec *musterv1.WorldRecord) {
		if rec.Replica == nil && has(rec.World, rec.Generation) && s.sees(r, rec) {
			names = append(names, rec.World)
		}
	}
	addPast := func(p *pastJob) {
		if s.seesPast(r, p) && has(p.name, p.generation) {
			names = append(names, p.name)
		}
	}
	for _, w := range unsorted(nil, s.worlds) {
		addWorld(w.rec)
	}
	for _, rec := range s.ended {
		addWorld(rec)
	}
	for _, j := range s.jobs.byName.Values() {
		if has(j.name(), j.rec.Generation) && r.seesJob(j.rec.Team, j.rec.Generation) {
			names = append(names, j.name())
		}
	}
	addPast(s.history.byGeneration[number])
	visited := 0
	for p := range s.history.withSuffix(digits) {
		if visited++; visited > maxPastVisits {
			break
		}
		addPast(p)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// explainPast explains a job of which only the history is left; nil if there is none.
func (s *State) explainPast(rights Rights, q *musterv1.ExplainRequest) *musterv1.ExplainResponse {
	p := s.findPast(rights, q.GetWorld(), 0)
	if p == nil || q.GetOneRank() || s.visibleJob(rights, p.name, 0) != nil {
		return nil
	}
	v := p.summary()
	r := &musterv1.ExplainResponse{ClockNs: s.core.ClockNs, Number: s.core.Number, World: &musterv1.WorldView{
		World: p.name, Generation: p.generation, Team: p.team, Owner: p.owner, Labels: v.Labels,
		Condition: p.condition(), TimeUsedNs: v.RanNs,
	}}
	note(r, "only its record in the history is left; `muster jobs --since` lists it")
	return r
}
