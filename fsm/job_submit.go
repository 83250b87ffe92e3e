package fsm

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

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
