package batch

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// This file reads the rows that a command line selects, with as few calls as it can:
//
//  1. It lists the summaries, or finds those of the ids.
//  2. It drops the jobs that fail a filter on the whole job.
//  3. It reads the elements of the arrays, and the details of the rows that need them.
//  4. It drops the rows that fail a filter on the state or the nodes.

// minJobAge is how long squeue and scontrol know an ended job. Scripts wait for that to pass.
const minJobAge = 300 * time.Second

// clusterName is the name that Slurm's commands show for any cluster.
const clusterName = "muster"

// A jobQuery selects rows. An empty filter accepts all.
type jobQuery struct {
	ids                                       []jobID
	users, names, partitions, accounts, nodes []string
	states                                    []jobState
	mine                                      bool          // only the jobs of the caller
	endedWithin                               time.Duration // 0 = only living jobs

	details      bool // all rows need their details
	dependencies bool // rows need the ids of the jobs that they wait for
	wholeArrays  bool // an array is one row, unless an id names elements
}

// newJobQuery checks the options of a command, and builds a query from those that select jobs.
func (k *call) newJobQuery(idLists []string) (q *jobQuery, err error) {
	if err := k.checkQuery(); err != nil {
		return nil, err
	}
	q = &jobQuery{
		users: itemsOf(k.given, "user"), partitions: itemsOf(k.given, "partition"), accounts: itemsOf(k.given, "account"),
		names: slices.Concat(itemsOf(k.given, "name"), valuesOf(k.given, "name")), // a name may have a comma
		mine:  k.given.Has("me"),
	}
	q.ids, err = parseJobIDs(idLists)
	if err != nil {
		return nil, err
	}
	q.states, err = parseStates(itemsOf(k.given, "states"))
	if err != nil {
		return nil, err
	}
	if k.given.Has("nodelist") {
		q.nodes, err = slurm.ExpandHosts(k.given.Value("nodelist"))
	}
	return q, err
}

// checkQuery refuses unsupported options, and prints a note on options without an effect, such as a
// --clusters that names another cluster.
func (k *call) checkQuery() error {
	if s, ok := k.given.Last("clusters"); ok && s.Value != "all" && s.Value != clusterName {
		k.notef("--clusters has no effect: there is one cluster, which --servers chooses")
	}
	return k.check(k.given)
}

// read returns the rows in the order of their ids. An unknown id gives no row, and no error.
func (q *jobQuery) read(ctx context.Context, cluster *client.Cluster) ([]*jobRow, error) {
	me, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
	if err != nil {
		return nil, err
	}
	users := newUserNames(me)
	if len(q.ids) > 0 {
		listing, ids, err := q.find(ctx, cluster)
		if err != nil {
			return nil, err
		}
		return q.complete(ctx, cluster, q.wholeJobs(listing, users), ids)
	}
	onlyMine := q.mine || (len(q.users) == 1 && users.isCaller(q.users[0]))
	listing, err := cluster.ListJobs(ctx, &musterv1.ListJobsRequest{Mine: onlyMine, EndedWithinNs: int64(q.endedWithin)})
	if err != nil {
		return nil, err
	}
	return q.complete(ctx, cluster, q.wholeJobs(listing, users), nil)
}

// manyIDs is the number of ids from which one listing is cheaper than a search for each.
const manyIDs = 20

// find returns the jobs that q.ids name, and those ids grouped by the generation of their job.
func (q *jobQuery) find(ctx context.Context, cluster *client.Cluster) (*musterv1.ListJobsResponse, map[uint64][]jobID, error) {
	listing := &musterv1.ListJobsResponse{}
	if len(q.ids) >= manyIDs {
		var err error
		listing, err = cluster.ListJobs(ctx, &musterv1.ListJobsRequest{EndedWithinNs: int64(time.Hour)})
		if err != nil {
			return nil, nil, err
		}
	}
	listed := map[uint64]*musterv1.FindJobResponse{}
	for _, job := range listing.Jobs {
		listed[job.Generation] = &musterv1.FindJobResponse{Job: job, NowUnixMs: listing.NowUnixMs}
	}
	found := make([]*musterv1.FindJobResponse, len(q.ids))
	resolved := slices.Clone(q.ids)
	err := concurrently(len(q.ids), func(i int) (err error) {
		found[i] = listed[q.ids[i].number]
		if found[i] == nil {
			found[i], resolved[i], err = resolveID(ctx, cluster, q.ids[i])
		}
		if errors.Is(err, slurm.ErrNoJob) {
			return nil
		}
		return err
	})
	listing.Jobs = nil // refilled with only the jobs that were asked for
	ids := map[uint64][]jobID{}
	for i, id := range resolved {
		job := found[i].GetJob()
		if job == nil || (id.ranges != nil && job.Kind != musterv1.JobSummary_KIND_ARRAY) {
			continue
		}
		if ids[id.number] == nil {
			listing.Jobs = append(listing.Jobs, job)
		}
		ids[id.number] = append(ids[id.number], id)
		listing.NowUnixMs = max(listing.NowUnixMs, found[i].NowUnixMs)
	}
	return listing, ids, err
}

// wholeJobs returns a row for each job that the filters on whole jobs accept.
func (q *jobQuery) wholeJobs(listing *musterv1.ListJobsResponse, users *userNames) (rows []*jobRow) {
	for _, job := range listing.Jobs {
		r := rowOfSummary(job, timeOfMs(listing.NowUnixMs))
		owner := users.ownerOf(r)
		r.user, r.uid = users.of(owner)
		meansOwner := func(name string) bool { return users.means(name, owner) }
		isOfUser := len(q.users) == 0 || slices.ContainsFunc(q.users, meansOwner)
		switch { // each case rejects the job
		case !isOfUser, q.mine && !users.owns(owner), q.isTooOld(r):
		case !accepts(q.names, r.name()), !accepts(q.accounts, r.account()):
		case !accepts(q.partitions, strings.Split(r.partition(), ",")...):
		default:
			rows = append(rows, r)
		}
	}
	slices.SortFunc(rows, func(a, b *jobRow) int { return cmp.Compare(a.rawID, b.rawID) })
	return rows
}

func (q *jobQuery) isTooOld(r *jobRow) bool {
	return r.state.hasEnded() && (q.endedWithin == 0 || r.endedBefore(r.now.Add(-q.endedWithin)))
}

// accepts reports whether a filter is empty, or has one of some values.
func accepts[T comparable](filter []T, values ...T) bool {
	return len(filter) == 0 || slices.ContainsFunc(values, func(v T) bool { return slices.Contains(filter, v) })
}

// complete takes steps 3 and 4 at the top of this file. ids is the result of find, or nil.
func (q *jobQuery) complete(ctx context.Context, cluster *client.Cluster, jobs []*jobRow, ids map[uint64][]jobID) ([]*jobRow, error) {
	rowsOfJob := make([][]*jobRow, len(jobs))
	var arrays []int
	var lackDetails []*jobRow
	for i, r := range jobs {
		rowsOfJob[i] = jobs[i : i+1]
		switch {
		case r.job.OnlyHistory: // the history has neither elements nor details
		case r.job.Kind == musterv1.JobSummary_KIND_ARRAY:
			namesElements := slices.ContainsFunc(ids[r.rawID], func(id jobID) bool { return id.ranges != nil })
			if namesElements || !q.wholeArrays {
				arrays = append(arrays, i)
			}
		case q.details, len(q.ids) == 1, r.needsDetails():
			lackDetails = append(lackDetails, r)
		}
	}
	if err := readDetails(ctx, cluster, lackDetails); err != nil {
		return nil, err
	}
	err := concurrently(len(arrays), func(n int) (err error) {
		i := arrays[n]
		rowsOfJob[i], err = readArray(ctx, cluster, jobs[i], ids[jobs[i].rawID])
		return err
	})
	rows := slices.DeleteFunc(slices.Concat(rowsOfJob...), func(r *jobRow) bool {
		return q.isTooOld(r) || !accepts(q.states, r.state) || !accepts(q.nodes, r.hosts...)
	})
	if err == nil && q.dependencies {
		err = readDependencies(ctx, cluster, rows)
	}
	return rows, err
}
