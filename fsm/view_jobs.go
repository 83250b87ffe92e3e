package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// A page has at most maxViewedJobs jobs, whose views have at most about 8 KiB each.
	maxViewedJobs = 250
	// A page of tasks has at most maxViewedTasks, and visits at most maxVisitedTasks.
	maxViewedTasks, maxVisitedTasks = 10_000, 50_000
)

// Jobs returns one page of the jobs that the caller may see. The token of a page is the name of its
// first job.
func (s *State) Jobs(r Rights, q *musterv1.JobsRequest) *musterv1.JobsResponse {
	page := &musterv1.JobsResponse{Number: s.core.Number}
	if q.GetJob() != "" {
		if j := s.visibleJob(r, q.Job, q.Generation); j != nil {
			page.Jobs = append(page.Jobs, s.viewJobInFull(r, j))
		}
		return page
	}
	cost := 0
	s.jobs.byName.Ascend(q.GetPageToken(), func(name string, j *job) bool {
		if !r.seesJob(j.rec.Team, j.rec.Generation) || j.hasEnded() && !q.GetIncludeEnded() {
			return true
		}
		if len(page.Jobs) == maxViewedJobs || cost >= pageCost {
			page.NextPageToken = name
			return false
		}
		for _, role := range j.roles {
			cost += worldCost + role.worlds.Len()
		}
		page.Jobs = append(page.Jobs, s.recountedView(j))
		return true
	})
	return page
}

func (s *State) viewJobInFull(rights Rights, j *job) *musterv1.JobView {
	v := s.recountedView(j)
	v.Spec = proto.CloneOf(j.rec.Spec)
	if v.Spec.Environment != nil {
		v.Spec.Environment = &musterv1.Environment{}
	}
	ended := s.endedReplicas(j)
	for i, r := range j.roles {
		role := v.Spec.Roles[i]
		if role.World = withoutSecrets(role.World); role.World.Notify != "" && !rights.mayChange(j.asWorld()) {
			role.World.Notify = HiddenURL
		}
		latest := ended[r]
		if latest == nil {
			latest = map[uint32]*musterv1.WorldRecord{}
		}
		r.worlds.Scan(func(position uint32, w *world) bool {
			latest[position] = w.rec
			return true
		})
		for _, w := range sorted(latest) {
			v.Roles[i].Worlds = append(v.Roles[i].Worlds,
				&musterv1.ReplicaView{Replica: w.Replica.Number, World: w.World, Generation: w.Generation, Status: w.Condition.Status})
		}
	}
	return v
}

// Tasks returns one page of the tasks of an array. It can be empty although more pages follow.
func (s *State) Tasks(rights Rights, q *musterv1.TasksRequest) (*musterv1.TasksResponse, *musterv1.Refusal) {
	j := s.visibleJob(rights, q.GetJob(), q.GetGeneration())
	switch {
	case j == nil:
		return nil, refuseNoJob(q.GetJob()).GetRefusal()
	case !j.isArray():
		return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "job", "job %s is no array, so it has no tasks", q.Job).GetRefusal()
	}
	r, page := j.roles[0], &musterv1.TasksResponse{}
	from, _ := positionOfTask(j.rec.Spec.Array, q.FromIndex)
	first := uint32(0) // position at which the range begins
	for _, indexes := range j.rec.Spec.Array.Ranges {
		end := first + uint32(sizeOf(indexes))
		for position := max(first, from); position < end; position++ {
			index := indexes.First + (position-first)*stepOf(indexes)
			if len(page.Tasks) == maxViewedTasks || position-from == maxVisitedTasks {
				page.NextIndex = proto.Uint32(index)
				return page, nil
			}
			status, code := r.statusAt(position)
			if !q.OnlyFailed || isFinal(status) && status != musterv1.Status_STATUS_COMPLETED {
				page.Tasks = append(page.Tasks, &musterv1.TasksResponse_Task{Index: index, Status: status, Code: code})
			}
		}
		first = end
	}
	return page, nil
}

// statusAt returns the status of a task, and its exit code if it has one.
func (r *role) statusAt(position uint32) (_ musterv1.Status, code *uint32) {
	switch o := r.outcomeAt(position); o.kind {
	case outcomeCompleted:
		return musterv1.Status_STATUS_COMPLETED, proto.Uint32(0)
	case outcomeExited:
		return musterv1.Status_STATUS_FAILED, proto.Uint32(uint32(o.code))
	case outcomeFailed:
		return musterv1.Status_STATUS_FAILED, nil
	case outcomeStopped:
		return musterv1.Status_STATUS_STOPPED, nil
	}
	switch _, lives := r.worlds.Get(position); {
	case lives:
		return musterv1.Status_STATUS_LIVE, nil
	case r.job.isEnding():
		return musterv1.Status_STATUS_STOPPED, nil
	}
	return musterv1.Status_STATUS_PENDING, nil
}

// RoleAddress returns where rank 0 of a replica listens, or why it never will.
func (s *State) RoleAddress(rights Rights, q *musterv1.RoleAddressRequest) (*musterv1.RoleAddressResponse, *musterv1.Refusal) {
	j := s.visibleJob(rights, q.GetJob(), 0)
	if j == nil {
		return nil, refuseNoJob(q.GetJob()).GetRefusal()
	}
	r := j.role(q.Role)
	if r == nil {
		return nil, refuseNoRole(j, "role", q.Role).GetRefusal()
	}
	position, ok := r.positionOf(q.Replica)
	runsAgain := j.isRestarting() && !r.isComplete()
	switch {
	case !ok || position >= r.size:
		return nil, refuseField(musterv1.Reason_REASON_NOT_FOUND, "replica", "role %s of job %s has no replica %d: it has %d",
			q.Role, q.Job, q.Replica, r.size).GetRefusal()
	case j.isEnding() || r.outcomeAt(position).kind != noOutcome && !runsAgain:
		return nil, refuse(musterv1.Reason_REASON_WORLD_ENDED, "replica %d of role %s of job %s has no address: it has ended, or never starts",
			q.Replica, q.Role, q.Job).GetRefusal()
	}
	w, lives := r.worlds.Get(position)
	if !lives || w.rec.Stop != 0 || w.rec.MasterAddress == "" || w.rec.MasterPort == 0 || s.masterMoved(w) {
		return &musterv1.RoleAddressResponse{}, nil
	}
	return &musterv1.RoleAddressResponse{Address: addressAsText(w.rec.MasterAddress), Port: w.rec.MasterPort}, nil
}

// JobsByStatus counts the living and the ended jobs.
func (s *State) JobsByStatus() map[musterv1.Status]int {
	counts := map[musterv1.Status]int{}
	s.jobs.byName.Scan(func(_ string, j *job) bool {
		counts[j.rec.Condition.Status]++
		return true
	})
	return counts
}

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

// recountedView returns the view of j without the restarts that have left their window.
func (s *State) recountedView(j *job) *musterv1.JobView {
	v := j.view()
	v.AvoidedHosts = s.avoidedHosts(j)
	for i, r := range j.roles {
		if len(r.progress().Past.GetCounted()) > 0 && !j.hasEnded() {
			v.Roles[i].Restarts = s.restartsUsed(r.asWorld(cmp.Or(r.jobPolicy(), r.spec().World.Restart), nil))
		}
	}
	return v
}
