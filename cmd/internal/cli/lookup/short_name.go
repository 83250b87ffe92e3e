package lookup

import (
	"context"
	"math"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Short names.
//
// Names are keys of the whole pool. If a job that the caller cannot see holds the name lab, submit
// creates lab-7 instead, and stores "lab" in a label of that job. For its owner, lab is then the
// job's short name. The servers read the label only at a submission, so other requests and the SDKs
// know the job as lab-7 alone. The label stays through `again`, a restore and the history.
//
// The first of these that exists decides what lab means:
//
//  1. A job, task or replica named lab that the caller sees, and that is not only in the history.
//  2. The newer one of the record of lab in the history, and the caller's latest job with the
//     label. A job replaces a record in the same way if it gets the name itself.
//
// A job that was submitted as lab-%j has no label. Its owner may have many such jobs, so `cancel
// lab` would have to guess.

// shortNameKey is the key of the label. The history keeps only the first labels of a job, and the
// dot sorts this one before those of users.
const shortNameKey = ".muster-name"

// Stem truncates a name so that a dash and a number can be appended.
func Stem(name string) string {
	runes := []rune(name)
	return string(runes[:min(len(runes), fsm.MaxPrefixRunes)])
}

// Find looks up the job, task or replica that an argument means. Besides names and numbers it
// accepts short names, also as a prefix: lab-3 is task 3 of the array lab-7.
func Find(ctx context.Context, cluster *client.Cluster, arg string) (*musterv1.FindJobResponse, error) {
	if IsNumber(arg) {
		return findNumber(ctx, cluster, arg)
	}
	found, err := findName(ctx, cluster, arg)
	mayBePart := isDigits(arg[strings.LastIndexByte(arg, '-')+1:])
	if !IsNotFound(err) || !mayBePart {
		return found, err
	}
	// The names of jobs and of roles may contain dashes, so the short name can end at any of them.
	for end := strings.LastIndexByte(arg, '-'); end > 0; end = strings.LastIndexByte(arg[:end], '-') {
		part, lookupErr := findPart(ctx, cluster, arg[:end], arg[end:])
		if part != nil || lookupErr != nil {
			return part, lookupErr
		}
	}
	return nil, err
}

// findPart returns the task or replica named by the full name of job plus suffix, or nil.
func findPart(ctx context.Context, cluster *client.Cluster, job, suffix string) (*musterv1.FindJobResponse, error) {
	whole, err := findName(ctx, cluster, job)
	if err != nil {
		return nil, unlessUnknown(err)
	}
	req := &musterv1.FindJobRequest{Name: client.FoundName(whole) + suffix, Generation: whole.Job.GetGeneration()}
	found, err := cluster.FindJob(ctx, req)
	if found.GetPart() == nil {
		return nil, unlessUnknown(err)
	}
	return found, nil
}

// findName returns the job that has a name, or else the caller's job with that short name.
func findName(ctx context.Context, cluster *client.Cluster, name string) (*musterv1.FindJobResponse, error) {
	exact, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: name})
	if !IsNotFound(err) && !exact.GetJob().GetOnlyHistory() {
		return exact, err
	}
	own, lookupErr := findByShortName(ctx, cluster, name)
	switch {
	case lookupErr != nil:
		return nil, lookupErr
	case own.GetJob().GetGeneration() > exact.GetJob().GetGeneration():
		return own, nil
	}
	return exact, err
}

// findByShortName returns the caller's latest job with a short name; nil if there is none.
func findByShortName(ctx context.Context, cluster *client.Cluster, name string) (*musterv1.FindJobResponse, error) {
	// A caller without a team sees all jobs, so it has no short names. This saves a search of its
	// whole history.
	me, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	if me.GetGrant().GetTeam() == "" {
		return nil, err
	}
	list, err := cluster.ListJobs(ctx, &musterv1.ListJobsRequest{
		Mine:          true,
		Patterns:      []string{Stem(name) + "-*"},
		Labels:        []*musterv1.Label{{Key: shortNameKey, Value: name}},
		EndedWithinNs: math.MaxInt64,
	})
	var latest *musterv1.JobSummary
	for _, job := range list.GetJobs() {
		if job.GetGeneration() > latest.GetGeneration() {
			latest = job
		}
	}
	if latest == nil {
		return nil, err
	}
	// The command will use the full name, so check that the name still means this job.
	found, err := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: latest.Job})
	if found.GetPart() != nil || found.GetJob().GetGeneration() != latest.Generation {
		return nil, unlessUnknown(err)
	}
	return found, nil
}

// unlessUnknown returns err, or nil if err only means that the name is unknown or invalid.
func unlessUnknown(err error) error {
	if IsNotFound(err) || client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_INVALID {
		return nil
	}
	return err
}
