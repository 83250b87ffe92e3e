package statefile

import (
	"hash/maphash"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Job is a living or ended job.
type Job struct {
	*musterv1.JobRecord
	outcomes uint64 // a hash of the outcomes of all its replicas or tasks
	// blocks has those outcomes.
	blocks []*musterv1.JobOutcomes
}

// Status returns the status as the command line shows it.
func (j *Job) Status() string { return fsm.StatusName(j.GetCondition().GetStatus()) }

// add folds one record of outcomes into the hash j.outcomes.
func (j *Job) add(part *musterv1.JobOutcomes) {
	j.blocks = append(j.blocks, part)
	ofPart := maphash.Bytes(seed, part.Outcomes)
	j.outcomes = maphash.Comparable(seed, [4]uint64{j.outcomes, uint64(part.Role), uint64(part.First), ofPart})
}

func (j *Job) diff(to *Job) string {
	outcomes := ""
	if j.outcomes != to.outcomes {
		outcomes = "outcomes differ"
	}
	return join(
		transition("generation ", j.Generation, to.Generation),
		transition("", j.Status(), to.Status()),
		transition("restarts ", j.Restarts, to.Restarts),
		differs("spec differs", j.Spec, to.Spec), outcomes,
	)
}
