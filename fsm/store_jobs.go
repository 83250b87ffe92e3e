package fsm

import (
	"bytes"
	"iter"
	"slices"
	"strings"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file stores jobs. A job is a record above ordinary worlds. It creates them, stops them, and
// keeps how each has ended. Placement, restarts of ranks and time limits are the business of the
// worlds. rules_job_settle.go says what a job does, and when.
//
// A job has roles, and a role has replicas. An array has one role, whose replicas are called tasks.
// "Part" means a replica or a task. Each part has a position in its role, which counts from 0.
// The position of a replica is its number. That of a task is its place among the array's indexes.
// A part is in one of three states:
//
//	it waits            The role has neither a world nor an outcome at that position.
//	it has a world      The living world is in role.worlds.
//	it has an outcome   The role keeps two bytes, since the record of the world may be dropped.
//
// Two kinds of records are stored and hashed: a JobRecord for each job (putJob), and JobOutcomes
// for the outcomes of its roles (putOutcomeBlock). The indexes and counts are derived from those
// records, and from WorldRecord.replica of the worlds. checkJobs checks that jobs and worlds agree.
//
// jobs_arrays.txt in testdata shows that outcomes outlast their worlds and survive a restore.

// jobTable has the living and the ended jobs. All fields but byName are derived.
type jobTable struct {
	byName      btree.Map[string, *job]
	byStem      map[string]*role      // by the name of its worlds without their number; see stemOf
	dependents  map[uint64]dependents // by the generation that they wait for
	ended       []*job                // oldest end first
	endedBlocks int                   // number of the blocks of outcomes that the ended jobs have
	footprint   jobFootprint          // the sum over the living jobs

	byGeneration   map[uint64]*job
	behindNamesake map[uint64]map[string]*job // by JobRecord.awaited_namesake, and then by name
}

func newJobTable() jobTable {
	return jobTable{
		byStem:         map[string]*role{},
		dependents:     map[uint64]dependents{},
		byGeneration:   map[uint64]*job{},
		behindNamesake: map[uint64]map[string]*job{},
	}
}

// job is a living or ended job: its record and its roles.
type job struct {
	rec   *musterv1.JobRecord
	roles []*role    // in the order of the spec
	ties  []RoleTies // of each role

	// These fields are set while a command is applied, and cleared when the job is settled.
	touched bool
	loss    *musterv1.WorldRecord // the world whose end has left its role with too few replicas
}

// role has the outcomes and the living worlds of a role.
type role struct {
	job   *job
	index int    // in job.roles
	size  uint32 // number of replicas or tasks

	outcomeBlocks btree.Map[uint32, *musterv1.JobOutcomes] // the blocks of outcomes, by their first position
	tally         outcomeCounts                            // of the outcomes in those blocks

	worlds btree.Map[uint32, *world] // by position; also dismissed ones beyond size, until they end
	queued btree.Set[uint32]         // the positions of the worlds that wait for hosts and have none
	next   uint32                    // no smaller position is waiting

	deferred   btree.Set[uint32] // the part of queued that may not ask for hosts
	limited    btree.Set[uint32] // the part of deferred that only its array defers
	unstarted  btree.Set[uint32] // the part of queued that is tasks that ask for their first hosts
	regrouping btree.Set[uint64] // the generations of the worlds that give way

	failing btree.Map[uint32, *world] // the part of worlds that is to end as Failed
	// failuresChanged is set when a failure has become final or void, until the job is settled.
	failuresChanged bool
}

// Reading jobs and roles.

// job returns the living or ended job of a name; nil if there is none.
func (s *State) job(name string) *job {
	j, _ := s.jobs.byName.Get(name)
	return j
}

// roleOf returns the role and the position of a world. The role is nil if the world belongs to no
// job, or to a job that was dropped or replaced.
func (s *State) roleOf(rec *musterv1.WorldRecord) (_ *role, position uint32) {
	if rec.Replica == nil {
		return nil, 0
	}
	j := s.job(rec.Replica.Job)
	if j == nil || j.rec.Generation != rec.Replica.Generation {
		return nil, 0
	}
	r := j.role(rec.Replica.Role)
	if r == nil {
		return nil, 0
	}
	position, ok := r.positionOf(rec.Replica.Number)
	if !ok {
		return nil, 0
	}
	return r, position
}

func (j *job) name() string { return j.rec.Spec.Job }

func (j *job) isArray() bool { return j.rec.Spec.Array != nil }

func (j *job) hasEnded() bool { return j.rec.Ended != 0 }

// isEnding reports whether the job starts no more worlds: its end is decided, or it has ended.
func (j *job) isEnding() bool { return j.rec.End != nil || j.hasEnded() }

// awaitsOthers reports whether the job has yet to see the end of a dependency or a namesake.
func (j *job) awaitsOthers() bool { return len(j.rec.Awaited) > 0 || j.rec.AwaitsNamesakes }

func (j *job) isRestarting() bool { return j.rec.Condition.Status == musterv1.Status_STATUS_RESTARTING }

// role returns the role of a name; nil if there is none.
func (j *job) role(name string) *role {
	if i := roleIndex(j.rec.Spec, name); i >= 0 {
		return j.roles[i]
	}
	return nil
}

// worlds returns the living worlds of the job, in the order of their roles and positions.
func (j *job) worlds() (all []*world) {
	for _, r := range j.roles {
		all = append(all, r.worlds.Values()...)
	}
	return all
}

func (j *job) hasWorlds() bool {
	return slices.ContainsFunc(j.roles, func(r *role) bool { return r.worlds.Len() > 0 })
}

// endedReplicas returns the latest ended world of each replica of a job, by role and position. It
// visits all ended worlds. For an array it returns nil.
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

func (r *role) spec() *musterv1.RoleSpec { return r.job.rec.Spec.Roles[r.index] }

// progress returns what the record of the job stores about r.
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

// template returns a role as the record of a world with the name of the job, which is never stored.
// So the rules about the owners, uploads and secret variables of worlds apply to roles too.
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

// Reading parts.

// jobPart is a task or replica of a job. It exists before its first world and after its last one,
// so the latest world with its name may belong to an earlier run or an earlier job.
type jobPart struct {
	role     *role
	position uint32
}

// partWithName returns the part whose worlds have a name. The part may lie beyond the present size
// of its role.
func (s *State) partWithName(name string) (_ jobPart, ok bool) {
	stem, number, ok := splitReplicaName(name)
	r := s.jobs.byStem[stem]
	if !ok || r == nil {
		return jobPart{}, false
	}
	position, ok := r.positionOf(number)
	return jobPart{r, position}, ok
}

// name returns the name that the worlds of p have.
func (p jobPart) name() string {
	return ReplicaName(p.role.job.rec.Spec, p.role.spec(), p.role.numberAt(p.position))
}

// kind returns the word for p in texts.
func (p jobPart) kind() string {
	if p.role.job.isArray() {
		return "task"
	}
	return "replica"
}

// exists reports whether p lies within the present size of its role.
func (p jobPart) exists() bool { return p.position < p.role.size }

func (p jobPart) hasWorld() bool {
	_, ok := p.role.worlds.Get(p.position)
	return ok
}

// awaitsTurn reports whether the job has yet to create the world of p.
func (p jobPart) awaitsTurn() bool {
	if !p.exists() || p.role.job.isEnding() {
		return false
	}
	return !p.hasWorld() && p.role.outcomeAt(p.position).kind == noOutcome
}

// nextWaiting returns the first position of r that has neither an outcome nor a world. It advances
// r.next to that position, so that the next search starts there.
func (r *role) nextWaiting() (position uint32, ok bool) {
	for r.next < r.size {
		first, outcomes := r.outcomeBlockAt(r.next)
		endOfBlock := min(first+outcomesPerBlock, r.size)
		for ; r.next < endOfBlock; r.next++ {
			i := int(r.next-first) * outcomeBytes
			if i < len(outcomes) && outcomes[i] != noOutcome {
				continue
			}
			if _, hasWorld := r.worlds.Get(r.next); !hasWorld {
				return r.next, true
			}
		}
	}
	return 0, false
}

// Writing jobs.

// addJob stores the record of a new job, and adds it to the indexes of names.
func (s *State) addJob(rec *musterv1.JobRecord) *job {
	j := &job{ties: tiesOf(rec.Spec)}
	for i, spec := range rec.Spec.Roles {
		j.roles = append(j.roles, &role{job: j, index: i})
		s.jobs.byStem[stemOf(rec.Spec, spec)] = j.roles[i]
	}
	s.jobs.byName.Set(rec.Spec.Job, j)
	s.jobs.byGeneration[rec.Generation] = j
	if slices.ContainsFunc(rec.Spec.Roles, isLeasedRole) {
		s.leased.Insert(rec.Generation)
	}
	s.putJob(j, rec)
	return j
}

func isLeasedRole(role *musterv1.RoleSpec) bool { return role.GetWorld().GetLease() != nil }

// updateJob stores a changed copy of a job's record. j.rec is still the old record during change.
func (s *State) updateJob(j *job, change func(rec *musterv1.JobRecord)) {
	rec := proto.CloneOf(j.rec)
	change(rec)
	s.putJob(j, rec)
}

// putJob stores the record of j. It updates the footprint of all jobs, the index of namesakes, and
// the sizes of j's roles.
func (s *State) putJob(j *job, rec *musterv1.JobRecord) {
	s.jobs.footprint = s.jobs.footprint.plus(footprintOfJob(j.rec), -1).plus(footprintOfJob(rec), +1)
	s.jobs.moveBehindNamesake(j, rec)
	s.pool.deferrals.replaceBegin(rec.Generation, j.rec.GetDeferral(), rec.Deferral)
	j.rec = rec
	for _, r := range j.roles {
		r.size = sizeOfRole(rec.Spec, r.spec())
	}
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Job{Job: rec}})
}

// moveBehindNamesake updates behindNamesake for the next record of j.
func (t *jobTable) moveBehindNamesake(j *job, next *musterv1.JobRecord) {
	from, to := j.rec.GetAwaitedNamesake(), next.AwaitedNamesake
	if from == to {
		return
	}
	delete(t.behindNamesake[from], next.Spec.Job)
	if len(t.behindNamesake[from]) == 0 {
		delete(t.behindNamesake, from)
	}
	if to == 0 {
		return
	}
	if t.behindNamesake[to] == nil {
		t.behindNamesake[to] = map[string]*job{}
	}
	t.behindNamesake[to][next.Spec.Job] = j
}

// sizeOfRole returns the number of replicas or tasks of a role.
func sizeOfRole(spec *musterv1.JobSpec, role *musterv1.RoleSpec) uint32 {
	if spec.Array != nil {
		return TasksOf(spec.Array)
	}
	return replicasOf(role)
}

// setJobCondition stores a status and its reason, and emits an event, unless the job has both. The
// time of the condition changes only with the status.
func (s *State) setJobCondition(j *job, status musterv1.Status, reason string) {
	was := j.rec.Condition
	reason = clip(reason)
	if was.Status == status && was.Reason == reason {
		return
	}
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		if was.Status != status {
			rec.Condition.SinceNs, rec.Condition.SinceUnixMs = s.core.ClockNs, s.entry.wallMs
		}
		rec.Condition.Status, rec.Condition.Reason = status, reason
		rec.Condition.WasLive = was.WasLive || status == musterv1.Status_STATUS_LIVE
	})
	e := eventOfJob(j, status, reason)
	if status == musterv1.Status_STATUS_RESTARTING && was.Status != status {
		e.Restart = s.describeRestart(scopeJob, j.rec.FirstCause.GetFault())
	}
	s.emit(e)
}

// emitJob emits an event about a job. status is 0 unless the event reports its condition.
func (s *State) emitJob(j *job, status musterv1.Status, text string) {
	s.emit(eventOfJob(j, status, text))
}

func eventOfJob(j *job, status musterv1.Status, text string) *musterv1.Event {
	return &musterv1.Event{
		Kind:       musterv1.Event_KIND_JOB,
		Job:        j.name(),
		Generation: j.rec.Generation,
		Team:       j.rec.Team,
		Status:     status,
		Text:       text,
	}
}

// indexWorld adds a living world to the indexes of its role, or updates them.
func (r *role) indexWorld(position uint32, w *world) {
	r.worlds.Set(position, w)
	r.failing.Delete(position)
	if w.isFailing() {
		r.failing.Set(position, w)
	}
	r.regrouping.Delete(w.rec.Generation)
	if w.rec.Regrouping != 0 {
		r.regrouping.Insert(w.rec.Generation)
	}
	if w.places.Len() == 0 && len(w.vacant) > 0 {
		r.queued.Insert(position)
	} else {
		r.queued.Delete(position)
	}
	r.indexDeferral(position, w)
	// An update or a restart begins a new attempt also for a task that only waits.
	hadFreshTime := w.rec.Requeues+w.rec.AskedRequeues > 0 || w.rec.Totals.GetEarlierRanNs() > 0
	hasNeverRun := w.rec.RanNs == 0 && w.rec.RunningSinceNs == 0 && !hadFreshTime
	asksForHosts := r.queued.Contains(position) && !r.deferred.Contains(position)
	if r.job.isArray() && asksForHosts && (w.rec.Attempt <= 1 || hasNeverRun) {
		r.unstarted.Insert(position)
	} else {
		r.unstarted.Delete(position)
	}
}

// addEnded adds j to the list of ended jobs. Its outcomes must not change while it is listed.
func (t *jobTable) addEnded(j *job) {
	t.ended = append(t.ended, j)
	t.endedBlocks += j.countOutcomeBlocks()
}

// removeEnded undoes addEnded.
func (t *jobTable) removeEnded(j *job) {
	t.ended = slices.DeleteFunc(t.ended, func(other *job) bool { return other == j })
	t.endedBlocks -= j.countOutcomeBlocks()
}

// wasDeleted is the reason for dropJob that marks the job as deleted in the history.
const wasDeleted = "was deleted"

// dropJob moves an ended job to the history, and frees its names. Its worlds keep their records.
// why is the text of the event.
func (s *State) dropJob(j *job, why string) {
	s.recordJob(j, why == wasDeleted)
	s.jobs.removeEnded(j)
	s.jobs.byName.Delete(j.name())
	delete(s.jobs.byGeneration, j.rec.Generation)
	s.leased.Delete(j.rec.Generation)
	for _, r := range j.roles {
		delete(s.jobs.byStem, stemOf(j.rec.Spec, r.spec()))
		s.releaseArchive(r.template())
	}
	s.dropEnvironmentReference(&musterv1.WorldSpec{Environment: j.rec.Spec.Environment})
	s.noteLostMail(j.name(), j.rec.Outbox)
	s.entry.digest.dropped("job", j.rec)
	s.emitJob(j, 0, why)
}

// Footprints.

// jobFootprint is what living jobs may take of the tables of the state. It counts from the
// submission of a job to its end, so the job never finds the table of worlds full.
type jobFootprint struct{ worlds, tasks int }

// plus returns f with a multiple of another footprint added. times is -1 to subtract it.
func (f jobFootprint) plus(other jobFootprint, times int) jobFootprint {
	return jobFootprint{worlds: f.worlds + times*other.worlds, tasks: f.tasks + times*other.tasks}
}

// footprintOfJob returns the footprint of a job, which is zero if the job is nil or has ended. It
// has a world for each replica of the roles. An array is sure of only one world.
func footprintOfJob(rec *musterv1.JobRecord) (f jobFootprint) {
	if rec == nil || rec.Ended != 0 {
		return f
	}
	for _, r := range rec.Spec.Roles {
		f.worlds += int(replicasOf(r))
	}
	f.tasks = int(TasksOf(rec.Spec.Array))
	return f
}

// footprintOfTeam returns the sum of the footprints of a team's jobs. It visits all jobs.
func (s *State) footprintOfTeam(team string) (f jobFootprint) {
	for _, j := range s.jobs.byName.Values() {
		if j.rec.Team == team {
			f = f.plus(footprintOfJob(j.rec), +1)
		}
	}
	return f
}

// Outcomes. They are stored in small blocks, so the end of a task costs the same in an array of any
// size. A block is one JobOutcomes, and ends with its last outcome.

const (
	outcomesPerBlock = 512 // the number of positions that one block covers
	outcomeBytes     = 2   // the kind, and then the code
)

// outcome is how a replica or task has ended, as in JobOutcomes. The zero value is none. code is
// its exit code, or 0 if neither its program nor its cause has given it one.
type outcome struct{ kind, code byte }

// These are the kinds of outcomes. Their values are stored.
const (
	noOutcome = iota
	outcomeCompleted
	outcomeFailed // failed, and its program has no exit code
	outcomeStopped
	outcomeExited  // failed with the exit code of its program
	outcomeExcused // failed through no fault of its own
)

// outcomeCounts counts outcomes. failed has all three kinds of failures, so it includes excused.
type outcomeCounts struct{ completed, failed, stopped, excused uint32 }

// ownFailures returns the number of failures for which the job has to answer.
func (t outcomeCounts) ownFailures() uint32 { return t.failed - t.excused }

func (t outcomeCounts) failedOrStopped() uint32 { return t.failed + t.stopped }

func (t outcomeCounts) all() uint32 { return t.completed + t.failedOrStopped() }

// tallyOf counts the outcomes in the bytes of a block.
func tallyOf(outcomes []byte) (t outcomeCounts) {
	for i := 0; i < len(outcomes); i += outcomeBytes {
		switch outcomes[i] {
		case outcomeCompleted:
			t.completed++
		case outcomeFailed, outcomeExited:
			t.failed++
		case outcomeExcused:
			t.failed++
			t.excused++
		case outcomeStopped:
			t.stopped++
		}
	}
	return t
}

// outcomeAt returns the outcome at a position, which is zero if there is none.
func (r *role) outcomeAt(position uint32) outcome {
	first, outcomes := r.outcomeBlockAt(position)
	if i := int(position-first) * outcomeBytes; i < len(outcomes) {
		return outcome{kind: outcomes[i], code: outcomes[i+1]}
	}
	return outcome{}
}

// outcomeBlockAt returns the first position and the bytes of the block that covers a position. The
// bytes may end before that position.
func (r *role) outcomeBlockAt(position uint32) (first uint32, outcomes []byte) {
	first = position - position%outcomesPerBlock
	block, _ := r.outcomeBlocks.Get(first)
	return first, block.GetOutcomes()
}

// countOutcomeBlocks returns the number of blocks that the roles of j have.
func (j *job) countOutcomeBlocks() (n int) {
	for _, r := range j.roles {
		n += r.outcomeBlocks.Len()
	}
	return n
}

// putOutcome stores the outcome at a position. The outcome of a task is reported at once to the
// jobs that wait for it, since resolveParts skips living arrays.
func (s *State) putOutcome(r *role, position uint32, o outcome) {
	first, old := r.outcomeBlockAt(position)
	i := int(position-first) * outcomeBytes
	outcomes := make([]byte, max(len(old), i+outcomeBytes))
	copy(outcomes, old)
	outcomes[i], outcomes[i+1] = o.kind, o.code
	s.putOutcomeBlock(r, first, outcomes)
	if r.job.isArray() && s.jobs.dependents[r.job.rec.Generation] != nil {
		s.resolvePart(jobPart{r, position})
	}
}

// clearOutcomes removes the outcomes of r that clears selects, so that their parts wait again.
func (s *State) clearOutcomes(r *role, clears func(position uint32, kind byte) bool) {
	for _, block := range r.outcomeBlocks.Values() {
		outcomes := bytes.Clone(block.Outcomes)
		for i := 0; i < len(outcomes); i += outcomeBytes {
			position := block.First + uint32(i/outcomeBytes)
			if clears(position, outcomes[i]) {
				clear(outcomes[i : i+outcomeBytes])
			}
		}
		if !bytes.Equal(outcomes, block.Outcomes) {
			s.putOutcomeBlock(r, block.First, outcomes)
		}
	}
	r.next = 0
}

// putOutcomeBlock replaces a block, or drops it if it has no outcome. It updates the tally of r.
func (s *State) putOutcomeBlock(r *role, first uint32, outcomes []byte) {
	for len(outcomes) > 0 && outcomes[len(outcomes)-outcomeBytes] == noOutcome {
		outcomes = outcomes[:len(outcomes)-outcomeBytes]
	}
	_, old := r.outcomeBlockAt(first)
	before, after := tallyOf(old), tallyOf(outcomes)
	// A difference may wrap around, since the counts are unsigned. The sum is right all the same.
	r.tally.completed += after.completed - before.completed
	r.tally.failed += after.failed - before.failed
	r.tally.stopped += after.stopped - before.stopped
	r.tally.excused += after.excused - before.excused
	block := &musterv1.JobOutcomes{Job: r.job.name(), Role: uint32(r.index), First: first, Outcomes: outcomes}
	if len(outcomes) == 0 {
		r.outcomeBlocks.Delete(first)
	} else {
		r.outcomeBlocks.Set(first, block)
	}
	s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_JobOutcomes{JobOutcomes: block}})
}

// The index of dependents. rules_job_end.go has the rules for jobs that wait for others.

// dependents has the living jobs that wait for one generation, sorted by name. The key is the name
// of the part that they wait for, or empty for the whole job or world.
type dependents map[string][]*job

// addDependent adds a living job to the index, once for each dependency that it still waits for.
func (s *State) addDependent(j *job) {
	for _, a := range j.rec.Awaited {
		partName := j.awaitedPart(a)
		jobs := s.jobs.dependents[a.Generation][partName]
		i, _ := slices.BinarySearchFunc(jobs, j, func(a, b *job) int { return strings.Compare(a.name(), b.name()) })
		s.setDependents(a.Generation, partName, slices.Insert(jobs, i, j))
	}
}

// removeDependent undoes addDependent.
func (s *State) removeDependent(j *job) {
	for _, a := range j.rec.Awaited {
		partName := j.awaitedPart(a)
		jobs := s.jobs.dependents[a.Generation][partName]
		others := slices.DeleteFunc(jobs, func(other *job) bool { return other == j })
		s.setDependents(a.Generation, partName, others)
	}
}

// setDependents replaces one list in the index. The index keeps no empty list and no empty map.
func (s *State) setDependents(generation uint64, partName string, jobs []*job) {
	all := s.jobs.dependents
	switch {
	case len(jobs) == 0:
		delete(all[generation], partName)
		if len(all[generation]) == 0 {
			delete(all, generation)
		}
	case all[generation] == nil:
		all[generation] = dependents{partName: jobs}
	default:
		all[generation][partName] = jobs
	}
}

// awaitedPart returns the name of the part that a dependency of j means. The name is empty if the
// dependency means a whole job or world.
func (j *job) awaitedPart(a *musterv1.JobRecord_Awaited) string {
	if a.IsPart {
		return j.rec.Spec.After[a.Index].Name
	}
	return ""
}

// isSameWhole reports whether two dependencies mean the same whole job or world.
func isSameWhole(a, b *musterv1.JobRecord_Awaited) bool {
	return a.Generation == b.Generation && !a.IsPart && !b.IsPart
}
