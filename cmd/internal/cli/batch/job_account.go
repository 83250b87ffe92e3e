package batch

import (
	"cmp"

	"muster/cmd/internal/slurm"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// This file reads the batch record of a job. An absent text has its default. A text that the
// history has not kept is empty, since the default would bill the wrong account.
//
// Each job has an account and a QOS. Both are only names: they select no team, and grant nothing.
// A caller that may not read a private job sees the defaults.

// recordOf returns the batch record of a job. Brief listings, and the history of older rules, have
// only its labels.
func recordOf(job *musterv1.JobSummary) *musterv1.BatchRecord {
	if job.Batch != nil {
		return job.Batch
	}
	b := fsm.BatchRecordOf(job.Labels, nil)
	isFromSbatch := b.Name != nil || b.Cpus != 0
	if isFromSbatch && job.LabelsCut {
		b.Account = cmp.Or(b.Account, new(""))
		b.Qos = cmp.Or(b.Qos, new(""))
	}
	return b
}

// publicQOS returns the value of slurm.LabelQOS. The team would see that label of a private job.
func publicQOS(qos string, isPrivate bool) string {
	if isPrivate || qos == slurm.DefaultQOS {
		return ""
	}
	return qos
}

func textOr(text *string, usual string) string {
	if text == nil {
		return usual
	}
	return *text
}

func (r *jobRow) name() string           { return textOr(r.record.Name, r.job.Job) }
func (r *jobRow) comment() string        { return r.record.GetComment() }
func (r *jobRow) account() string        { return textOr(r.record.Account, r.defaultAccount()) }
func (r *jobRow) defaultAccount() string { return cmp.Or(r.job.Team, r.user) }

// qos needs the details of a private job whose summary has no record.
func (r *jobRow) qos() string { return textOr(r.record.Qos, cmp.Or(r.batch().QOS, slurm.DefaultQOS)) }

// isRetained reports whether the cluster has more of a job than its record in the history.
func (r *jobRow) isRetained() bool { return !r.job.OnlyHistory }

// knowsRequest is false if older rules have moved the job to the history, without its resources.
func (r *jobRow) knowsRequest() bool { return r.isRetained() || r.job.Batch != nil }

// These are false for a job whose hosts were too many for the history.
func (r *jobRow) knowsHosts() bool     { return r.isRetained() || !r.hasCutHosts() }
func (r *jobRow) knowsPartition() bool { return r.knowsHosts() || !r.runsAnywhere() }
func (r *jobRow) knowsNodeCount() bool {
	return r.knowsHosts() || r.job.LatestRun != nil || r.record.Name != nil
}
