package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	// maxLivingTasks bounds the tasks of all living arrays.
	maxLivingTasks = 16 * MaxTasks
	// maxJobSpec leaves room for what the spec of a world has beyond that of its role.
	maxJobSpec = MaxRequest - 4*MaxName
)

// applySubmitJob creates a job, or confirms that the living one is as the request wants it.
func (s *State) applySubmitJob(q *musterv1.SubmitJobRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		switch {
		case !s.follows(runsJobs):
			return refuseVersion1()
		case s.core.Phase != musterv1.Phase_PHASE_RUNNING:
			return s.refusePhase()
		case q.Spec == nil:
			return refuseField(musterv1.Reason_REASON_INVALID, "spec", "the request has no job")
		}
		spec := s.asStoredJob(q)
		if out := s.checkJobSpec(spec, q.Spec.Environment); out != nil {
			return out
		}
		j := s.job(spec.Job)
		if j != nil && !j.hasEnded() {
			for i, role := range spec.Roles[:min(len(spec.Roles), len(j.rec.Spec.Roles))] {
				role.World = s.withUlimitsOf(j.rec.Spec.Roles[i].World, role.World)
				if s.follows(jobsRestartLikeWorlds) && j.rec.Spec.Roles[i].JobRestart == nil && !j.sharesRules() {
					role.JobRestart = nil // it was left out under the rules of that job
				}
			}
			return cmp.Or(checkSameJob(j, spec), s.submitted(j, false))
		}
		if j != nil && !q.ReplaceEnded {
			return refuse(musterv1.Reason_REASON_WORLD_ENDED, "job %s has ended (%s, generation %d): replace it, or choose another name",
				spec.Job, StatusName(j.rec.Condition.Status), j.rec.Generation)
		}
		awaited, failure, out := s.findDependencies(spec)
		if out = cmp.Or(out, s.checkJobNames(spec, j, q.ReplaceEnded), s.checkJobRoom(s.entry.rights.Team, nil, spec)); out != nil {
			return out
		}
		s.holdEnvironment(&musterv1.WorldSpec{Environment: q.Spec.Environment})
		if j != nil {
			s.dropJob(j, "was replaced")
		}
		first := spec.Roles[0].World
		signed := &musterv1.WorldRecord{Spec: &musterv1.WorldSpec{Exec: first.Exec, Environment: spec.Environment, Private: first.Private}}
		s.entry.rights.sign(signed)
		j = s.createJob(spec, signed, awaited, failure)
		s.settle()
		return s.submitted(j, true)
	})
}

// asStoredJob returns the spec of a request as the record of the job has it.
func (s *State) asStoredJob(q *musterv1.SubmitJobRequest) *musterv1.JobSpec {
	spec := proto.CloneOf(q.Spec)
	spec.Job = s.requestedJobName(q)
	if spec.Environment != nil {
		spec.Environment = &musterv1.Environment{Id: spec.Environment.Id}
	}
	for _, role := range spec.Roles {
		for _, v := range role.GetWorld().GetExec().GetSecrets() {
			v.SealedFor = q.Spec.Job
		}
	}
	return spec
}

// checkJobSpec refuses a job that cannot run, or has a role that could be no world.
func (s *State) checkJobSpec(spec *musterv1.JobSpec, environment *musterv1.Environment) *musterv1.Outcome {
	if refusal := ValidateJob(spec); refusal != nil {
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}
	}
	if n := proto.Size(spec); n > maxJobSpec {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec", "the job has %d bytes: at most %d", n, maxJobSpec)
	}
	if out := s.checkEnvironment(&musterv1.WorldSpec{Exec: spec.Roles[0].World.Exec, Environment: environment}); out != nil {
		return out
	}
	team := s.entry.rights.Team
	for i, role := range spec.Roles {
		u, _ := s.upsertOfRole(team, spec, role)
		out := cmp.Or(s.checkSpec(u.Spec), s.checkUploader(u.Spec), s.checkSecrets(u.Spec.Exec), s.checkPrivate(u.Spec))
		if out == nil { // these rely on a valid shape
			_, out = withLabels(u.Spec.World, nil, role.Labels)
			out = cmp.Or(out, s.checkTeamLimits(team, u.Spec))
		}
		if out != nil {
			BlameRole(out.GetRefusal(), spec, i)
			return out
		}
	}
	return nil
}

// BlameRole turns the refusal of a world into that of the i-th role of a job.
func BlameRole(r *musterv1.Refusal, spec *musterv1.JobSpec, i int) {
	if r.Field == "labels" {
		r.Field = roleField(i, r.Field)
	} else if r.Field != "" {
		r.Field = roleField(i, "world."+strings.TrimPrefix(r.Field, "spec."))
	}
	r.Message = clip("role " + spec.Roles[i].Name + ": " + r.Message)
}

// upsertOfRole returns the request that would create the first world of a role, with the defaults
// filled in. chosen is as for withProcsPerHost.
func (s *State) upsertOfRole(team string, spec *musterv1.JobSpec, role *musterv1.RoleSpec) (_ *musterv1.UpsertWorldRequest, chosen bool) {
	u := &musterv1.UpsertWorldRequest{Spec: proto.CloneOf(role.World)}
	u.Spec.World, u.Spec.Environment = ReplicaName(spec, role, 0), spec.Environment
	u, chosen = s.withProcsPerHost(nil, withSize(nil, u))
	return s.withTimeLimit(nil, team, u), chosen
}

// checkSameJob refuses a spec that differs from that of a living job.
func checkSameJob(j *job, spec *musterv1.JobSpec) *musterv1.Outcome {
	switch {
	case j.isEnding():
		return refuse(musterv1.Reason_REASON_WORLD_STOPPING, "job %s is stopping: wait until it has ended, then replace it", spec.Job)
	case !proto.Equal(j.rec.Spec, spec):
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.job",
			"job %s exists (generation %d) and differs: stop and replace it, or choose another name", spec.Job, j.rec.Generation)
	}
	return nil
}

// checkJobRoom refuses a job for which the tables or the limits of its team have no room. present
// is the record that it has so far, and may be nil.
func (s *State) checkJobRoom(team string, present *musterv1.JobRecord, spec *musterv1.JobSpec) *musterv1.Outcome {
	more, ranks := claimOf(&musterv1.JobRecord{Spec: spec}).plus(claimOf(present), -1), 0
	for i, role := range spec.Roles {
		n := int(replicasOf(role))
		if present != nil && present.Ended == 0 {
			n -= int(replicasOf(present.Spec.Roles[i]))
		}
		ranks += n * hostedRanks(role.World)
	}
	if total := s.jobs.claimed.tasks; total+more.tasks > maxLivingTasks {
		return refuse(musterv1.Reason_REASON_FULL, "the living arrays have %d tasks, and may have %d: wait until some have ended",
			total, maxLivingTasks)
	}
	tasksOf := func(team string) int { return s.claimOfTeam(team).tasks }
	if more.tasks > 0 {
		if out := s.checkShare("tasks", more.tasks, s.jobs.claimed.tasks, maxLivingTasks, tasksOf); out != nil {
			return out
		}
	}
	return cmp.Or(s.checkStages(team, spec), s.checkMoreWorlds(more.worlds), s.checkMemberShare(ranks))
}

// stagesOf returns for each role the set of roles that must complete before it is admitted, with
// one bit for each. Roles with equal sets are admitted together.
func stagesOf(spec *musterv1.JobSpec) []uint64 {
	stages := make([]uint64, len(spec.Roles))
	for changed := true; changed; {
		changed = false
		for i, role := range spec.Roles {
			for _, c := range role.After {
				k := roleIndex(spec, c.Role)
				stage := stages[i] | stages[k]
				if c.Until == untilCompleted {
					stage |= 1 << k
				}
				changed, stages[i] = changed || stage != stages[i], stage
			}
		}
	}
	return stages
}

// checkStages refuses roles that must run together, and that their team could never hold at once.
func (s *State) checkStages(team string, spec *musterv1.JobSpec) *musterv1.Outcome {
	stages := stagesOf(spec)
	for _, stage := range slices.Compact(slices.Sorted(slices.Values(stages))) {
		together := uint64(0)
		for i, role := range spec.Roles {
			if stages[i] != stage {
				continue
			}
			together |= 1 << i
			for _, c := range role.After {
				if k := roleIndex(spec, c.Role); c.Until == untilLive && stage&(1<<k) == 0 {
					together |= 1 << k
				}
			}
		}
		if out := s.checkRolesFit(team, spec, together); out != nil {
			return out
		}
	}
	return nil
}

// checkRolesFit is checkStages for one set of roles.
func (s *State) checkRolesFit(team string, spec *musterv1.JobSpec, roles uint64) *musterv1.Outcome {
	held := Holding{}.ByOwner(nil)
	var names []string
	for i, role := range spec.Roles {
		if roles&(1<<i) == 0 {
			continue
		}
		w, need := &musterv1.WorldRecord{Spec: role.World}, roomOfRank(role.World).Times(int(minSize(role.World))*int(replicasOf(role)))
		names = append(names, role.Name)
		if l := held.Exceeds(s.limitsOf(team), w, need); l != (Limit{}) {
			n := need.Slots
			if l.Unit == "GPU" {
				n = need.GPUs
			}
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, roleField(i, "replicas"),
				"job %s could never start: the replicas of %s run together and need %d %ss, and %s may hold %d; ask for fewer",
				spec.Job, printNames(names), l.Held+n, l.Unit, l.Holder(team), l.Most)
		}
		held = held.With(w, need)
	}
	return nil
}

// createJob adds a job of the caller. Its worlds are created when it is settled.
// createJob adds a job with the owner of signed. awaited and failure come from findDependencies.
func (s *State) createJob(
	spec *musterv1.JobSpec, signed *musterv1.WorldRecord, awaited []*musterv1.JobRecord_Awaited, failure string,
) *job {
	s.core.Generation++
	rec := &musterv1.JobRecord{
		Spec: spec, Generation: s.core.Generation, Awaited: awaited, Team: s.entry.rights.Team, Totals: s.newTotals(),
		Owner: signed.Owner, UnixUser: signed.UnixUser, OwnerSerial: signed.OwnerSerial, Unprivileged: signed.Unprivileged,
		Condition: &musterv1.Condition{
			Status: musterv1.Status_STATUS_PENDING, SinceNs: s.core.ClockNs, SinceUnixMs: s.entry.wallMs, Reason: "was submitted",
		},
	}
	if s.follows(jobsRestartLikeWorlds) {
		rec.Rules = s.core.MachineVersion
	}
	for range spec.Roles {
		rec.Roles = append(rec.Roles, &musterv1.JobRecord_Role{})
	}
	j := s.addJob(rec)
	s.addDependent(j)
	s.emitJob(j, 0, rec.Condition.Reason)
	s.touchJob(j)
	if failure != "" {
		s.endJobLater(j, failed(failure))
	}
	return j
}

func (s *State) submitted(j *job, changed bool) *musterv1.Outcome {
	answer := &musterv1.SubmitJobResponse{Job: j.name(), Generation: j.rec.Generation, Changed: changed, Number: s.core.Number}
	switch {
	case j.hasEnded():
		answer.Note = "has failed: " + j.rec.Condition.Reason
	case len(j.rec.Awaited) > 0:
		answer.Note = j.rec.Condition.Reason
	}
	return &musterv1.Outcome{Body: &musterv1.Outcome_SubmitJob{SubmitJob: answer}}
}

// Jobs and worlds share one namespace. A job holds its own name and those of all worlds that it can
// have, also after a scale or a retry. It holds them as long as its record exists, so it never
// finds a name taken.

// cutNumber divides a name as ReplicaName has joined it; ok is false if it has another form.
func cutNumber(name string) (stem string, number uint32, ok bool) {
	i := strings.LastIndexByte(name, '-')
	n, err := strconv.ParseUint(name[i+1:], 10, 32)
	if i < 0 || err != nil || strconv.FormatUint(n, 10) != name[i+1:] {
		return "", 0, false
	}
	return name[:i], uint32(n), true
}

// jobWithName returns the job that holds a name; nil if none does.
func (s *State) jobWithName(name string) *job {
	if j := s.job(name); j != nil || len(s.jobs.byStem) == 0 {
		return j
	}
	if p, ok := s.partWithName(name); ok {
		return p.role.job
	}
	return nil
}

// refuseNameOfJob refuses to create a world with a name that a job holds.
func (s *State) refuseNameOfJob(name string) *musterv1.Outcome {
	j := s.jobWithName(name)
	if j == nil {
		return nil
	}
	remedy := "choose another name"
	switch {
	case j.isArray() && name != j.name():
		remedy = "run failed tasks again with `muster job retry`, or choose another name"
	case j.hasEnded():
		remedy = "delete that job, or choose another name"
	}
	return refuseField(musterv1.Reason_REASON_ALREADY_EXISTS, "world", "cannot create world %s: the name belongs to job %s; %s",
		name, j.name(), remedy)
}

// checkJobNames refuses a new job if a name that it would hold is taken. replaced is the ended job
// of its name, and may be nil.
func (s *State) checkJobNames(spec *musterv1.JobSpec, replaced *job, replaceEnded bool) *musterv1.Outcome {
	name, what := s.takenName(spec, replaced, replaceEnded)
	if name == "" {
		return nil
	}
	if !s.coversName(s.entry.rights, name) {
		what = "another team"
	}
	return refuseField(musterv1.Reason_REASON_ALREADY_EXISTS, "spec.job",
		"cannot submit job %s: it needs the name %s, which belongs to %s; choose another name", spec.Job, name, what)
}

// takenName returns a name that a new job needs, and what has it; empty if all are free.
func (s *State) takenName(spec *musterv1.JobSpec, replaced *job, replaceEnded bool) (name, what string) {
	if other := s.jobWithName(spec.Job); other != nil && other != replaced {
		return spec.Job, "job " + other.name()
	}
	if s.latestRecord(spec.Job) != nil {
		return spec.Job, "a world until that is deleted"
	}
	stems := map[string]bool{}
	for _, role := range spec.Roles {
		stems[stemOf(spec, role)] = true
	}
	needs := func(name string) bool {
		stem, number, ok := cutNumber(name)
		if !ok || !stems[stem] || spec.Array == nil {
			return ok && stems[stem] && number < MaxReplicas
		}
		_, isTask := positionOfTask(spec.Array, number)
		return isTask
	}
	r := s.entry.rights
	for _, rec := range s.ended {
		if needs(rec.World) && (!replaceEnded || !r.covers(rec.Team) || !r.mayChange(rec)) {
			return rec.World, "an ended world until that is deleted or replaced"
		}
	}
	for _, role := range spec.Roles {
		stem := stemOf(spec, role)
		if other := s.jobs.byStem[stem]; other != nil && other.job != replaced {
			return ReplicaName(other.job.rec.Spec, other.spec(), other.numberAt(0)), "job " + other.job.name()
		}
		if name, what := s.takenWithPrefix(stem+"-", needs); name != "" {
			return name, what
		}
	}
	return "", ""
}

// takenWithPrefix returns a needed name of a living world, a job or a Detached member.
func (s *State) takenWithPrefix(prefix string, needs func(name string) bool) (found, what string) {
	visit := func(name, holder string) (more bool) {
		if needs(name) {
			found, what = name, holder
		}
		return found == "" && strings.HasPrefix(name, prefix)
	}
	s.names.Ascend(prefix, func(name string) bool { return visit(name, "a world") })
	s.jobs.byName.Ascend(prefix, func(name string, _ *job) bool { return visit(name, "a job") })
	for from, more := prefix, true; more; { // one visit for each name, however many ranks it has
		more = false
		s.inOrder.Ascend(id.Worker(from, 0), func(m id.Seat) bool {
			from, more = m.World+"\x00", visit(m.World, "a Detached member")
			return false
		})
	}
	return found, what
}

// requestedJobName returns the name of the job that a request is about.
func (s *State) requestedJobName(q *musterv1.SubmitJobRequest) string {
	return s.requestedName(&musterv1.UpsertWorldRequest{
		Spec: &musterv1.WorldSpec{World: q.GetSpec().GetJob()}, Numbered: q.GetNumbered(), AfterNumber: q.AfterNumber,
	})
}

// Callers have the same rights to a job as to a world. In addition, the pass of a replica reads its
// job and the other living worlds of that job.

// seesJob reports whether the caller may read a generation of a job.
func (r Rights) seesJob(team string, generation uint64) bool {
	if r.is(musterv1.Caller_KIND_PASS) {
		return r.job == generation
	}
	return (r.has(roleReader) || r.Role == roleProc) && r.covers(team) && r.World == ""
}

// visibleJob returns a job that the caller may read; nil if there is none. Generation 0 means any.
func (s *State) visibleJob(r Rights, name string, generation uint64) *job {
	j := s.job(name)
	if j == nil || generation != 0 && generation != j.rec.Generation || !r.seesJob(j.rec.Team, j.rec.Generation) {
		return nil
	}
	return j
}

// isInJobOfPass reports whether the caller is a pass, and a living world belongs to its job.
func (s *State) isInJobOfPass(r Rights, generation uint64) bool {
	if r.job == 0 {
		return false
	}
	w := s.byGeneration[generation]
	return w != nil && w.rec.Replica.GetGeneration() == r.job
}

// asWorld returns what the rules about owners read of a world, for a job.
func (j *job) asWorld() *musterv1.WorldRecord {
	return &musterv1.WorldRecord{
		World: j.name(), Team: j.rec.Team, Owner: j.rec.Owner, UnixUser: j.rec.UnixUser, OwnerSerial: j.rec.OwnerSerial,
		Spec: &musterv1.WorldSpec{Environment: j.rec.Spec.Environment, Private: j.isPrivate()},
	}
}

// aboutJob rewords a refusal of those rules, which may be nil.
func aboutJob(refusal *musterv1.Refusal) *musterv1.Refusal {
	if refusal != nil {
		refusal.Message = strings.Replace(refusal.Message, " world ", " job ", 1)
	}
	return refusal
}

func (s *State) permitSubmitJob(r Rights, q *musterv1.SubmitJobRequest) *musterv1.Refusal {
	name := s.requestedJobName(q)
	if !r.has(roleUser) {
		return r.need(false, "submit job "+name, s.leastCreator())
	}
	if !s.coversName(r, name) {
		return nameTaken("submit job", name)
	}
	if j := s.job(name); j != nil && !r.mayChange(j.asWorld()) {
		return notAllowed("cannot submit job %s: the name belongs to %s; choose another name", name, cmp.Or(j.rec.Owner, "an operator"))
	}
	if j := s.job(name); j != nil && !j.hasEnded() && r.PermitPrivate("submit", j.asWorld()) != nil { // as in permitName
		return privateName("submit job", j.asWorld())
	}
	return r.permitPriorities(q.GetSpec())
}

func (r Rights) permitPriorities(spec *musterv1.JobSpec) *musterv1.Refusal {
	isUrgent := slices.ContainsFunc(spec.GetRoles(), func(role *musterv1.RoleSpec) bool { return role.GetWorld().GetPriority() > 0 })
	return r.need(!isUrgent || r.IsAdmin(), "set a priority above 0", roleOperator)
}

func (s *State) permitChangeJob(r Rights, q *musterv1.ChangeJobRequest) *musterv1.Refusal {
	j := s.job(q.GetJob())
	switch {
	case !r.has(roleUser):
		return r.need(false, "change job "+q.GetJob(), roleOperator)
	case j == nil:
		return nil
	case !r.seesJob(j.rec.Team, j.rec.Generation):
		return refuseNoJob(q.GetJob()).GetRefusal()
	case q.GetRetry() != nil || q.GetAgain() != nil: // as for a world that runs again
		return aboutJob(cmp.Or(r.permitOwn("retry", j.asWorld()), r.permitActAs("retry", j.asWorld())))
	}
	return aboutJob(r.permitOwn("change", j.asWorld()))
}

// resealJob replaces a ciphertext in a job and in its worlds. The job may have created some of
// those after the leader listed the ciphertexts.
func (s *State) resealJob(q *musterv1.Reseal) {
	j := s.job(q.World)
	if j == nil || proto.Size(q.After) != proto.Size(q.Before) {
		return
	}
	index := func(spec *musterv1.WorldSpec) int {
		return slices.IndexFunc(spec.GetExec().GetSecrets(), func(v *musterv1.SecretVariable) bool { return proto.Equal(v, q.Before) })
	}
	for _, r := range j.roles {
		if i := index(r.spec().World); i >= 0 {
			s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec.Roles[r.index].World.Exec.Secrets[i] = q.After })
		}
	}
	recs := slices.Clone(s.ended)
	for _, w := range j.worlds() {
		recs = append(recs, w.rec)
	}
	for _, w := range recs {
		if i := index(w.Spec); i >= 0 && w.Replica.GetGeneration() == j.rec.Generation {
			s.updateRecord(w.Generation, func(rec *musterv1.WorldRecord) { rec.Spec.Exec.Secrets[i] = q.After })
		}
	}
}
