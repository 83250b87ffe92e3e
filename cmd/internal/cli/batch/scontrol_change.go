package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// This file applies a change to each id of a command line, and reports failures as Slurm does. The
// changes themselves are in scontrol_hold.go and scontrol_update.go.

// A jobChange changes the job or the elements of one id. It gets their living rows, at least one.
type jobChange func(ctx context.Context, cluster *client.Cluster, living []*jobRow) error

// changeJobs calls change for the living rows of each id. It goes on after an id that is refused.
func (k *call) changeJobs(idLists []string, change jobChange) error {
	ids, err := parseJobIDs(idLists)
	if err != nil || ids == nil {
		return cmp.Or(err, errors.New("specify a job id"))
	}
	var failure error
	report := func(id jobID, err error) {
		if err != nil {
			failure = k.failFor(id, err)
		}
	}
	// The job of this process goes last, since a requeue ends this process.
	isOwn := func(id jobID) bool { return areOwnJob([]jobID{id}) }
	if others := slices.DeleteFunc(slices.Clone(ids), isOwn); len(others) > 0 {
		report(others[len(others)-1], k.changeOtherJobs(others, change, report))
	}
	for _, id := range ids {
		if isOwn(id) {
			report(id, k.changeOwnJob(id, change))
		}
	}
	return failure
}

// failFor prints the error of one id as Slurm does.
func (k *call) failFor(id jobID, err error) error {
	what, remedy, hasRemedy := strings.Cut(render.ErrorText(err), "; ")
	if _, isSlurms := errors.AsType[slurm.Message](err); isSlurms {
		what += fmt.Sprint(" for job ", id)
	} else { // those words would not continue our own sentence
		what += fmt.Sprintf(" (job %v)", id)
	}
	if hasRemedy {
		what += "; " + remedy
	}
	failure := k.failf("%s", what)
	if partial, isPartial := errors.AsType[*partialChange](err); isPartial {
		return k.failf("Changed: %s. Not changed: %s.", partial.changed, partial.unchanged)
	}
	return failure
}

// changeOtherJobs reads all ids at once, and reports the result of each but the last. It returns
// that one, to which WithClient may add advice on credentials.
func (k *call) changeOtherJobs(ids []jobID, change jobChange, report func(jobID, error)) error {
	return k.WithClient(k.cmd, func(muster *client.Client) error {
		q := &jobQuery{ids: ids, endedWithin: unlimited, details: true}
		rowsOfID, err := withTimeout(k, q.readEach, muster.Cluster())
		for i, rows := range rowsOfID {
			ctx, cancel := context.WithTimeout(k.cmd.Context(), k.Timeout)
			err = changeRows(ctx, muster.Cluster(), rows, change)
			cancel()
			if i < len(ids)-1 {
				report(ids[i], err)
			}
		}
		return err
	})
}

// changeOwnJob tries the rank's credential first, which may requeue its own job or element. If the
// cluster refuses that credential, k.Cluster tries the owner's login.
func (k *call) changeOwnJob(id jobID, change jobChange) error {
	do := func(ctx context.Context, cluster *client.Cluster) error {
		q := &jobQuery{ids: []jobID{id}, endedWithin: unlimited, details: true}
		rows, err := q.read(ctx, cluster)
		if err != nil {
			return err
		}
		return changeRows(ctx, cluster, rows, change)
	}
	err := k.withOwnCredential(do)
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_ALLOWED {
		return k.Cluster(k.cmd, do)
	}
	return err
}

// changeRows calls change for the living ones among the rows of one id.
func changeRows(ctx context.Context, cluster *client.Cluster, rows []*jobRow, change jobChange) error {
	if len(rows) == 0 {
		return slurm.ErrNoJob
	}
	living := slices.DeleteFunc(slices.Clone(rows), func(r *jobRow) bool { return r.state.hasEnded() })
	if len(living) == 0 {
		return fmt.Errorf("%w ('muster again %s' runs it again)", slurm.ErrFinished, rows[0].job.Job)
	}
	return change(ctx, cluster, living)
}

// changeEachRow calls change for each row of one id. It goes on after a row that is refused.
func changeEachRow(living []*jobRow, change func(*jobRow) error) (failure error) {
	var changed, unchanged []uint32
	for _, r := range living {
		err := change(r)
		if err == nil {
			changed = append(changed, r.indexes...)
		} else {
			unchanged = append(unchanged, r.indexes...)
		}
		failure = cmp.Or(failure, err)
	}
	if len(changed) == 0 || len(unchanged) == 0 {
		return failure
	}
	array := living[0].job
	return &partialChange{error: failure, changed: idOfElements(array, changed), unchanged: idOfElements(array, unchanged)}
}

// partialChange is the first error of a change that other elements of the array have accepted.
type partialChange struct {
	error
	changed, unchanged string // ids such as 7_[1-3]
}

func (p *partialChange) Unwrap() error { return p.error }

func idOfElements(array *musterv1.JobSummary, indexes []uint32) string {
	r := jobRow{job: array, indexes: slices.Sorted(slices.Values(indexes))}
	return r.id()
}

func (r *jobRow) livingWorlds() []*musterv1.WorldView {
	return slices.DeleteFunc(slices.Clone(r.worlds), render.HasEnded)
}
