package batch

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// maxDeferredTasks is the number of tasks that one DeferRequest may name.
const maxDeferredTasks = 1000

// changeNamedJobs is changeJobs for words that may also be JobId=7, or Name=train for all living
// jobs of the caller with that name.
func (k *call) changeNamedJobs(words []string, change jobChange) error {
	var idLists []string
	for _, word := range words {
		key, value, _ := strings.Cut(word, "=")
		switch strings.ToLower(key) {
		case "jobid", "job":
			idLists = append(idLists, value)
		case "jobname", "name":
			ids, err := k.idsOfName(value)
			if err != nil {
				return err
			}
			idLists = append(idLists, ids...)
		default:
			idLists = append(idLists, word)
		}
	}
	return k.changeJobs(idLists, change)
}

func (k *call) idsOfName(name string) (ids []string, _ error) {
	q := &jobQuery{names: []string{name}, mine: true, wholeArrays: true}
	err := k.Cluster(k.cmd, func(ctx context.Context, cluster *client.Cluster) error {
		rows, err := q.read(ctx, cluster)
		for _, r := range rows {
			ids = append(ids, r.id())
		}
		return err
	})
	if err == nil && ids == nil {
		return nil, fmt.Errorf("%w: you have no waiting or running job named %.80q; see 'squeue --me'", slurm.ErrNoJob, name)
	}
	return ids, err
}

// holdAs returns the change that holds a job. The servers give a mere user a hold of KIND_USER.
func holdAs(kind musterv1.Hold_Kind) jobChange {
	change := &musterv1.DeferRequest_Hold{Hold: &musterv1.Hold{Kind: kind}}
	return func(ctx context.Context, cluster *client.Cluster, living []*jobRow) error {
		return deferRows(ctx, cluster, living, &musterv1.DeferRequest{Change: change})
	}
}

func release(ctx context.Context, cluster *client.Cluster, living []*jobRow) error {
	change := &musterv1.DeferRequest_Release_{Release: &musterv1.DeferRequest_Release{}}
	return deferRows(ctx, cluster, living, &musterv1.DeferRequest{Change: change})
}

// deferRows sends a change for the job of some rows, or only for its selected elements.
func deferRows(ctx context.Context, cluster *client.Cluster, living []*jobRow, change *musterv1.DeferRequest) error {
	selections := [][]uint32{nil} // no index stands for the whole job
	if living[0].isSelected {
		var indexes []uint32
		for _, r := range living {
			indexes = append(indexes, r.indexes...)
		}
		slices.Sort(indexes)
		selections = slices.Collect(slices.Chunk(indexes, maxDeferredTasks))
	}
	for _, tasks := range selections {
		req := proto.CloneOf(change)
		req.Name, req.Generation, req.Tasks = living[0].job.Job, living[0].job.Generation, tasks
		answer, err := cluster.Defer(ctx, req)
		switch {
		case client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_ALLOWED:
			return fmt.Errorf("%w; %w", slurm.ErrDenied, err)
		case err != nil:
			return err
		case answer.Kept > 0:
			return fmt.Errorf("%w; %d of its elements keep the hold of an administrator", slurm.ErrDenied, answer.Kept)
		}
	}
	return nil
}

// requeueWith returns the change that requeues a job. hold may be nil.
func requeueWith(hold *musterv1.Hold) jobChange {
	return func(ctx context.Context, cluster *client.Cluster, living []*jobRow) error {
		return changeEachRow(living, func(r *jobRow) error {
			if r.state == statePending {
				return slurm.ErrPending
			}
			for _, w := range r.livingWorlds() {
				req := &musterv1.RestartRequest{World: w.World, Generation: w.Generation, All: true, Requeue: true, Hold: hold}
				if _, err := cluster.Restart(ctx, req); err != nil {
					return err
				}
			}
			return nil
		})
	}
}
