package fsm

import (
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// The batch record of a summary has the facts by which squeue and sacct account for a job. sbatch
// sends them as labels, which servers and clients of every release understand. BatchRecordOf turns
// those labels into the record.
//
// The history keeps only a few labels, but the whole batch record. Each text has its own bound, so
// a long name cannot displace the account. A text beyond its bound becomes empty: a cut text would
// match the wrong filters, and an absent one would read as the default.

// The labels of sbatch besides titleLabel. Package cmd/internal/slurm has the same keys.
const (
	cpusLabel      = ".x-cpus"
	partitionLabel = ".x-partition"
	userLabel      = ".x-user"
	accountLabel   = ".y-account"
	commentLabel   = ".z-comment"
	qosLabel       = ".z-qos"
)

// BatchRecordOf returns the batch record of a job with some labels and a spec, which may be nil.
// Clients need it only for a JobSummary that has no record.
func BatchRecordOf(labels []*musterv1.Label, spec *musterv1.WorldSpec) *musterv1.BatchRecord {
	return fillBatchRecord(&musterv1.BatchRecord{}, labels, spec)
}

func fillBatchRecord(b *musterv1.BatchRecord, labels []*musterv1.Label, spec *musterv1.WorldSpec) *musterv1.BatchRecord {
	*b = musterv1.BatchRecord{
		Qos:             qosInSpec(spec),
		RankMilliCpus:   spec.GetResources().GetMilliCpus(),
		RankMemoryBytes: spec.GetResources().GetMemoryBytes(),
		Priority:        spec.GetPriority(),
	}
	for _, l := range labels {
		if l.GetValue() == "" {
			continue
		}
		switch l.Key {
		case titleLabel:
			b.Name = new(l.Value)
		case userLabel:
			b.User = new(l.Value)
		case accountLabel:
			b.Account = new(l.Value)
		case qosLabel:
			b.Qos = new(l.Value)
		case partitionLabel:
			b.Partition = new(l.Value)
		case commentLabel:
			b.Comment = new(l.Value)
		case cpusLabel:
			b.Cpus, _ = strconv.ParseUint(l.Value, 10, 63) // 0 if it is not a number
		}
	}
	return b
}

// batchVariable has the options of sbatch, from which squeue takes the size of a job.
const batchVariable = "MUSTER_SBATCH"

// qosInSpec returns the QOS in the JSON that sbatch passes to its nodes; nil for the default. A
// private job has its QOS only there, since the team could read qosLabel.
//
// Decoding all that JSON would slow listings down. JSON escapes quotes in strings, so no value can
// be mistaken for the key.
func qosInSpec(spec *musterv1.WorldSpec) *string {
	settings, _ := LabelValue(spec.GetExec().GetVariables(), batchVariable)
	_, rest, _ := strings.Cut(settings, `,"QOS":`)
	quoted, _ := strconv.QuotedPrefix(rest)
	qos, _ := strconv.Unquote(quoted) // empty after any failure
	if qos == "" || qos == "normal" {
		return nil
	}
	return new(strings.ToValidUTF8(qos, "?"))
}

// batchRecord returns the value of JobSummary.batch.
func (s *State) batchRecord(labels []*musterv1.Label, spec *musterv1.WorldSpec) *musterv1.BatchRecord {
	if !s.follows(jobsHaveBatchRecords) {
		return nil
	}
	return BatchRecordOf(labels, spec)
}

// These constants bound a batch record in the history, in bytes.
const (
	maxBatchName = 256
	maxBatchText = 128
	// maxBatchBytes includes the numbers and the tags.
	maxBatchBytes = maxBatchName + 5*maxBatchText + 64
)

// shortenBatchRecord empties each text that is too long for the history. b may be nil.
func shortenBatchRecord(b *musterv1.BatchRecord) {
	if b == nil {
		return
	}
	if len(b.GetName()) > maxBatchName {
		*b.Name = ""
	}
	for _, text := range []*string{b.User, b.Account, b.Qos, b.Partition, b.Comment} {
		if text != nil && len(*text) > maxBatchText {
			*text = ""
		}
	}
}
