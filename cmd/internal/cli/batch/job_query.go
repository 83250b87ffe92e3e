package batch

import (
	"cmp"
	"context"
	"slices"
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
//  4. It drops the rows that fail a filter on the state, the nodes or the QOS.
//  5. It finds the partitions of the rows that name none, and applies that filter to them.

// minJobAge is how long squeue and scontrol know an ended job. Scripts wait for that to pass.
const minJobAge = 300 * time.Second

// clusterName is the name that Slurm's commands show for any cluster.
const clusterName = "muster"

// A jobQuery selects rows. An empty filter accepts all.
type jobQuery struct {
	ids                                            []jobID
	users, names, partitions, accounts, qos, nodes []string
	states                                         []jobState
	mine                                           bool          // only the jobs of the caller
	endedWithin                                    time.Duration // 0 = only living jobs

	details      bool // all rows need their details
	dependencies bool // rows need the ids of the jobs that they wait for
	withPool     bool // also the jobs of other teams; see job_redacted.go
	forecasts    bool // waiting rows need their late start
	wholeArrays  bool // an array is one row, unless an id names elements

	unfoldsArrays bool // each waiting element is shown in a row of its own

	showsPartitions bool    // rows need the partitions of their hosts
	sparesUnplaced  bool    // a filter omits a job that may yet run in another partition
	spared          *jobRow // the last such job

	// A job is unsigned if the caller shares its owner with others, and it names no submitter.
	takesUnsigned   bool   // such jobs count as the caller's
	omittedUnsigned uint32 // otherwise read counts them here
}

// newJobQuery checks the options of a command, and builds a query from those that select jobs.
func (k *call) newJobQuery(idLists []string) (q *jobQuery, err error) {
	if err := k.checkQuery(); err != nil {
		return nil, err
	}
	q = &jobQuery{
		users: itemsOf(k.given, "user"), partitions: itemsOf(k.given, "partition"), accounts: itemsOf(k.given, "account"),
		names: slices.Concat(itemsOf(k.given, "name"), valuesOf(k.given, "name")), // a name may have a comma
		mine:  k.given.Has("me"), qos: itemsOf(k.given, "qos"),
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
		k.notef("--clusters has no effect: Muster uses a single cluster, which you select with --servers")
	}
	k.noteTimeFormat()
	return cmp.Or(k.check(k.given), k.checkJSONLayout())
}

// provide makes the query read all that fields with some traits need.
func (q *jobQuery) provide(traits fieldTraits) {
	q.details = q.details || traits&isDetail != 0
	q.dependencies = q.dependencies || traits&isDependency != 0
	q.forecasts = q.forecasts || traits&isForecast != 0
	q.showsPartitions = q.showsPartitions || traits&isPartition != 0
}

// read returns the rows in the order of their ids. An unknown id gives no row, and no error.
func (q *jobQuery) read(ctx context.Context, cluster *client.Cluster) ([]*jobRow, error) {
	if len(q.ids) > 0 {
		rows, _, err := q.readIDs(ctx, cluster)
		return rows, err
	}
	users, err := readUserNames(ctx, cluster)
	if err != nil {
		return nil, err
	}
	req := &musterv1.ListJobsRequest{EndedWithinNs: int64(q.endedWithin)}
	req.Mine = q.mine || (len(q.users) == 1 && users.isCaller(q.users[0]))
	req.WithPool = q.withPool
	req.Brief = !q.details
	listing, err := cluster.ListJobs(ctx, req)
	if err != nil {
		return nil, err
	}
	return q.complete(ctx, cluster, q.wholeJobs(listing, users), nil)
}

// readIDs is read for a query with ids. It also returns what those mean.
func (q *jobQuery) readIDs(ctx context.Context, cluster *client.Cluster) ([]*jobRow, *foundIDs, error) {
	users, err := readUserNames(ctx, cluster)
	if err != nil {
		return nil, nil, err
	}
	found, err := findIDs(ctx, cluster, q.ids, q.withPool)
	if err != nil {
		return nil, nil, err
	}
	listing := &musterv1.ListJobsResponse{NowUnixMs: found.nowMs}
	idsOfJob := map[uint64][]jobID{}
	for _, id := range found.ids {
		job := found.jobOf(id)
		if job == nil {
			continue
		}
		if idsOfJob[id.number] == nil {
			listing.Jobs = append(listing.Jobs, job)
		}
		idsOfJob[id.number] = append(idsOfJob[id.number], id)
	}
	rows, err := q.complete(ctx, cluster, q.wholeJobs(listing, users), idsOfJob)
	return rows, found, err
}

// readEach returns the rows of each of q.ids. A row of several elements may have some of other ids.
func (q *jobQuery) readEach(ctx context.Context, cluster *client.Cluster) ([][]*jobRow, error) {
	rows, found, err := q.readIDs(ctx, cluster)
	if err != nil {
		return nil, err
	}
	type element struct {
		array uint64
		index uint32
	}
	ofJob, ofElement := map[uint64][]*jobRow{}, map[element][]*jobRow{}
	for i, r := range rows {
		ofJob[r.job.Generation] = append(ofJob[r.job.Generation], r)
		for _, index := range r.indexes {
			ofElement[element{r.job.Generation, index}] = rows[i : i+1]
		}
	}
	each := make([][]*jobRow, len(found.ids))
	for i, id := range found.ids {
		index, isElement := id.element()
		switch job := found.jobOf(id); {
		case job == nil:
		case id.ranges == nil || job.OnlyHistory:
			each[i] = ofJob[id.number]
		case isElement:
			each[i] = ofElement[element{id.number, index}]
		default:
			isOther := func(r *jobRow) bool { return !slices.ContainsFunc(r.indexes, id.includes) }
			each[i] = slices.DeleteFunc(slices.Clone(ofJob[id.number]), isOther)
		}
	}
	return each, nil
}

// wholeJobs returns a row for each job that the filters on whole jobs accept.
func (q *jobQuery) wholeJobs(listing *musterv1.ListJobsResponse, users *userNames) (rows []*jobRow) {
	asksForOwn := q.mine || slices.ContainsFunc(q.users, users.isCaller)
	for _, job := range listing.Jobs {
		r := rowOfSummary(job, timeOfMs(listing.NowUnixMs))
		owner := users.ownerOf(r)
		r.user, r.uid = users.of(owner)
		meansOwner := func(name string) bool { return users.means(name, owner) }
		isOfUser := len(q.users) == 0 || slices.ContainsFunc(q.users, meansOwner)
		isSelected := isOfUser && (!q.mine || users.owns(owner))
		switch { // the empty cases reject the job
		case q.isTooOld(r), job.Redacted && q.filtersHiddenFields():
		case !accepts(q.names, r.name()), !accepts(q.accounts, r.account()):
		case !q.acceptsPartition(r) && !r.runsAnywhere():
		case isSelected:
			rows = append(rows, r)
		case asksForOwn && users.mayOwn(r) && q.takesUnsigned:
			rows = append(rows, r)
		case asksForOwn && users.mayOwn(r):
			q.omittedUnsigned++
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

// complete takes steps 3 to 5 at the top of this file. ids has those of each job, or is nil.
func (q *jobQuery) complete(ctx context.Context, cluster *client.Cluster, jobs []*jobRow, ids map[uint64][]jobID) ([]*jobRow, error) {
	rowsOfJob := make([][]*jobRow, len(jobs))
	var arrays []int
	var lackDetails []*jobRow
	for i, r := range jobs {
		rowsOfJob[i] = jobs[i : i+1]
		switch {
		case r.job.Redacted && r.job.Kind == musterv1.JobSummary_KIND_ARRAY:
			rowsOfJob[i] = rowsOfRedactedArray(r)
		case r.job.Redacted:
		case r.job.OnlyHistory: // the history has neither elements nor details
		case r.job.Kind == musterv1.JobSummary_KIND_ARRAY:
			namesElements := slices.ContainsFunc(ids[r.rawID], func(id jobID) bool { return id.ranges != nil })
			// Its elements may be in several partitions, and its QOS may be only in its spec.
			isUndecided := !q.acceptsPartition(r) || q.qos != nil
			if namesElements || isUndecided || !q.wholeArrays {
				arrays = append(arrays, i)
			}
		case q.details, q.qos != nil, len(q.ids) == 1, r.needsDetails():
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
		hasOtherQOS := q.qos != nil && !accepts(q.qos, r.qos())
		return q.isTooOld(r) || !accepts(q.states, r.state) || !accepts(q.nodes, r.hosts...) || hasOtherQOS
	})
	needsPartitions := q.showsPartitions || q.partitions != nil
	if err == nil && needsPartitions {
		err = readPartitions(ctx, cluster, rows)
		rows = q.selectPartitions(rows)
	}
	if err == nil && q.dependencies {
		err = readDependencies(ctx, cluster, rows)
	}
	if err == nil && q.forecasts {
		q.readLateStarts(ctx, cluster, rows)
	}
	return rows, err
}
