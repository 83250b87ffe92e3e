package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file answers the queries about jobs, apart from the listing in view_job_list.go:
//
//	Jobs          the arrays and jobs of roles, or one of them with its spec and its worlds
//	Tasks         the status and the exit code of each task of an array
//	RoleAddress   where a replica listens
//	FindJob       the summary of whatever a name or a number means
//	JobsByStatus  the number of jobs in each status, whoever owns them
//
// A job that the caller may not read looks like a job that does not exist. No answer has the
// ciphertext of a secret variable or of an environment.
//
// FindJob tries these meanings of a name in order, and takes the first that the caller may read:
//
//  1. A living or ended array or job of roles.
//  2. A part of such a job, which is a task or a replica. It need not have a world.
//  3. A living or ended world.
//  4. A record of the history.
//
// A number means the latest run of the name that has it, and also the job whose generation it is.
// That is what sbatch prints, and the %j in the name of a log file. Mostly both are the same job.
// If not, the number is refused: a name such as train-2 may have been chosen by hand, or by older
// rules for generation 1.
//
// The scripts jobs_roles.txt and jobs_arrays.txt show the first three queries. history_totals.txt
// and history_rights.txt show FindJob.

// maxViewedJobs limits the jobs on a page. The view of each has at most about 8 KiB.
const maxViewedJobs = 250

// Jobs returns one page of the jobs that the caller may see, in the order of their names. The token
// of a page is the name of its first job. If the request names a job, the page has only that job,
// with its spec and its worlds.
func (s *State) Jobs(r Rights, q *musterv1.JobsRequest) *musterv1.JobsResponse {
	page := &musterv1.JobsResponse{Number: s.core.Number}
	if q.GetJob() != "" {
		if j := s.visibleJob(r, q.Job, q.Generation); j != nil {
			page.Jobs = append(page.Jobs, s.viewJobInFull(r, j))
		}
		return page
	}
	cost := 0
	s.jobs.byName.Ascend(q.GetPageToken(), func(name string, j *job) (more bool) {
		isWanted := !j.hasEnded() || q.GetIncludeEnded()
		if !isWanted || !r.seesJob(j.rec.Team, j.rec.Generation) {
			return true
		}
		if len(page.Jobs) == maxViewedJobs || cost >= pageCost {
			page.NextPageToken = name
			return false
		}
		for _, role := range j.roles {
			cost += worldCost + role.worlds.Len()
		}
		page.Jobs = append(page.Jobs, s.viewJob(j))
		return true
	})
	return page
}

// viewJob returns the view of j without its spec and its worlds. It adds to job.view the facts that
// need the rest of the state: the avoided hosts, and the restarts that count now. Restarts that
// have left their window no longer count for a living job.
func (s *State) viewJob(j *job) *musterv1.JobView {
	v := j.view()
	v.AvoidedHosts = s.avoidedHosts(j)
	for i, r := range j.roles {
		if len(r.progress().Past.GetCounted()) > 0 && !j.hasEnded() {
			policy := cmp.Or(r.jobPolicy(), r.spec().World.Restart)
			v.Roles[i].Restarts = s.restartsUsed(r.asStandInWorld(policy, nil))
		}
	}
	return v
}

// viewJobInFull returns the view of j with its spec, its account and its worlds.
func (s *State) viewJobInFull(rights Rights, j *job) *musterv1.JobView {
	v := s.viewJob(j)
	v.Spec = viewJobSpec(rights, j)
	if j.isArray() && !j.hasEnded() {
		v.NewTaskTimeLimitNs = new(s.timeLimitOfNewWorlds(j.roles[0]))
	}
	v.Account = j.rec.Totals.GetAccount()
	for _, w := range j.worlds() {
		v.Account = addAccounts(v.Account, timeAccount(w.rec, s.core.ClockNs))
	}
	ended := s.endedReplicas(j)
	for i, r := range j.roles {
		v.Roles[i].Worlds = r.viewReplicas(ended[r])
	}
	return v
}

// viewJobSpec returns a copy of the spec of j without ciphertexts. The URL of a receiver of events
// may be secret too, so only a caller that may change the job gets it.
func viewJobSpec(rights Rights, j *job) *musterv1.JobSpec {
	spec := proto.CloneOf(j.rec.Spec)
	if spec.Environment != nil {
		spec.Environment = &musterv1.Environment{}
	}
	for _, role := range spec.Roles {
		role.World = withoutSecrets(role.World)
		if role.World.Notify != "" && !rights.mayChange(j.asWorld()) {
			role.World.Notify = HiddenURL
		}
	}
	return spec
}

// viewReplicas describes the latest world of each replica of r, in the order of their positions.
// latest has the ended worlds by position, and viewReplicas writes the living ones over them. For
// an array latest is nil, so only the living tasks appear.
func (r *role) viewReplicas(latest map[uint32]*musterv1.WorldRecord) (views []*musterv1.ReplicaView) {
	if latest == nil {
		latest = map[uint32]*musterv1.WorldRecord{}
	}
	r.worlds.Scan(func(position uint32, w *world) bool {
		latest[position] = w.rec
		return true
	})
	for _, rec := range sorted(latest) {
		views = append(views, &musterv1.ReplicaView{
			Replica: rec.Replica.Number, World: rec.World, Generation: rec.Generation, Status: rec.Condition.Status,
			IsHeldUp: isHeldUp(rec),
		})
	}
	return views
}

// isHeldUp returns ReplicaView.is_held_up.
func isHeldUp(rec *musterv1.WorldRecord) bool {
	isLive := rec.Condition.Status == musterv1.Status_STATUS_LIVE
	return isLive && (rec.Slow != nil || rec.Stalled.GetNamed())
}

const (
	// maxViewedTasks limits the tasks on a page.
	maxViewedTasks = 10_000
	// maxVisitedTasks limits the tasks that are visited for a page, however few of them have failed.
	maxVisitedTasks = 50_000
)

// Tasks returns one page of the tasks of an array. It can be empty although more pages follow.
func (s *State) Tasks(rights Rights, q *musterv1.TasksRequest) (*musterv1.TasksResponse, *musterv1.Refusal) {
	j := s.visibleJob(rights, q.GetJob(), q.GetGeneration())
	switch {
	case j == nil:
		return nil, refuseNoJob(q.GetJob()).GetRefusal()
	case !j.isArray():
		return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "job",
			"job %s is no array, so it has no tasks", q.Job).GetRefusal()
	}
	r := j.roles[0]
	page := &musterv1.TasksResponse{}
	pageStart, _ := positionOfTask(j.rec.Spec.Array, q.FromIndex)
	rangeStart := uint32(0) // a position, as are pageStart and rangeEnd
	for _, indexes := range j.rec.Spec.Array.Ranges {
		rangeEnd := rangeStart + uint32(sizeOfRange(indexes))
		for position := max(rangeStart, pageStart); position < rangeEnd; position++ {
			index := indexes.First + (position-rangeStart)*stepOf(indexes)
			if len(page.Tasks) == maxViewedTasks || position-pageStart == maxVisitedTasks {
				page.NextIndex = proto.Uint32(index)
				return page, nil
			}
			status, code := r.statusAt(position)
			isFailedOrStopped := isFinal(status) && status != musterv1.Status_STATUS_COMPLETED
			if !q.OnlyFailed || isFailedOrStopped {
				page.Tasks = append(page.Tasks, &musterv1.TasksResponse_Task{
					Index: index, Status: status, Code: code, Failure: r.outcomeAt(position).failure(),
					Deferral: withoutHoldTexts(r.deferralAt(position)),
				})
			}
		}
		rangeStart = rangeEnd
	}
	return page, nil
}

// statusAt returns the status of a task, and its exit code if it has one. A task without an outcome
// is Live while it has a world, even if that world waits for hosts.
func (r *role) statusAt(position uint32) (_ musterv1.Status, code *uint32) {
	o := r.outcomeAt(position)
	switch o.kind {
	case outcomeCompleted:
		return musterv1.Status_STATUS_COMPLETED, proto.Uint32(0)
	case outcomeExited, outcomeExcused, outcomeFailed:
		if o.code != 0 {
			code = proto.Uint32(uint32(o.code))
		}
		return musterv1.Status_STATUS_FAILED, code
	case outcomeStopped:
		return musterv1.Status_STATUS_STOPPED, nil
	}
	if _, hasWorld := r.worlds.Get(position); hasWorld {
		return musterv1.Status_STATUS_LIVE, nil
	}
	if r.job.isEnding() { // the task will not get its turn
		return musterv1.Status_STATUS_STOPPED, nil
	}
	return musterv1.Status_STATUS_PENDING, nil
}

// failure returns TasksResponse.Task.failure.
func (o outcome) failure() musterv1.Failure {
	const maxSignal = 64
	isOfProgram := o.kind == outcomeExited
	switch {
	case !isOfProgram && o.kind != outcomeFailed && o.kind != outcomeExcused:
		return musterv1.Failure_FAILURE_UNSPECIFIED
	case !isOfProgram && o.code == ExitTimeLimit:
		return musterv1.Failure_FAILURE_TIME_LIMIT
	case !isOfProgram && o.code == ExitHostFault:
		return musterv1.Failure_FAILURE_HOST
	case o.code > signalCodeBase && o.code <= signalCodeBase+maxSignal:
		return musterv1.Failure_FAILURE_SIGNAL
	}
	return musterv1.Failure_FAILURE_EXIT
}

// RoleAddress returns where rank 0 of a replica listens. The answer is empty if the replica has no
// address at present, and the request is refused if it will never have one.
func (s *State) RoleAddress(
	rights Rights, q *musterv1.RoleAddressRequest,
) (*musterv1.RoleAddressResponse, *musterv1.Refusal) {
	j := s.visibleJob(rights, q.GetJob(), 0)
	if j == nil {
		return nil, refuseNoJob(q.GetJob()).GetRefusal()
	}
	r := j.role(q.Role)
	if r == nil {
		return nil, refuseNoRole(j, "role", q.Role).GetRefusal()
	}
	position, ok := r.positionOf(q.Replica)
	if !ok || position >= r.size {
		return nil, refuseField(musterv1.Reason_REASON_NOT_FOUND, "replica",
			"role %s of job %s has no replica %d: it has %d", q.Role, q.Job, q.Replica, r.size).GetRefusal()
	}
	runsAgain := j.isRestarting() && !r.isComplete()
	hasEndedForGood := r.outcomeAt(position).kind != noOutcome && !runsAgain
	if j.isEnding() || hasEndedForGood {
		return nil, refuse(musterv1.Reason_REASON_WORLD_ENDED,
			"replica %d of role %s of job %s has no address: it has ended, or never starts",
			q.Replica, q.Role, q.Job).GetRefusal()
	}
	w, hasWorld := r.worlds.Get(position)
	if !hasWorld || !s.replicaHasAddress(w) {
		return &musterv1.RoleAddressResponse{}, nil
	}
	return &musterv1.RoleAddressResponse{Address: addressAsText(w.rec.MasterAddress), Port: w.rec.MasterPort}, nil
}

// replicaHasAddress reports whether the world of a replica has an address that others can use. The
// stored address is stale while a stop operation runs, or if rank 0 has left that host.
func (s *State) replicaHasAddress(w *world) bool {
	isKnown := w.rec.MasterAddress != "" && w.rec.MasterPort != 0
	return isKnown && w.rec.Stop == 0 && !s.masterMoved(w)
}

// JobsByStatus counts the living and the ended arrays and jobs of roles.
func (s *State) JobsByStatus() map[musterv1.Status]int {
	counts := map[musterv1.Status]int{}
	s.jobs.byName.Scan(func(_ string, j *job) bool {
		counts[j.rec.Condition.Status]++
		return true
	})
	return counts
}

// FindJob returns the job that a name or a number means to the caller. It refuses a number that
// several jobs have.
func (s *State) FindJob(r Rights, q *musterv1.FindJobRequest) (*musterv1.FindJobResponse, *musterv1.Refusal) {
	found := s.findByName(r, q.GetName(), q.GetGeneration())
	var refusal *musterv1.Refusal
	if number, err := strconv.ParseUint(q.GetName(), 10, 64); err == nil && found == nil {
		found, refusal = s.findByNumber(r, q, number)
	}
	if found == nil && refusal == nil {
		refusal = refuseField(musterv1.Reason_REASON_NOT_FOUND, "name", "there is no job %s", q.GetName()).GetRefusal()
		refusal = withDetail(refusal, musterv1.Detail_CODE_NO_SUCH_JOB, q.GetName())
	}
	return found, refusal
}

// findByNumber is FindJob for a request whose name is a number. Both results are nil if the caller
// sees nothing with that number.
func (s *State) findByNumber(
	r Rights, q *musterv1.FindJobRequest, number uint64,
) (*musterv1.FindJobResponse, *musterv1.Refusal) {
	if q.Generation != 0 && q.Generation == number { // no other job can match, so none is visited
		return s.findByGeneration(r, number), nil
	}
	var exact *musterv1.FindJobResponse
	if q.Generation == 0 {
		exact = s.findByGeneration(r, number)
		if exact == nil && q.WithTasks {
			exact = s.findTaskByGeneration(r, number)
		}
	}
	names := s.namesWithNumber(r, q.Name, q.Generation)
	exactName := cmp.Or(exact.GetPart().GetWorld(), exact.GetJob().GetJob())
	if exact != nil && len(names) > 0 && !slices.Contains(names, exactName) {
		names = append(names, exactName)
	}
	switch {
	case len(names) > 1:
		return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "name",
			"several jobs have the number %s: %s; use the whole name", q.Name, printNames(names)).GetRefusal()
	case exact.GetPart() != nil && exact.Part.Generation != number:
		return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "name",
			"%s is an earlier run of task %s, which has ended; give the name for the latest run", q.Name, exactName).GetRefusal()
	case len(names) == 0:
		return exact, nil
	}
	latest := s.findByName(r, names[0], q.Generation)
	// The name may have passed to a task, or from a job of sbatch to one that does not repeat it.
	isOtherJob := latest.GetPart() != nil || (hasTitle(exact.GetJob()) && !hasTitle(latest.GetJob()))
	if latest == nil || isOtherJob {
		return exact, nil
	}
	return latest, nil
}

// hasTitle reports whether a job, which may be nil, has a name from sbatch.
func hasTitle(v *musterv1.JobSummary) bool {
	return cmp.Or(v.GetBatch(), BatchRecordOf(v.GetLabels(), nil)).Name != nil
}

// findByGeneration returns the job, world or record with a generation; nil if the caller sees none.
// Replicas and tasks do not count.
func (s *State) findByGeneration(r Rights, generation uint64) *musterv1.FindJobResponse {
	if j := s.jobs.byGeneration[generation]; j != nil {
		return s.findByName(r, j.name(), generation)
	}
	if p := s.history.byGeneration[generation]; p != nil {
		return s.findByName(r, p.name, generation)
	}
	if rec := s.worldRecord(generation); rec != nil && rec.Replica == nil {
		return s.findByName(r, rec.World, generation)
	}
	return nil
}

// findTaskByGeneration returns the task that has had a world with a generation; nil if the caller
// sees none. A world that has outlasted its array stands for itself.
func (s *State) findTaskByGeneration(r Rights, generation uint64) *musterv1.FindJobResponse {
	rec := s.worldRecord(generation)
	if !rec.GetReplica().GetIsTask() {
		return nil
	}
	if found := s.findJobPart(r, rec.World, rec.Replica.Generation); found != nil {
		return found
	}
	return s.findByName(r, rec.World, generation)
}

// findByName returns the job, part, world or record of a name; nil if the caller sees none.
// Generation 0 means the latest. A world that has outlasted its job stands for itself.
func (s *State) findByName(r Rights, name string, generation uint64) *musterv1.FindJobResponse {
	if j := s.visibleJob(r, name, generation); j != nil {
		return &musterv1.FindJobResponse{Job: s.viewSummaryOfJob(j)}
	}
	if found := s.findJobPart(r, name, generation); found != nil {
		return found
	}
	if rec := s.findWorldByName(name, generation); rec != nil && s.sees(r, rec) {
		return &musterv1.FindJobResponse{Job: s.summarizeWorld(rec)}
	}
	if p := s.findPast(r, name, generation); p != nil {
		return &musterv1.FindJobResponse{Job: p.summary()}
	}
	return nil
}

// findJobPart returns the task or replica of a name, with the summary of its job; nil if the caller
// sees none. generation is that of the job, or 0 for any. A replica beyond the present size of its
// role is found only while the state has one of its worlds.
func (s *State) findJobPart(r Rights, name string, generation uint64) *musterv1.FindJobResponse {
	p, ok := s.visiblePart(r, name)
	if !ok {
		return nil
	}
	j := p.role.job
	if generation != 0 && generation != j.rec.Generation {
		return nil
	}
	part := s.viewPart(p)
	if !p.exists() && part.Generation == 0 {
		return nil
	}
	return &musterv1.FindJobResponse{Job: s.viewSummaryOfJob(j), Part: part}
}

// commonTimeLimit returns the time limit that most of the unfinished tasks of an array have. The
// submitted limit wins a tie.
func (s *State) commonTimeLimit(j *job, unfinished int) int64 {
	commonNs, worlds := s.timeLimitOfNewWorlds(j.roles[0]), j.worlds()
	tasks := map[int64]int{commonNs: unfinished - len(worlds)}
	for _, w := range worlds {
		tasks[w.rec.Spec.TimeLimitNs]++
	}
	for limitNs, n := range sorted(tasks) {
		if n > tasks[commonNs] {
			commonNs = limitNs
		}
	}
	return commonNs
}

// greatestTimeLimit returns the greatest time limit in a living job of roles. The spec only counts
// for a role that has no world.
func (s *State) greatestTimeLimit(j *job) (limitNs int64) {
	for _, r := range j.roles {
		if r.worlds.Len() == 0 {
			limitNs = max(limitNs, s.timeLimitOfNewWorlds(r))
		}
	}
	for _, w := range j.worlds() {
		limitNs = max(limitNs, w.rec.Spec.TimeLimitNs)
	}
	return limitNs
}

// timeLimitOfNewWorlds returns the time limit in the spec of r, or else the default of its job.
func (s *State) timeLimitOfNewWorlds(r *role) int64 {
	spec := r.spec().World
	if spec.Exec == nil || OnlyReserved(spec) {
		return spec.TimeLimitNs
	}
	return cmp.Or(spec.TimeLimitNs, s.termsOf(r.job).TimeLimitNs)
}

// viewPart describes a task or a replica.
func (s *State) viewPart(p jobPart) *musterv1.FindJobResponse_Part {
	j := p.role.job
	condition := s.conditionOfPart(p)
	v := &musterv1.FindJobResponse_Part{World: p.name(), Status: condition.Status}

	// The latest world of the name may belong to an earlier job, or to a task before its retry.
	latest := s.latestRecord(p.name())
	isOfThisJob := latest.GetReplica().GetGeneration() == j.rec.Generation
	taskAwaitsTurn := j.isArray() && p.awaitsTurn()
	if isOfThisJob && !taskAwaitsTurn {
		v.Generation = latest.Generation
	}

	switch {
	case p.hasWorld():
		v.Status = musterv1.Status_STATUS_LIVE
	case condition == latest.GetCondition(): // the same pointer, so the outcome is that of this world
		v.ExitCode = ExitCodeOf(condition.Status, latest.FirstCause)
	case isFinal(condition.Status): // no cause is known, but the job may have kept an exit code
		keptCode := uint32(p.role.outcomeAt(p.position).code)
		v.ExitCode = cmp.Or(keptCode, ExitCodeOf(condition.Status, nil))
	}
	return v
}

// namesWithNumber returns the sorted names that have a number, of the worlds, jobs and records that
// the caller sees. Replicas and tasks do not count. onlyGeneration is 0 for any generation.
//
// A name has a number if that is its suffix. A numbered name may also have its number in another
// place. So a name that contains the digits counts too, if the number is the generation of its job.
func (s *State) namesWithNumber(r Rights, digits string, onlyGeneration uint64) (names []string) {
	number, err := strconv.ParseUint(digits, 10, 64)
	if err != nil {
		return nil
	}
	hasNumber := func(name string, generation uint64) bool {
		if onlyGeneration != 0 && generation != onlyGeneration {
			return false
		}
		if suffixOf(name) == digits {
			return true
		}
		return generation == number && strings.Contains(name, digits)
	}

	addWorld := func(rec *musterv1.WorldRecord) {
		if rec.Replica == nil && hasNumber(rec.World, rec.Generation) && s.sees(r, rec) {
			names = append(names, rec.World)
		}
	}
	s.names.Scan(func(name string) bool {
		if strings.HasSuffix(name, digits) { // this spares the read of nearly all records
			addWorld(s.worlds[name].rec)
		}
		return true
	})
	if w := s.byGeneration[number]; w != nil {
		addWorld(w.rec)
	}
	for _, rec := range s.ended {
		addWorld(rec)
	}

	s.jobs.byName.Scan(func(name string, j *job) bool {
		if strings.Contains(name, digits) && hasNumber(name, j.rec.Generation) && r.seesJob(j.rec.Team, j.rec.Generation) {
			names = append(names, name)
		}
		return true
	})

	// The history is too large for a scan, so its indexes supply both kinds of candidates.
	addPast := func(p *pastJob) {
		if s.seesPast(r, p) && hasNumber(p.name, p.generation) {
			names = append(names, p.name)
		}
	}
	addPast(s.history.byGeneration[number])
	visited := 0
	for p := range s.history.withSuffix(digits) {
		visited++
		if visited > maxPastVisits {
			break
		}
		addPast(p)
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// explainPast answers Explain for a job of which only a record in the history is left. It returns
// nil if there is no such record, a newer job has the name, or the request is about one rank.
func (s *State) explainPast(rights Rights, q *musterv1.ExplainRequest) *musterv1.ExplainResponse {
	p := s.findPast(rights, q.GetWorld(), 0)
	if p == nil || q.GetOneRank() || s.visibleJob(rights, p.name, 0) != nil {
		return nil
	}
	summary := p.summary()
	view := &musterv1.WorldView{
		World:      p.name,
		Generation: p.generation,
		Team:       p.team,
		Owner:      p.owner,
		Labels:     summary.Labels,
		Condition:  p.condition(),
		TimeUsedNs: summary.RanNs,
		Account:    summary.Account,
	}
	r := &musterv1.ExplainResponse{ClockNs: s.core.ClockNs, Number: s.core.Number, World: view}
	addNote(r, "only its record in the history is left; `muster jobs --since` lists it")
	return r
}

// OutcomeOfReplica returns the final status of a replica or task by the stored outcomes of its job;
// 0 if it has none.
func OutcomeOfReplica(spec *musterv1.JobSpec, blocks []*musterv1.JobOutcomes, replica *musterv1.Replica) musterv1.Status {
	position := replica.Number
	if spec.Array != nil {
		position, _ = positionOfTask(spec.Array, replica.Number)
	}
	role, i := roleIndex(spec, replica.Role), int(position%outcomesPerBlock)*outcomeBytes
	for _, block := range blocks {
		if int(block.Role) != role || block.First != position-position%outcomesPerBlock || i >= len(block.Outcomes) {
			continue
		}
		switch block.Outcomes[i] {
		case noOutcome:
		case outcomeCompleted:
			return musterv1.Status_STATUS_COMPLETED
		case outcomeStopped:
			return musterv1.Status_STATUS_STOPPED
		default:
			return musterv1.Status_STATUS_FAILED
		}
	}
	return 0
}

// CountOutcomes returns the number of replicas or tasks that have ended, by the stored outcomes.
func CountOutcomes(blocks []*musterv1.JobOutcomes) (n uint32) {
	for _, block := range blocks {
		n += tallyOf(block.Outcomes).all()
	}
	return n
}
