package batch

import (
	"cmp"
	"context"
	"math"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// arrayRows collects the rows of an array. An element whose world has had hosts gets a
// row of its own. The others share a row with all that are alike, and cost only their index.
type arrayRows struct {
	whole  *jobRow // the array, with its spec
	worlds map[uint32]*musterv1.WorldView
	rows   []*jobRow
	shared map[likeness]*jobRow

	lastIndex uint32
}

// A likeness has the facts that elements must have in common to share a row. Only an element with a
// world can have another hold, begin time or time limit than its array.
type likeness struct {
	outcome
	hold        musterv1.Hold_Kind // unspecified if it is not held
	beginUnixMs int64
	limit       time.Duration
}

// readArray returns the rows of the elements that ids select, or of all elements if ids is nil.
func readArray(ctx context.Context, cluster *client.Cluster, whole *jobRow, ids []jobID) ([]*jobRow, error) {
	job := whole.job
	views, err := cluster.Jobs(ctx, &musterv1.JobsRequest{Job: job.Job, Generation: job.Generation})
	if len(views.GetJobs()) == 0 { // it has just moved to the history
		return []*jobRow{whole}, err
	}
	if ids == nil {
		ids = []jobID{{}} // an id without ranges includes all elements
	}
	worlds, err := readTaskWorlds(ctx, cluster, job, ids)
	if err != nil {
		return nil, err
	}
	whole.deferral = views.Jobs[0].Deferral // the summary may have that of a task
	a := newArrayRows(whole, views.Jobs[0].Spec, worlds)
	whole.limit = limitOfNewTasks(whole, views.Jobs[0])
	selection := newIndexSelection(ids)
	add := func(task *musterv1.TasksResponse_Task) {
		if selection.includes(task.Index) {
			a.add(task)
		}
	}
	first, last := boundsOf(ids)
	if err := readTasks(ctx, cluster, views.Jobs[0], first, last, add); err != nil {
		return nil, err
	}
	if ids[0].ranges != nil {
		a.markSelected()
	}
	return a.rows, nil
}

// limitOfNewTasks returns the time limit with which the tasks of an array start. The summary may
// have the limit of living tasks instead, and somebody may have changed that one.
func limitOfNewTasks(array *jobRow, view *musterv1.JobView) time.Duration {
	if view.NewTaskTimeLimitNs == nil { // the array has ended
		return cmp.Or(time.Duration(array.spec.GetTimeLimitNs()), array.limit)
	}
	return time.Duration(*view.NewTaskTimeLimitNs)
}

// readTaskWorlds returns at least the worlds of the selected elements.
func readTaskWorlds(ctx context.Context, cluster *client.Cluster, job *musterv1.JobSummary, ids []jobID) ([]*musterv1.WorldView, error) {
	onlyWaits := job.Status == musterv1.Status_STATUS_PENDING && job.StartedUnixMs == 0 && job.Restarts == 0
	req := &musterv1.ViewRequest{Job: job.Job, IncludeEnded: !onlyWaits, OmitProcs: onlyWaits}
	for _, id := range ids {
		index, isElement := id.element()
		if !isElement || len(ids) > maxNamedElements {
			req.Worlds = nil
			break
		}
		req.Worlds = append(req.Worlds, taskName(job, index))
	}
	view, err := cluster.ViewAll(ctx, req)
	return view.GetWorlds(), err
}

// maxNamedElements is the number of elements beyond which all worlds of their array are read.
const maxNamedElements = 100

// readTasks passes at least the tasks from first to last to add, which must not keep them. Once it
// has read all ended tasks, it takes the remaining indexes from the spec and passes them as
// Pending.
func readTasks(
	ctx context.Context, cluster *client.Cluster, array *musterv1.JobView, first, last uint32, add func(*musterv1.TasksResponse_Task),
) error {
	counts := array.Roles[0]
	unreadEnded := int(counts.Completed + counts.Failed + counts.Stopped)
	allWait := counts.Waiting == counts.Replicas
	for !allWait {
		page, err := cluster.Tasks(ctx, &musterv1.TasksRequest{Job: array.Job, Generation: array.Generation, FromIndex: first})
		for _, task := range page.GetTasks() {
			add(task)
			if task.Status != musterv1.Status_STATUS_PENDING && task.Status != musterv1.Status_STATUS_LIVE {
				unreadEnded--
			}
		}
		if err != nil || page.NextIndex == nil || *page.NextIndex > last {
			return err
		}
		first = *page.NextIndex
		if unreadEnded <= 0 {
			break
		}
	}
	task := &musterv1.TasksResponse_Task{Status: musterv1.Status_STATUS_PENDING}
	for _, r := range array.Spec.Array.GetRanges() {
		for index := uint64(r.First); index <= uint64(min(r.Last, last)); index += uint64(max(r.Step, 1)) {
			task.Index = uint32(index)
			if task.Index >= first {
				add(task)
			}
		}
	}
	return nil
}

// boundsOf returns the least and the greatest index that some ids can include.
func boundsOf(ids []jobID) (first, last uint32) {
	first = math.MaxUint32
	for _, id := range ids {
		if id.ranges == nil {
			return 0, math.MaxUint32
		}
		for _, r := range id.ranges {
			first, last = min(first, r.first), max(last, r.last)
		}
	}
	return first, last
}

func newArrayRows(whole *jobRow, spec *musterv1.JobSpec, worlds []*musterv1.WorldView) *arrayRows {
	a := &arrayRows{whole: whole, worlds: map[uint32]*musterv1.WorldView{}, shared: map[likeness]*jobRow{}}
	whole.jobSpec = spec
	whole.spec = spec.Roles[0].World
	whole.atOnce = spec.Array.GetAtOnce()
	for _, r := range spec.Array.GetRanges() {
		a.lastIndex = max(a.lastIndex, r.Last-(r.Last-r.First)%max(r.Step, 1))
	}
	for _, w := range worlds {
		index := w.Replica.GetNumber()
		isLatest := w.Generation > a.worlds[index].GetGeneration()
		if w.Replica.GetGeneration() == whole.job.Generation && isLatest {
			a.worlds[index] = w
		}
	}
	return a
}

// add puts a task into a row. Call it in the order of the indexes. Tasks are read after the worlds,
// so a task's status may be newer than its world's. An ended world is used only if the task has the
// same status, since the task may run again.
func (a *arrayRows) add(task *musterv1.TasksResponse_Task) {
	deferral, limit := a.whole.deferral, a.whole.limit
	if w := a.worlds[task.Index]; w != nil {
		r := a.newRow()
		r.rawID = w.Generation
		r.indexes = []uint32{task.Index}
		r.hasArrayID = task.Index == a.lastIndex
		r.setWorld(w)
		hasRun := r.hasStarted() || r.restarts > 0
		isCurrent := !r.state.hasEnded() || w.Condition.Status == task.Status
		if hasRun && isCurrent {
			a.rows = append(a.rows, r)
			return
		}
		if !r.state.hasEnded() {
			deferral, limit = r.deferral, r.limit
		}
	}
	o := outcomeOfTask(task)
	if o.status == musterv1.Status_STATUS_LIVE { // no started world was seen for it
		o.status = musterv1.Status_STATUS_PENDING
	}
	if o.status != musterv1.Status_STATUS_PENDING {
		deferral = nil
	}
	like := likeness{o, deferral.GetHold().GetKind(), deferral.GetBeginUnixMs(), limit}
	shared := a.shared[like]
	if shared == nil {
		shared = a.newSharedRow(o, deferral)
		shared.limit = limit
		a.shared[like] = shared
		a.rows = append(a.rows, shared)
	}
	shared.indexes = append(shared.indexes, task.Index)
}

// newRow returns a row with only the facts that all elements share.
func (a *arrayRows) newRow() *jobRow {
	w := a.whole
	r := &jobRow{
		job: w.job, record: w.record, rawID: w.rawID, atOnce: w.atOnce, user: w.user, uid: w.uid,
		now: w.now, limit: w.limit, spec: w.spec, jobSpec: w.jobSpec,
	}
	r.nodes = r.nodesWanted()
	return r
}

func (a *arrayRows) newSharedRow(o outcome, deferral *musterv1.Deferral) *jobRow {
	job := a.whole.job
	r := a.newRow()
	r.deferral = deferral
	r.setOutcome(o)
	switch {
	case r.state.hasEnded():
		r.end = timeOfMs(job.EndedUnixMs) // the cluster keeps no time for these
	case r.atOnce > 0 && job.Parts.GetRunning() >= r.atOnce:
		r.reason = cmp.Or(r.deferralReason(), reasonArrayLimit)
	}
	return r
}

// markSelected notes that ids have named the elements. Like Slurm, it then omits the %2 of an id
// such as 7_[0-9%2].
func (a *arrayRows) markSelected() {
	for _, r := range a.rows {
		r.isSelected = true
	}
	for _, r := range a.shared {
		r.atOnce = 0
	}
}
