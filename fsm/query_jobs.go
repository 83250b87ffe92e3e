package fsm

import (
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

// view returns a job without its spec and its worlds.
func (j *job) view() *musterv1.JobView {
	v := &musterv1.JobView{
		Job: j.name(), Generation: j.rec.Generation, Condition: j.rec.Condition, Team: j.rec.Team, Owner: j.rec.Owner,
		Restarts: j.rec.Restarts, FirstCause: j.rec.FirstCause, FailedWorld: j.rec.FailedWorld, IsArray: j.isArray(),
		LogFileNote: j.rec.LogFileNote, Private: j.isPrivate(),
	}
	for _, r := range j.roles {
		rv := &musterv1.RoleView{
			Name: r.spec().Name, Replicas: r.size, Completed: r.tally.completed, Failed: r.tally.failed, Stopped: r.tally.stopped,
			Restarts: r.progress().Past.GetRestarts(),
		}
		r.worlds.Scan(func(position uint32, w *world) bool {
			if position < r.size && !r.queued.Contains(position) && !w.rec.AwaitsRoles {
				rv.Running++
			}
			return true
		})
		if rest := r.size - r.tally.all() - rv.Running; j.isEnding() {
			rv.Stopped += rest
		} else {
			rv.Waiting = rest
		}
		v.Roles = append(v.Roles, rv)
	}
	return v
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

// endedReplicas returns the latest ended world of each replica of a job, by role and position.
func (s *State) endedReplicas(j *job) map[*role]map[uint32]*musterv1.WorldRecord {
	if j.isArray() {
		return nil
	}
	latest := map[*role]map[uint32]*musterv1.WorldRecord{}
	for _, r := range j.roles {
		latest[r] = map[uint32]*musterv1.WorldRecord{}
	}
	for _, rec := range s.ended {
		if rec.Replica.GetGeneration() != j.rec.Generation {
			continue
		}
		if r, position := s.roleOf(rec); r != nil && position < r.size {
			latest[r][position] = rec
		}
	}
	return latest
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
