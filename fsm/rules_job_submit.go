package fsm

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file decides whether the cluster accepts a job, and creates its record. It also defines
// which names belong to a job, and who may read or change a job.
//
// A submission passes these steps in order. The first refusal is the answer, and leaves the jobs
// unchanged.
//
//  1. permitSubmitJob checks the rights of the caller, before the command is applied.
//  2. The rules must know jobs, and the system must be running.
//  3. checkJobSpec checks the spec, and checks each role as if it were a new world.
//  4. If a living job has the name, confirmLivingJob accepts an equal spec, and nothing changes.
//     If an ended job has the name, the request must ask to replace that job.
//  5. The dependencies must exist, the names must be free (checkJobNames), and the tables and the
//     team must have room (checkJobRoom).
//  6. createJob stores the record. The job creates its worlds when it is settled.
//
// A job creates some of its worlds long after its submission, when no caller could react to a
// refusal. So step 5 checks their names and their room in advance. In the table of worlds, an array
// is sure of room for only one task at a time. The limits of a team are checked as if it ran
// nothing else. For example, with a limit of 8 GPUs, two roles of 6 are refused, unless one awaits
// the completion of the other.
//
// A dependency that has already ended in the wrong way is no refusal: the job is created, and fails
// at once. In step 4, a job that is stopping refuses even an equal spec.
//
// Jobs and worlds share one namespace. A job has its own name, and the names of all worlds that it
// can have, also after a scale or a retry. These names belong to the job as long as its record
// exists, so it never finds a name taken.
//
// The script jobs_refusals.txt shows refusals, names and rights. jobs_teams.txt shows the limits of
// teams, and upgrade_job_again.txt shows a repeated submission across an upgrade.

// applySubmitJob creates a job, or confirms that the living job is as the request wants it.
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
		n := s.nameJob(s.entry.rights, q)
		spec := asStoredJob(q, n)
		s.giveRolesDefaults(spec, s.entry.rights.Team)
		if out := s.checkJobSpec(spec, q.Spec.Environment); out != nil {
			return out
		}
		present := s.job(spec.Job)
		switch {
		case present != nil && !present.hasEnded():
			return s.confirmLivingJob(present, spec)
		case present != nil && !q.ReplaceEnded:
			return refuse(musterv1.Reason_REASON_WORLD_ENDED,
				"job %s has ended (%s, generation %d): replace it, or choose another name",
				spec.Job, StatusName(present.rec.Condition.Status), present.rec.Generation)
		}
		return s.withGenerationOf(n, func() *musterv1.Outcome { return s.submitNewJob(q, spec, present) })
	})
}

// asStoredJob returns the spec of a request as the record of the job has it. That spec has the
// final name, and only the id of the environment.
func asStoredJob(q *musterv1.SubmitJobRequest, n naming) *musterv1.JobSpec {
	spec := proto.CloneOf(q.Spec)
	spec.Job = n.name
	if n.short != "" {
		spec.Roles[0].Labels = n.addLabel(spec.Roles[0].Labels)
	}
	// JobRecord.awaited holds the generations for this run. `again` waits for the latest runs.
	for _, d := range spec.After {
		d.Generation = 0
	}
	if spec.Environment != nil {
		// Omits Variables, Sealed, Fingerprint, Script: the state stores the content once, by its id.
		spec.Environment = &musterv1.Environment{Id: spec.Environment.Id}
	}
	// The ciphertexts are bound to the name in the request, but the worlds will have other names.
	for _, role := range spec.Roles {
		for _, v := range role.GetWorld().GetExec().GetSecrets() {
			v.SealedFor = q.Spec.Job
		}
	}
	return spec
}

// maxJobSpec bounds the spec of a job, in bytes. It leaves room for the fields that the spec of a
// world has beyond that of its role.
const maxJobSpec = MaxRequest - 4*MaxName

// checkJobSpec refuses a job that cannot run, or has a role whose worlds the cluster would refuse.
// environment comes from the request, since spec has only its id.
func (s *State) checkJobSpec(spec *musterv1.JobSpec, environment *musterv1.Environment) *musterv1.Outcome {
	if refusal := ValidateJob(spec); refusal != nil {
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}
	}
	if n := proto.Size(spec); n > maxJobSpec {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec", "the job has %d bytes: at most %d", n, maxJobSpec)
	}
	// All roles share the environment and have a program, so the first role stands for all.
	// Omits 34 fields.
	withEnvironment := &musterv1.WorldSpec{Exec: spec.Roles[0].World.Exec, Environment: environment}
	if out := s.checkEnvironment(withEnvironment); out != nil {
		return out
	}
	for i, role := range spec.Roles {
		if out := s.checkRoleAsWorld(spec, role); out != nil {
			BlameRole(out.GetRefusal(), spec, i)
			return out
		}
	}
	return nil
}

// checkRoleAsWorld refuses a role if the caller could not create one of its worlds directly.
func (s *State) checkRoleAsWorld(spec *musterv1.JobSpec, role *musterv1.RoleSpec) *musterv1.Outcome {
	team := s.entry.rights.Team
	u, _ := s.upsertOfRole(s.presentTerms(team), spec, role)
	out := cmp.Or(s.checkSpec(u.Spec), s.checkUploader(u.Spec), s.checkSecrets(u.Spec.Exec), s.checkPrivate(u.Spec))
	if out != nil {
		return out
	}
	// cmp.Or runs all its checks. So these come separately, because they rely on a valid shape.
	_, invalidLabels := withLabels(u.Spec.World, nil, role.Labels)
	return cmp.Or(invalidLabels, s.checkTeamLimits(team, s.entry.rights.owner(), u.Spec))
}

// upsertOfRole returns the request that would create the first world of a role, with the time limit
// of some terms. chosen reports whether the role leaves the procs per host to the cluster.
func (s *State) upsertOfRole(
	terms *musterv1.JobRecord_Terms, spec *musterv1.JobSpec, role *musterv1.RoleSpec,
) (_ *musterv1.UpsertWorldRequest, chosen bool) {
	u := &musterv1.UpsertWorldRequest{Spec: proto.CloneOf(role.World)}
	u.Spec.World = ReplicaName(spec, role, 0)
	u.Spec.Environment = spec.Environment
	u = withElasticShape(nil, u)
	u, chosen = s.withProcsPerHost(nil, u)
	if u.Spec.Exec != nil && !OnlyReserved(u.Spec) {
		u.Spec.TimeLimitNs = cmp.Or(u.Spec.TimeLimitNs, terms.TimeLimitNs)
	}
	return u, chosen
}

// confirmLivingJob answers the submission of a job that already lives. The spec must equal the
// stored one, apart from three fields, which confirmLivingJob aligns in spec before it compares.
func (s *State) confirmLivingJob(j *job, spec *musterv1.JobSpec) *musterv1.Outcome {
	for i := range min(len(spec.Roles), len(j.rec.Spec.Roles)) {
		role, stored := spec.Roles[i], j.rec.Spec.Roles[i]
		// A repeated request may have other ulimits.
		role.World = s.withUlimitsOf(stored.World, role.World)
		// The defaults of the team may have changed since the first request.
		role.World = s.withDefaultsOf(stored.World, role.World)
		// Clients leave JobRestart out under older rules, and send it after the upgrade.
		if s.follows(jobsRestartLikeWorlds) && stored.JobRestart == nil && !j.restartsLikeWorld() {
			role.JobRestart = nil
		}
	}
	if out := checkSameJob(j, spec); out != nil {
		return out
	}
	return s.answerSubmitJob(j, false)
}

// checkSameJob refuses a repeated submission if the living job is about to end, or has another
// spec.
func checkSameJob(j *job, spec *musterv1.JobSpec) *musterv1.Outcome {
	switch {
	case j.isEnding():
		return refuse(musterv1.Reason_REASON_WORLD_STOPPING,
			"job %s is stopping: wait until it has ended, then replace it", spec.Job)
	case !proto.Equal(j.rec.Spec, spec):
		out := refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.job",
			"job %s exists (generation %d) and differs: stop and replace it, or choose another name",
			spec.Job, j.rec.Generation)
		return refuseWith(out, musterv1.Detail_CODE_SPEC_DIFFERS, spec.Job)
	}
	return nil
}

// submitNewJob runs the last checks, and creates a job that belongs to the caller. replaced is the
// ended job of that name, and may be nil.
func (s *State) submitNewJob(q *musterv1.SubmitJobRequest, spec *musterv1.JobSpec, replaced *job) *musterv1.Outcome {
	// Omits Roles, Primary, Array, AfterNamesakes.
	asked := &musterv1.JobSpec{Job: spec.Job, After: q.Spec.After, Environment: spec.Environment}
	awaited, failure, unknownDependency := s.findDependencies(asked)
	nameIsTaken := s.checkJobNames(spec, replaced, q.ReplaceEnded)
	lacksRoom := s.checkJobRoom(s.entry.rights.Team, s.entry.rights.owner(), nil, spec)
	lacksSpace := s.checkEnvironmentSpace(q.Spec.Environment)
	deferral, badDeferral := s.deferralOfSubmission(q.Deferral)
	if out := cmp.Or(unknownDependency, nameIsTaken, lacksRoom, lacksSpace, badDeferral); out != nil {
		return out
	}
	s.addEnvironmentReference(&musterv1.WorldSpec{Environment: q.Spec.Environment})
	if replaced != nil {
		s.dropJob(replaced, "was replaced")
	}
	signed := s.entry.rights.signJob(spec)
	s.noteOrigin(signed)
	signed.Team = s.entry.rights.Team
	s.giveAccount(signed)
	signed.Totals = &musterv1.Totals{Submitter: q.Submitter}
	j := s.createJob(spec, signed, s.presentTerms(s.entry.rights.Team), awaited, failure)
	if deferral != nil {
		s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Deferral = deferral })
	}
	s.settle()
	return s.answerSubmitJob(j, true)
}

// signJob returns the fields that make the caller the owner of a new job. setOwnerOf fills them
// into the record of a world, so signJob passes a record with just the parts that it reads.
func (r Rights) signJob(spec *musterv1.JobSpec) *musterv1.WorldRecord {
	first := spec.Roles[0].World
	signed := &musterv1.WorldRecord{
		// Omits 33 fields.
		Spec: &musterv1.WorldSpec{Exec: first.Exec, Environment: spec.Environment, Private: first.Private},
	}
	r.setOwnerOf(signed)
	return signed
}

// createJob adds a job with the caller's team and the owner of signed. Its worlds are created when
// it is settled. awaited and failure come from findDependencies. If failure is not nil, a
// dependency has already ended in the wrong way, and the job fails without creating a world.
func (s *State) createJob(
	spec *musterv1.JobSpec, signed *musterv1.WorldRecord, terms *musterv1.JobRecord_Terms,
	awaited []*musterv1.JobRecord_Awaited, failure *musterv1.Condition,
) *job {
	s.core.Generation++
	rec := &musterv1.JobRecord{
		Spec:         spec,
		Generation:   s.core.Generation,
		Awaited:      awaited,
		Team:         s.entry.rights.Team,
		Totals:       s.newTotals(),
		Owner:        signed.Owner,
		UnixUser:     signed.UnixUser,
		OwnerSerial:  signed.OwnerSerial,
		Unprivileged: signed.Unprivileged,
		FromNonAdmin: signed.FromNonAdmin,
		AccountId:    signed.AccountId,
		Condition: &musterv1.Condition{
			Status:      musterv1.Status_STATUS_PENDING,
			SinceNs:     s.core.ClockNs,
			SinceUnixMs: s.entry.wallMs,
			Reason:      "was submitted",
		},
	}
	rec.AwaitsNamesakes = spec.AfterNamesakes
	rec.PriorityByAllowance = s.restsOnAllowance(rec.Team, rec.Owner, highestPriority(spec))
	if submitter := s.keptSubmitter(signed.Owner, signed.Totals.GetSubmitter()); submitter != "" {
		rec.Totals.Submitter = submitter
	}
	if s.follows(jobsRestartLikeWorlds) {
		rec.Rules = s.core.MachineVersion // job.follows reads this version, also after an upgrade
	}
	if s.follows(jobsKeepTerms) {
		rec.Terms = terms
	}
	for range spec.Roles {
		rec.Roles = append(rec.Roles, &musterv1.JobRecord_Role{})
	}
	j := s.addJob(rec)
	s.addDependent(j)
	s.emitJob(j, 0, rec.Condition.Reason)
	s.touchJob(j)
	if failure != nil {
		s.endJobLater(j, failure)
	}
	return j
}

// answerSubmitJob returns the answer to an accepted submission. Its note explains why the job does
// not start: it has failed at once, waits for other jobs, or is deferred.
func (s *State) answerSubmitJob(j *job, changed bool) *musterv1.Outcome {
	answer := &musterv1.SubmitJobResponse{
		Job: j.name(), Generation: j.rec.Generation, Changed: changed, Number: s.core.Number,
	}
	switch {
	case j.hasEnded():
		answer.Note = "has failed: " + j.rec.Condition.Reason
	case j.awaitsOthers(), j.rec.Deferral != nil && changed:
		answer.Note = j.rec.Condition.Reason
	}
	return &musterv1.Outcome{Body: &musterv1.Outcome_SubmitJob{SubmitJob: answer}}
}

// The names of a job. Each role has its stem with every number below MaxReplicas, since a scale can
// add replicas. An array has only the names of its tasks. No two jobs share a stem.

// checkJobNames refuses a new job if a name that it needs is taken. replaced is the ended job of
// its name, and may be nil. A caller learns nothing about the holder of a name in another team.
func (s *State) checkJobNames(spec *musterv1.JobSpec, replaced *job, replaceEnded bool) *musterv1.Outcome {
	name, holder := s.takenName(s.entry.rights, spec, replaced, replaceEnded)
	if name == "" {
		return nil
	}
	isOfOtherTeam := !s.coversName(s.entry.rights, name)
	if isOfOtherTeam {
		holder = "another team"
	}
	out := refuseField(musterv1.Reason_REASON_ALREADY_EXISTS, "spec.job",
		"cannot submit job %s: it needs the name %s, which belongs to %s; choose another name", spec.Job, name, holder)
	if isOfOtherTeam {
		return refuseWith(out, musterv1.Detail_CODE_NAME_OF_OTHER_TEAM, name)
	}
	return out
}

// takenName returns a taken name that a new job needs, and describes its holder. Both are empty if
// all names are free. With replaceEnded, the job may use the names of ended worlds for its own
// worlds, if the caller may change those. The name of the job itself must be that of no world.
func (s *State) takenName(r Rights, spec *musterv1.JobSpec, replaced *job, replaceEnded bool) (name, holder string) {
	if other := s.jobWithName(spec.Job); other != nil && other != replaced {
		return spec.Job, "job " + other.name()
	}
	if s.latestRecord(spec.Job) != nil {
		return spec.Job, s.jobText("a world until that is deleted")
	}
	stems := map[string]bool{}
	for _, role := range spec.Roles {
		stems[stemOf(spec, role)] = true
	}
	needs := func(name string) bool { return isWorldNameOfJob(spec, stems, name) }
	for _, rec := range s.ended {
		if !needs(rec.World) {
			continue
		}
		mayReplace := replaceEnded && r.covers(rec.Team) && r.mayChange(rec)
		if !mayReplace {
			return rec.World, s.jobText("an ended world until that is deleted or replaced")
		}
	}
	for _, role := range spec.Roles {
		stem := stemOf(spec, role)
		if other := s.jobs.byStem[stem]; other != nil && other.job != replaced {
			return ReplicaName(other.job.rec.Spec, other.spec(), other.numberAt(0)), "job " + other.job.name()
		}
		if name, holder := s.takenWithPrefix(stem+"-", needs); name != "" {
			return name, holder
		}
	}
	return "", ""
}

// isWorldNameOfJob reports whether a job with this spec can ever have a world of a name. stems has
// the stems of all its roles.
func isWorldNameOfJob(spec *musterv1.JobSpec, stems map[string]bool, name string) bool {
	stem, number, ok := splitReplicaName(name)
	if !ok || !stems[stem] {
		return false
	}
	if spec.Array == nil {
		return number < MaxReplicas
	}
	_, isTask := positionOfTask(spec.Array, number)
	return isTask
}

// takenWithPrefix returns a needed name that a living world, a job or a Detached member has, and
// describes its holder. Both are empty if there is none.
//
// It scans the three indexes in turn, from the prefix on. A scan stops at the first name without
// the prefix, or once any scan has found a name. Each scan still tests the name at which it stops,
// so a later scan can replace the result of an earlier one.
func (s *State) takenWithPrefix(prefix string, needs func(name string) bool) (taken, holder string) {
	visit := func(name, kind string) (more bool) {
		if needs(name) {
			taken, holder = name, kind
		}
		return taken == "" && strings.HasPrefix(name, prefix)
	}
	s.names.Ascend(prefix, func(name string) bool { return visit(name, s.jobText("a world")) })
	s.jobs.byName.Ascend(prefix, func(name string, _ *job) bool { return visit(name, "a job") })
	// A name may have many Detached ranks. So each round visits one seat, and then skips that name.
	from := prefix
	for more := true; more; {
		more = false
		s.detachedInOrder.Ascend(id.Worker(from, 0), func(seat id.Seat) bool {
			more = visit(seat.World, "a Detached member")
			from = seat.World + "\x00" // the least string after that name
			return false
		})
	}
	return taken, holder
}

// jobWithName returns the job to which a name belongs, as its own name or as that of one of its
// worlds; nil if there is none.
func (s *State) jobWithName(name string) *job {
	if j := s.job(name); j != nil {
		return j
	}
	if len(s.jobs.byStem) == 0 { // there are no jobs, so the name need not be parsed
		return nil
	}
	if p, ok := s.partWithName(name); ok {
		return p.role.job
	}
	return nil
}

// refuseNameOfJob refuses to create a world with a name that belongs to a job. It returns nil for
// any other name.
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
	return s.refuseJobField(musterv1.Reason_REASON_ALREADY_EXISTS, "world",
		"cannot create world %s: the name belongs to job %s; %s", name, j.name(), remedy)
}

// Room for a job. The tables of the state must have room for it beside the other jobs and worlds.
// The limits of its team are checked as if the team ran nothing else, since worlds can wait.

// maxLivingTasks bounds the tasks of all living arrays.
const maxLivingTasks = 16 * MaxTasks

// checkJobRoom refuses a job for which the tables or the limits of its team have no room. present
// is the record of a job that is scaled or retried, and nil for a new job. Only the growth beyond a
// living record needs room in the tables.
func (s *State) checkJobRoom(team, owner string, present *musterv1.JobRecord, spec *musterv1.JobSpec) *musterv1.Outcome {
	more := footprintOfJob(&musterv1.JobRecord{Spec: spec}).plus(footprintOfJob(present), -1)
	moreRanks := 0
	for i, role := range spec.Roles {
		moreReplicas := int(replicasOf(role))
		if present != nil && present.Ended == 0 {
			moreReplicas -= int(replicasOf(present.Spec.Roles[i]))
		}
		moreRanks += moreReplicas * hostedRanks(role.World)
	}
	if out := s.checkMoreTasks(more.tasks); out != nil {
		return out
	}
	return cmp.Or(s.checkStages(team, owner, spec), s.checkMoreWorlds(more.worlds), s.checkMemberShare(moreRanks))
}

// checkMoreTasks refuses more tasks if they exceed maxLivingTasks, or the share of the caller's
// team in it.
func (s *State) checkMoreTasks(more int) *musterv1.Outcome {
	total := s.jobs.footprint.tasks
	if total+more > maxLivingTasks {
		return refuse(musterv1.Reason_REASON_FULL,
			"the living arrays have %d tasks, and may have %d: wait until some have ended", total, maxLivingTasks)
	}
	if more <= 0 {
		return nil
	}
	tasksOfTeam := func(team string) int { return s.footprintOfTeam(team).tasks }
	return s.checkShare("tasks", more, total, maxLivingTasks, tasksOfTeam)
}

// checkStages refuses a job whose roles must run together, if the limits of its team could never
// allow that.
func (s *State) checkStages(team, owner string, spec *musterv1.JobSpec) *musterv1.Outcome {
	stages := stagesOf(spec)
	distinct := slices.Compact(slices.Sorted(slices.Values(stages)))
	for _, stage := range distinct {
		if out := s.checkRolesFit(team, owner, spec, rolesRunningInStage(spec, stages, stage)); out != nil {
			return out
		}
	}
	return nil
}

// stagesOf returns the stage of each role. A stage is the set of roles that must complete before
// the role is admitted, with bit i for the i-th role. Roles with equal stages are admitted
// together.
//
// A role inherits the stage of each role for which it waits. If it waits for the completion of that
// role, its stage also contains that role.
func stagesOf(spec *musterv1.JobSpec) []uint64 {
	stages := make([]uint64, len(spec.Roles))
	for changed := true; changed; {
		changed = false
		for i, role := range spec.Roles {
			for _, c := range role.After {
				awaited := roleIndex(spec, c.Role)
				stage := stages[i] | stages[awaited]
				if c.Until == untilCompleted {
					stage |= 1 << awaited
				}
				if stage != stages[i] {
					stages[i] = stage
					changed = true
				}
			}
		}
	}
	return stages
}

// rolesRunningInStage returns the set of roles that run together in a stage. These are the roles of
// the stage, and the roles that they need live. stages comes from stagesOf.
func rolesRunningInStage(spec *musterv1.JobSpec, stages []uint64, stage uint64) (running uint64) {
	for i, role := range spec.Roles {
		if stages[i] != stage {
			continue
		}
		running |= 1 << i
		for _, c := range role.After {
			awaited := roleIndex(spec, c.Role)
			hasCompletedByThen := stage&(1<<awaited) != 0
			if c.Until == untilLive && !hasCompletedByThen {
				running |= 1 << awaited
			}
		}
	}
	return running
}

// checkRolesFit refuses a set of roles whose replicas together exceed the limits of a team, even if
// the team runs nothing else. Elastic worlds count with their least size. The refusal names the
// roles up to the first one that no longer fits.
func (s *State) checkRolesFit(team, owner string, spec *musterv1.JobSpec, roles uint64) *musterv1.Outcome {
	allocation := Holding{}.ByOwner(nil) // so that the limits for each user apply too
	var names []string
	for i, role := range spec.Roles {
		if roles&(1<<i) == 0 {
			continue
		}
		names = append(names, role.Name)
		// One record stands for all replicas.
		rec := &musterv1.WorldRecord{Spec: role.World, Owner: owner}
		ranks := int(minSize(role.World)) * int(replicasOf(role))
		need := roomOfRank(role.World).Times(ranks)
		if limit := allocation.Exceeds(s.limitsOf(team), rec, need); limit != (Limit{}) {
			amount := need.Slots
			if limit.Unit == "GPU" {
				amount = need.GPUs
			}
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, roleField(i, "replicas"),
				"job %s could never start: the replicas of %s run together and need %d %ss, and %s may hold %d; ask for fewer",
				spec.Job, printNames(names), limit.Held+amount, limit.Unit, limit.Holder(team), limit.Most)
		}
		allocation = allocation.With(rec, need)
	}
	return nil
}

// Rights to a job. Callers have the same rights to a job as to a world. In addition, the pass of a
// replica reads its job and the other living worlds of that job.

// permitSubmitJob refuses a caller that may not submit jobs, use the requested name, or set the
// priorities of the spec.
func (s *State) permitSubmitJob(r Rights, q *musterv1.SubmitJobRequest) *musterv1.Refusal {
	name := s.nameJob(r, q).name
	if !r.hasRole(roleUser) {
		return r.permitIf(false, "submit job "+name, s.leastRoleToCreate())
	}
	if !s.coversName(r, name) {
		return nameTaken("submit job", name)
	}
	if j := s.job(name); j != nil {
		rec := j.asWorld()
		if !r.mayChange(rec) || (!j.hasEnded() && s.mayNotGuess(r, rec)) {
			refusal := notAllowed("cannot submit job %s: the name belongs to %s; choose another name",
				name, cmp.Or(j.rec.Owner, "an operator"))
			return withDetail(refusal, musterv1.Detail_CODE_NAME_OF_OTHER_OWNER, name)
		}
		// The answer to a repeated submission would confirm a guess of a private spec.
		if !j.hasEnded() && r.PermitPrivate("submit", rec) != nil {
			return privateNameTaken("submit job", rec)
		}
	}
	return s.permitPriority(r, r.Team, r.owner(), highestPriority(q.GetSpec()))
}

// permitChangeJob refuses a caller that may not change a job. A caller that does not see the job
// gets the same refusal as for an unknown name.
func (s *State) permitChangeJob(r Rights, q *musterv1.ChangeJobRequest) *musterv1.Refusal {
	j := s.job(q.GetJob())
	switch {
	case !r.hasRole(roleUser):
		return r.permitIf(false, "change job "+q.GetJob(), roleOperator)
	case j == nil:
		return nil // the command itself refuses an unknown name
	case !r.seesJob(j.rec.Team, j.rec.Generation):
		return refuseNoJob(q.GetJob()).GetRefusal()
	case q.GetRetry() != nil || q.GetAgain() != nil:
		// These changes start programs as the owner, so they need the rights to run a world again.
		return rewordForJob(cmp.Or(r.permitOwn("retry", j.asWorld()), r.permitActAs("retry", j.asWorld())))
	}
	return rewordForJob(r.permitOwn("change", j.asWorld()))
}

// asWorld returns a job as the record of a world, so that the rules about the owners of worlds
// apply to it. The record has only the fields that those rules read.
func (j *job) asWorld() *musterv1.WorldRecord {
	return &musterv1.WorldRecord{
		World:       j.name(),
		Team:        j.rec.Team,
		Owner:       j.rec.Owner,
		UnixUser:    j.rec.UnixUser,
		OwnerSerial: j.rec.OwnerSerial,
		AccountId:   j.rec.AccountId,
		Totals:      j.rec.Totals, // for the submitter
		Spec:        &musterv1.WorldSpec{Environment: j.rec.Spec.Environment, Private: j.isPrivate()},
	}
}

// seesJob reports whether the caller may read a generation of a job. A pass reads only its own job.
// Any other caller that is restricted to one world reads no job.
func (r Rights) seesJob(team string, generation uint64) bool {
	if r.isKind(musterv1.Caller_KIND_PASS) {
		return r.job == generation
	}
	mayRead := r.hasRole(roleReader) || r.Role == roleProc
	return mayRead && r.covers(team) && r.World == ""
}

// visibleJob returns a job that the caller may read; nil if there is none. Generation 0 means any.
func (s *State) visibleJob(r Rights, name string, generation uint64) *job {
	j := s.job(name)
	if j == nil {
		return nil
	}
	isWanted := generation == 0 || generation == j.rec.Generation
	if !isWanted || !r.seesJob(j.rec.Team, j.rec.Generation) {
		return nil
	}
	return j
}

// isInJobOfPass reports whether the caller is a pass, and the living world of a generation belongs
// to the job of that pass.
func (s *State) isInJobOfPass(r Rights, generation uint64) bool {
	if r.job == 0 {
		return false
	}
	w := s.byGeneration[generation]
	return w != nil && w.rec.Replica.GetGeneration() == r.job
}

// The secret variables of a job. Its spec has their ciphertexts, and each of its worlds has a copy.

// resealJob replaces a ciphertext in a job, and in its ended and living worlds. The job may have
// created some of those worlds after the leader listed the ciphertexts. Nothing changes if q.World
// names no job, or if the new ciphertext has another size.
func (s *State) resealJob(q *musterv1.Reseal) {
	j := s.job(q.World)
	if j == nil || proto.Size(q.After) != proto.Size(q.Before) {
		return
	}
	isOld := func(v *musterv1.SecretVariable) bool { return proto.Equal(v, q.Before) }
	for _, r := range j.roles {
		if i := slices.IndexFunc(r.spec().World.GetExec().GetSecrets(), isOld); i >= 0 {
			s.updateJob(j, func(rec *musterv1.JobRecord) { rec.Spec.Roles[r.index].World.Exec.Secrets[i] = q.After })
		}
	}
	records := slices.Clone(s.ended)
	for _, w := range j.worlds() {
		records = append(records, w.rec)
	}
	for _, w := range records {
		i := slices.IndexFunc(w.Spec.GetExec().GetSecrets(), isOld)
		if i >= 0 && w.Replica.GetGeneration() == j.rec.Generation {
			s.updateWorldRecord(w.Generation, func(rec *musterv1.WorldRecord) { rec.Spec.Exec.Secrets[i] = q.After })
		}
	}
}
