package batch

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// If the cluster's visibility is pool, squeue and `scontrol show job` also list the jobs of other
// teams. The cluster sends only a redacted summary of such a job, so its rows have no details, and
// match no filter on a name, an account or a QOS. No command that changes jobs asks for them.

// hiddenText stands for the name, the account and the QOS of such a job, and for the partition of a
// host that the caller does not see.
const hiddenText = "(hidden)"

// markHidden completes the row of a job of another team.
func (r *jobRow) markHidden() {
	r.record = proto.CloneOf(r.record)
	r.record.Name, r.record.Account, r.record.Qos = new(hiddenText), new(hiddenText), new(hiddenText)
	if r.state == stateFailed { // the cause is hidden, so the usual guess would be made up
		r.reason, r.code = reasonNone, 0
	}
}

// rowsOfRedactedArray returns one row for all running tasks of an array, and one if tasks wait.
// The indexes are hidden, so both rows have the id of the array.
func rowsOfRedactedArray(whole *jobRow) []*jobRow {
	parts, task := whole.job.Parts, whole.job.Bill.GetRequested()
	if parts.GetRunning() == 0 || whole.state != stateRunning || task == nil {
		return []*jobRow{whole}
	}
	running := *whole
	running.job, running.bill = proto.CloneOf(whole.job), nil
	running.job.Bill.Requested = &musterv1.Bill_Amount{
		Ranks: task.Ranks * parts.Running, Gpus: whole.job.Gpus,
		MilliCpus: task.MilliCpus * uint64(parts.Running), MemoryBytes: task.MemoryBytes * uint64(parts.Running),
	}
	if parts.Waiting == 0 {
		return []*jobRow{&running}
	}
	waiting := *whole
	waiting.nodes = waiting.nodesWanted()
	waiting.setOutcome(outcome{status: musterv1.Status_STATUS_PENDING})
	return []*jobRow{&running, &waiting}
}

// filtersHiddenFields reports whether a query has a filter that no job of another team can match.
func (q *jobQuery) filtersHiddenFields() bool { return len(q.names)+len(q.accounts)+len(q.qos) > 0 }
