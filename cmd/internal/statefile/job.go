package statefile

import (
	"hash/maphash"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Job is a living or ended job.
type Job struct {
	*musterv1.JobRecord
	outcomes uint64 // a hash of those of all its replicas or tasks
}

// Status returns the status as the command line shows it.
func (j *Job) Status() string { return fsm.StatusName(j.GetCondition().GetStatus()) }

func (j *Job) add(part *musterv1.JobOutcomes) {
	j.outcomes = maphash.Comparable(seed, [4]uint64{j.outcomes, uint64(part.Role), uint64(part.First), maphash.Bytes(seed, part.Outcomes)})
}

func (j *Job) diff(to *Job) string {
	outcomes := ""
	if j.outcomes != to.outcomes {
		outcomes = "outcomes differ"
	}
	return join(
		step("generation ", j.Generation, to.Generation), step("", j.Status(), to.Status()), step("restarts ", j.Restarts, to.Restarts),
		differs("spec differs", j.Spec, to.Spec), outcomes,
	)
}
