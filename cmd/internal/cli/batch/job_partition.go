package batch

import (
	"cmp"
	"context"
	"maps"
	"os"
	"slices"
	"strings"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A job that names no partition runs anywhere, unless sbatch has given it the cluster's default
// partition. It is listed under partitions that sinfo has:
//
//	the job                                  is listed under
//	has hosts                                their partitions, by their labels of today
//	has none, and some host has no label     all
//	has none, and each host has a label      every partition, such as "cpu,gpu"
//
// For a waiting job only the hosts count that could run it, if the scheduler has named their
// partitions.
//
// The filter `-p all` selects such a job in each case, since scripts poll the partition to which
// they have submitted.

// maxNamedHosts is the number of hosts that one request may name.
const maxNamedHosts = 1000

func (r *jobRow) namedPartition() string {
	return *cmp.Or(r.record.Partition, new(slurm.DefaultPartition))
}

func (r *jobRow) runsAnywhere() bool { return r.namedPartition() == slurm.DefaultPartition }

func (r *jobRow) partition() string {
	if r.foundPartition != "" {
		return r.foundPartition
	}
	return r.namedPartition()
}

// acceptsPartition applies the filter --partition.
func (q *jobQuery) acceptsPartition(r *jobRow) bool {
	if q.partitions == nil || slices.Contains(q.partitions, r.namedPartition()) {
		return true
	}
	return accepts(q.partitions, strings.Split(r.partition(), ",")...)
}

// mayRunElsewhere reports whether a row that the filter accepts may yet get hosts outside it.
func (q *jobQuery) mayRunElsewhere(r *jobRow) bool {
	if accepts(q.partitions, r.namedPartition()) || !r.runsAnywhere() || r.hosts != nil {
		return false
	}
	isUnselected := func(partition string) bool { return !slices.Contains(q.partitions, partition) }
	return slices.ContainsFunc(strings.Split(r.partition(), ","), isUnselected)
}

// selectPartitions applies the filter --partition to rows whose partitions were read.
func (q *jobQuery) selectPartitions(rows []*jobRow) (selected []*jobRow) {
	for _, r := range rows {
		switch {
		case !q.acceptsPartition(r):
		case q.sparesUnplaced && q.mayRunElsewhere(r):
			q.spared = r
		default:
			selected = append(selected, r)
		}
	}
	return selected
}

// noteSpared says so if scancel has left out a job that squeue lists for the same filter.
func (k *call) noteSpared(q *jobQuery) {
	if q.spared != nil {
		k.notef("left out waiting jobs that may run in other partitions, such as %.80s; give their ids without -p", q.spared.id())
	}
}

// readPartitions finds the partitions of the rows that name none, with one listing of hosts.
func readPartitions(ctx context.Context, cluster *client.Cluster, rows []*jobRow) error {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r *jobRow) bool { return !r.runsAnywhere() })
	if len(rows) == 0 {
		return nil
	}
	answer, err := cluster.Hosts(ctx, &musterv1.HostsRequest{Hosts: hostsToRead(rows)})
	if client.RefusalOf(err).GetReason() == musterv1.Reason_REASON_NOT_ALLOWED {
		// A rank's credential lists no hosts. It sees only its own job, which has this variable.
		for _, r := range rows {
			r.foundPartition = os.Getenv("SLURM_JOB_PARTITION")
		}
		return nil
	}
	setPartitions(rows, answer.GetHosts())
	return err
}

// hostsToRead returns the names of the hosts of some rows, or nil if all hosts are needed.
func hostsToRead(rows []*jobRow) []string {
	names := map[string]bool{}
	for _, r := range rows {
		for _, name := range r.hosts {
			names[name] = true
		}
		if r.hosts == nil || len(names) > maxNamedHosts {
			return nil
		}
	}
	return slices.Collect(maps.Keys(names))
}

func setPartitions(rows []*jobRow, hosts hostGroup) {
	partitionOf := map[string]string{}
	for i, h := range hosts {
		partitionOf[h.Name] = hosts[i:].partition()
	}
	ofUnplaced := joinPossible(slices.Collect(maps.Values(partitionOf)))
	for _, r := range rows {
		switch {
		case r.hosts != nil:
			r.foundPartition = r.partitionOfHosts(partitionOf)
		case r.state == statePending:
			r.foundPartition = cmp.Or(joinPossible(r.job.PossiblePartitions), ofUnplaced)
		case r.job.Redacted && r.hasCutHosts(): // no details can name the others
			r.foundPartition = hiddenText
		default:
			r.foundPartition = ofUnplaced
		}
		if r.job.Redacted && r.foundPartition == "" { // the caller sees no host
			r.foundPartition = hiddenText
		}
	}
}

// partitionOfHosts returns the partitions of the hosts of a row, given those of the visible hosts.
func (r *jobRow) partitionOfHosts(partitionOf map[string]string) string {
	var own []string
	for _, name := range r.hosts {
		if partition, isKnown := partitionOf[name]; isKnown {
			own = append(own, partition)
		} else if r.job.Redacted {
			own = append(own, hiddenText)
		}
	}
	return joinDistinct(own)
}

// joinPossible returns the partition of a job that may get hosts in any of some partitions.
func joinPossible(names []string) string {
	if slices.Contains(names, "") || slices.Contains(names, slurm.DefaultPartition) {
		return slurm.DefaultPartition
	}
	return joinDistinct(names)
}

// joinDistinct returns a sorted list with commas, which has each name once.
func joinDistinct(names []string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), ",")
}
