package fsm

import (
	"bytes"
	"iter"
	"slices"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A job is a record above ordinary worlds. It creates them, stops them, and keeps how each has
// ended. Placement, restarts of ranks and time limits are the business of the worlds. A job has no
// timer: it acts when one of its worlds changes, or on a request.

// jobTable has the living and the ended jobs. All but byName is derived.
type jobTable struct {
	byName     btree.Map[string, *job]
	byStem     map[string]*role      // see stemOf
	dependents map[uint64]dependents // by the generation that they wait for
	ended      []*job                // oldest end first
	endedParts int                   // number of their JobOutcomes
	claimed    claim                 // by the living jobs
}

func newJobTable() jobTable {
	return jobTable{byStem: map[string]*role{}, dependents: map[uint64]dependents{}}
}

// job is the record of a job, and its roles.
type job struct {
	rec   *musterv1.JobRecord
	roles []*role
	ties  []RoleTies // of each role

	// Set while a command is applied.
	touched bool
	loss    *musterv1.WorldRecord // the world whose end has left its role with too few replicas
}

// role has the outcomes and the living worlds of a role. A replica with neither is waiting. The
// position of a replica is its number, and that of a task is its place in the array.
type role struct {
	job   *job
	index int
	size  uint32 // number of replicas or tasks

	parts btree.Map[uint32, *musterv1.JobOutcomes] // by their first position
	tally outcomeCounts                            // of the outcomes in parts

	worlds btree.Map[uint32, *world] // by position
	queued btree.Set[uint32]         // the positions of those that wait for their first hosts
	next   uint32                    // no smaller position is waiting

	regrouping btree.Set[uint64] // the generations of the worlds that give way
}

func (j *job) name() string { return j.rec.Spec.Job }

func (j *job) isArray() bool { return j.rec.Spec.Array != nil }

func (j *job) hasEnded() bool { return j.rec.Ended != 0 }

// isEnding reports whether the job starts no more worlds.
func (j *job) isEnding() bool { return j.rec.End != nil || j.hasEnded() }

func (j *job) isRestarting() bool { return j.rec.Condition.Status == musterv1.Status_STATUS_RESTARTING }

// role returns the role of a name; nil if there is none.
func (j *job) role(name string) *role {
	if i := roleIndex(j.rec.Spec, name); i >= 0 {
		return j.roles[i]
	}
	return nil
}

// worlds returns the living worlds of the job.
func (j *job) worlds() (all []*world) {
	for _, r := range j.roles {
		all = append(all, r.worlds.Values()...)
	}
	return all
}

func (j *job) hasWorlds() bool {
	return slices.ContainsFunc(j.roles, func(r *role) bool { return r.worlds.Len() > 0 })
}

func (r *role) spec() *musterv1.RoleSpec { return r.job.rec.Spec.Roles[r.index] }

func (r *role) progress() *musterv1.JobRecord_Role { return r.job.rec.Roles[r.index] }

// numberAt returns the number of the replica at a position, or the index of the task.
func (r *role) numberAt(position uint32) uint32 {
	if r.job.isArray() {
		return indexOfTask(r.job.rec.Spec.Array, position)
	}
	return position
}

// positionOf undoes numberAt. ok is false for a number that the role can never have.
func (r *role) positionOf(number uint32) (position uint32, ok bool) {
	if r.job.isArray() {
		return positionOfTask(r.job.rec.Spec.Array, number)
	}
	return number, number < MaxReplicas
}

// sizeOfRole returns the number of replicas or tasks of a role.
func sizeOfRole(spec *musterv1.JobSpec, role *musterv1.RoleSpec) uint32 {
	if spec.Array != nil {
		return TasksOf(spec.Array)
	}
	return replicasOf(role)
}

// job returns the living or ended job of a name; nil if there is none.
func (s *State) job(name string) *job {
	j, _ := s.jobs.byName.Get(name)
	return j
}

// roleOf returns the role and the position of a world; nil if it belongs to no present job.
func (s *State) roleOf(rec *musterv1.WorldRecord) (_ *role, position uint32) {
	if rec.Replica == nil {
		return nil, 0
	}
	j := s.job(rec.Replica.Job)
	if j == nil || j.rec.Generation != rec.Replica.Generation {
		return nil, 0
	}
	if r := j.role(rec.Replica.Role); r != nil {
		if position, ok := r.positionOf(rec.Replica.Number); ok {
			return r, position
		}
	}
	return nil, 0
}

// addJob stores the record of a new job, and adds it to the indexes of names.
func (s *State) addJob(rec *musterv1.JobRecord) *job {
	j := &job{ties: tiesOf(rec.Spec)}
	for i, spec := range rec.Spec.Roles {
		j.roles = append(j.roles, &role{job: j, index: i})
		s.jobs.byStem[stemOf(rec.Spec, spec)] = j.roles[i]
	}
	s.jobs.byName.Set(rec.Spec.Job, j)
	s.putJob(j, rec)
	return j
}

// updateJob stores a changed copy of a job's record.
func (s *State) updateJob(j *job, change func(rec *musterv1.JobRecord)) {
	rec := proto.CloneOf(j.rec)
	change(rec)
	s.putJob(j, rec)
}

func (s *State) putJob(j *job, rec *musterv1.JobRecord) {
	s.jobs.claimed = s.jobs.claimed.plus(claimOf(j.rec), -1).plus(claimOf(rec), +1)
	j.rec = rec
	for _, r := range j.roles {
		r.size = sizeOfRole(rec.Spec, r.spec())
	}
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Job{Job: rec}})
}

// setJobCondition stores a status and its reason, and emits an event, unless the job has both.
func (s *State) setJobCondition(j *job, status musterv1.Status, reason string) {
	was := j.rec.Condition
	if reason = clip(reason); was.Status == status && was.Reason == reason {
		return
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		if was.Status != status {
			rec.Condition.SinceNs, rec.Condition.SinceUnixMs = s.core.ClockNs, s.entry.wallMs
		}
		rec.Condition.Status, rec.Condition.Reason = status, reason
		rec.Condition.WasLive = was.WasLive || status == musterv1.Status_STATUS_LIVE
	})
	s.emitJob(j, status, reason)
}

// emitJob emits an event about a job. status is 0 unless the event reports its condition.
func (s *State) emitJob(j *job, status musterv1.Status, text string) {
	s.emit(&musterv1.Event{
		Kind: musterv1.Event_KIND_JOB, Job: j.name(), Generation: j.rec.Generation, Team: j.rec.Team, Status: status, Text: text,
	})
}

// claim is what living jobs may still take of the tables of the state.
type claim struct{ worlds, tasks int }

func (c claim) plus(o claim, times int) claim {
	return claim{c.worlds + times*o.worlds, c.tasks + times*o.tasks}
}

// claimOf returns the claim of a job, which may be nil. An array is sure of only one world.
func claimOf(rec *musterv1.JobRecord) (c claim) {
	if rec == nil || rec.Ended != 0 {
		return c
	}
	for _, r := range rec.Spec.Roles {
		c.worlds += int(replicasOf(r))
	}
	c.tasks = int(TasksOf(rec.Spec.Array))
	return c
}

// claimOfTeam visits all jobs.
func (s *State) claimOfTeam(team string) (c claim) {
	for _, j := range s.jobs.byName.Values() {
		if j.rec.Team == team {
			c = c.plus(claimOf(j.rec), +1)
		}
	}
	return c
}

// template returns a role as the record of a world with the name of the job. So the rules about the
// owners, uploads and secret variables of worlds apply to it.
func (r *role) template() *musterv1.WorldRecord {
	return &musterv1.WorldRecord{World: r.job.name(), Team: r.job.rec.Team, Spec: r.spec().World}
}

// roleTemplates yields the templates of the roles of all jobs.
func (s *State) roleTemplates() iter.Seq[*musterv1.WorldRecord] {
	return func(yield func(*musterv1.WorldRecord) bool) {
		for _, j := range s.jobs.byName.Values() {
			for _, r := range j.roles {
				if !yield(r.template()) {
					return
				}
			}
		}
	}
}

// A job keeps two bytes for each replica or task that has ended, since the records of its worlds
// may be dropped at any time. They are stored in small parts, so the end of a task costs the same
// in an array of any size.

const (
	partOutcomes = 512 // in one JobOutcomes
	outcomeBytes = 2
)

// outcome is how a replica or task has ended, as in JobOutcomes. The zero value is none.
type outcome struct{ kind, code byte }

const (
	noOutcome = iota
	outcomeCompleted
	outcomeFailed
	outcomeStopped
	outcomeExited // it has failed with an exit code
)

// outcomeCounts counts outcomes.
type outcomeCounts struct{ completed, failed, stopped uint32 }

func (t outcomeCounts) lost() uint32 { return t.failed + t.stopped }

func (t outcomeCounts) all() uint32 { return t.completed + t.lost() }

func tallyOf(outcomes []byte) (t outcomeCounts) {
	for i := 0; i < len(outcomes); i += outcomeBytes {
		switch outcomes[i] {
		case outcomeCompleted:
			t.completed++
		case outcomeFailed, outcomeExited:
			t.failed++
		case outcomeStopped:
			t.stopped++
		}
	}
	return t
}

// partAt returns the first position and the bytes of the part that has a position.
func (r *role) partAt(position uint32) (first uint32, outcomes []byte) {
	first = position - position%partOutcomes
	part, _ := r.parts.Get(first)
	return first, part.GetOutcomes()
}

func (r *role) outcomeAt(position uint32) outcome {
	first, outcomes := r.partAt(position)
	if i := int(position-first) * outcomeBytes; i < len(outcomes) {
		return outcome{outcomes[i], outcomes[i+1]}
	}
	return outcome{}
}

// putOutcome stores the outcome at a position.
func (s *State) putOutcome(r *role, position uint32, o outcome) {
	first, old := r.partAt(position)
	i := int(position-first) * outcomeBytes
	outcomes := make([]byte, max(len(old), i+outcomeBytes))
	copy(outcomes, old)
	outcomes[i], outcomes[i+1] = o.kind, o.code
	s.putPart(r, first, outcomes)
	if r.job.isArray() && s.jobs.dependents[r.job.rec.Generation] != nil {
		s.resolvePart(jobPart{r, position})
	}
}

// clearOutcomes removes some outcomes of a role, so that their replicas or tasks wait again.
func (s *State) clearOutcomes(r *role, clears func(position uint32, kind byte) bool) {
	for _, part := range r.parts.Values() {
		outcomes := bytes.Clone(part.Outcomes)
		for i := 0; i < len(outcomes); i += outcomeBytes {
			if clears(part.First+uint32(i/outcomeBytes), outcomes[i]) {
				clear(outcomes[i : i+outcomeBytes])
			}
		}
		if !bytes.Equal(outcomes, part.Outcomes) {
			s.putPart(r, part.First, outcomes)
		}
	}
	r.next = 0
}

// putPart replaces a part, or drops it if it has no outcome.
func (s *State) putPart(r *role, first uint32, outcomes []byte) {
	for len(outcomes) > 0 && outcomes[len(outcomes)-outcomeBytes] == noOutcome {
		outcomes = outcomes[:len(outcomes)-outcomeBytes]
	}
	_, old := r.partAt(first)
	was, is := tallyOf(old), tallyOf(outcomes)
	r.tally.completed += is.completed - was.completed
	r.tally.failed += is.failed - was.failed
	r.tally.stopped += is.stopped - was.stopped
	part := &musterv1.JobOutcomes{Job: r.job.name(), Role: uint32(r.index), First: first, Outcomes: outcomes}
	if len(outcomes) == 0 {
		r.parts.Delete(first)
	} else {
		r.parts.Set(first, part)
	}
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_JobOutcomes{JobOutcomes: part}})
}

func (t *jobTable) addEnded(j *job) {
	t.ended, t.endedParts = append(t.ended, j), t.endedParts+j.parts()
}

func (t *jobTable) removeEnded(j *job) {
	t.ended, t.endedParts = slices.DeleteFunc(t.ended, func(other *job) bool { return other == j }), t.endedParts-j.parts()
}

// dropJob drops the record of an ended job, and frees its names. Its worlds keep their records.
func (s *State) dropJob(j *job, why string) {
	s.recordJob(j, why == wasDeleted)
	s.jobs.removeEnded(j)
	s.jobs.byName.Delete(j.name())
	for _, r := range j.roles {
		delete(s.jobs.byStem, stemOf(j.rec.Spec, r.spec()))
		s.releaseArchive(r.template())
	}
	s.releaseEnvironment(&musterv1.WorldSpec{Environment: j.rec.Spec.Environment})
	s.entry.digest.dropped("job", j.rec)
	s.emitJob(j, 0, why)
}
