package batch

import (
	"cmp"

	"muster/cmd/internal/slurm"
)

// Each job has an account and a QOS. Both are only names: they select no team, and grant nothing.
// A caller that may not read a private job sees the defaults.

// labelQOS keeps a QOS for the history, which has no specs. Its key sorts after those of package
// slurm, so it displaces none of them there.
const labelQOS = ".z-qos"

// publicQOS returns the value of labelQOS. The team would see that label of a private job, too.
func publicQOS(qos string, isPrivate bool) string {
	if isPrivate || qos == slurm.DefaultQOS {
		return ""
	}
	return qos
}

func (r *jobRow) account() string        { return cmp.Or(r.label(slurm.LabelAccount), r.defaultAccount()) }
func (r *jobRow) defaultAccount() string { return cmp.Or(r.job.Team, r.user) }

// qos needs the details of a job that is private, or from a release without labelQOS.
func (r *jobRow) qos() string { return cmp.Or(r.label(labelQOS), r.batch().QOS, slurm.DefaultQOS) }
