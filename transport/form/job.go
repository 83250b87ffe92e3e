package form

import (
	"cmp"
	"strconv"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

// maxPatterns bounds the time for which a listing compares one name.
const maxPatterns = 100

// jobRequest checks a request of JobService.
func jobRequest(m proto.Message) error {
	switch q := m.(type) {
	case *musterv1.SubmitJobRequest:
		return cmp.Or(submitJob(q), hold("deferral.hold", q.GetDeferral().GetHold()))
	case *musterv1.ChangeJobRequest:
		if q.GetChange() == nil {
			return Invalid("change", "is missing: set stop, scale, retry or delete")
		}
		return cmp.Or(write(q, q.GetMeta()), world("job", q.GetJob()), text("stop.reason", q.GetStop().GetReason(), maxText),
			text("scale.role", q.GetScale().GetRole(), maxName), imageLogins(q.ImageLogins, q.GetRetry() != nil || q.GetAgain() != nil))
	case *musterv1.JobsRequest:
		if q.GetJob() == "" && q.GetGeneration() != 0 {
			return Invalid("generation", "requires a job: specify the job's name")
		}
		return cmp.Or(optionalJob(q.GetJob()), text("page_token", q.GetPageToken(), maxName))
	case *musterv1.ListJobsRequest:
		return listJobs(q)
	case *musterv1.FindJobRequest:
		if _, err := strconv.ParseUint(q.GetName(), 10, 64); err != nil || len(q.Name) > maxName {
			return world("name", q.GetName())
		}
	case *musterv1.TasksRequest:
		return world("job", q.GetJob())
	case *musterv1.RoleAddressRequest:
		return cmp.Or(world("job", q.GetJob()), text("role", q.GetRole(), maxName))
	}
	return nil
}

func listJobs(q *musterv1.ListJobsRequest) error {
	if q.GetEndedWithinNs() < 0 {
		return Invalid("ended_within_ns", "is negative: use 0 to list only jobs that have not ended")
	}
	err := cmp.Or(size(q), text("owner", q.GetOwner(), maxName), text("team", q.GetTeam(), maxName), labels("labels", q.GetLabels()),
		atMost("statuses", len(q.GetStatuses()), maxKinds), atMost("patterns", len(q.GetPatterns()), maxPatterns))
	for _, pattern := range q.GetPatterns() {
		err = cmp.Or(err, text("patterns", pattern, maxName))
	}
	return err
}

func optionalJob(name string) error {
	if name == "" {
		return nil
	}
	return world("job", name)
}

func submitJob(q *musterv1.SubmitJobRequest) error {
	spec := q.GetSpec()
	if n := utf8.RuneCountInString(spec.GetJob()); q.GetNumbered() && n > fsm.MaxPrefixRunes {
		return Invalid("spec.job", "%d characters: at most %d, since the cluster appends a number", n, fsm.MaxPrefixRunes)
	}
	if err := cmp.Or(write(q, q.GetMeta()), world("spec.job", spec.GetJob()), environment(spec.GetEnvironment())); err != nil {
		return err
	}
	if refusal := fsm.ValidateJob(spec); refusal != nil {
		return rpcstatus.Error(refusal)
	}
	for _, d := range spec.After {
		if err := world("spec.after", d.Name); err != nil {
			return err
		}
	}
	var programs []*musterv1.Exec
	for i, role := range spec.Roles {
		programs = append(programs, role.World.Exec)
		role.World.World = spec.Job // only for the check, which sorts the lists of the role in place
		err := upsert(&musterv1.UpsertWorldRequest{Meta: q.Meta, Spec: role.World, Labels: role.Labels})
		role.World.World = ""
		if refusal := rpcstatus.Refusal(cmp.Or(err, scriptWord(role.World.Exec))); refusal != nil {
			fsm.BlameRole(refusal, spec, i)
			return rpcstatus.Error(refusal)
		}
	}
	return cmp.Or(afterNumber(spec.Job, q.Numbered, q.AfterNumber), LogFilesOfJob(spec), storedScript(spec.Environment, programs...))
}
