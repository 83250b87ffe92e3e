package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// This file has what a listing of the queue shows beside the scheduler's order: who has the GPUs,
// how many tasks each array has left, and the jobs that wait outside the queue.
//
// Only some waiting tasks of an array have a world. Each waiting task counts in one row:
//
//   - A task with a hold or a begin time counts in the deferred row for that obstacle. A task
//     without a world has the deferral of its array. The array's dependencies come after a hold,
//     but before a begin time.
//   - All others count in the array's row in the queue. If the array has no task in the queue
//     because of its limit, they get a deferred row instead.
//
// For example, an array has 1,000 waiting tasks, of which 64 have worlds and 2 are held. Its row in
// the queue stands for 998 tasks, and a deferred row for 2.
//
// Tests: TestQueueOverview_* in cmd/testing/e2e/inprocess.

// maxGPUHolders bounds GPUHolders.holders.
const maxGPUHolders = 100

// QueueOverview is the state's part of the answer to a QueueRequest with `overview`.
type QueueOverview struct {
	Holders *musterv1.GPUHolders
	// Deferred has the rows of QueueResponse.deferred, by generation.
	Deferred []*musterv1.QueuedWorld
	// QueuedTasks has the number of tasks for which an array's row in the queue stands, by the
	// generation of the array.
	QueuedTasks map[uint64]uint32
	// StartOf has, for each deferred row of tasks, the generation of the world or array whose next
	// start is that of the row. It is 0 if there is none.
	StartOf map[*musterv1.QueuedWorld]uint64
}

// overviewReader collects a QueueOverview for one caller.
type overviewReader struct {
	QueueOverview
	rights    Rights
	names     []string // sorted; empty = all
	showsPool bool
	gpus      map[string]uint32 // by owner
}

// QueueOverview reads the overview in short steps. It omits what appears meanwhile.
func (read StepReader) QueueOverview(r Rights, q *musterv1.QueueRequest) (QueueOverview, error) {
	o := &overviewReader{rights: r, names: slices.Sorted(slices.Values(q.GetWorlds())), gpus: map[string]uint32{}}
	o.Holders, o.QueuedTasks = &musterv1.GPUHolders{}, map[uint64]uint32{}
	o.StartOf = map[*musterv1.QueuedWorld]uint64{}
	collectWorlds := func(s *State) []uint64 {
		o.showsPool = q.GetWithPool() && s.ShowsPoolTo(r)
		return s.generations.Keys()
	}
	err := cmp.Or(
		visitInSteps(read, collectWorlds, o.visitWorld),
		visitInSteps(read, func(s *State) []uint64 { return unsortedKeys(s.jobs.byGeneration) }, o.visitJob),
		visitInSteps(read, func(s *State) []uint32 { return unsortedKeys(s.pool.hosts) }, o.visitHost),
	)
	o.listHolders()
	slices.SortStableFunc(o.Deferred, func(a, b *musterv1.QueuedWorld) int { return cmp.Compare(a.Generation, b.Generation) })
	return o.QueueOverview, err
}

// visitHost counts the free GPUs that jobs could get. visitWorld counts those in use.
func (o *overviewReader) visitHost(s *State, number uint32) (cost int) {
	if h := s.hostAt(number); h != nil && h.isInService() && !h.isReserved() {
		o.Holders.Gpus += uint32(max(h.unused().GPUs, 0))
	}
	return scanCost
}

func (o *overviewReader) visitWorld(s *State, generation uint64) (cost int) {
	w := s.byGeneration[generation]
	if w == nil {
		return 1
	}
	rec, isSeen := w.rec, o.rights.Sees(w.rec)
	if gpus := uint32(w.allocation.GPUs); gpus > 0 && !OnlyReserved(rec.Spec) {
		o.Holders.Gpus += gpus
		o.Holders.UsedGpus += gpus
		if isSeen || o.showsPool {
			o.gpus[rec.Owner] += gpus
		}
	}
	isInRowOfJob := rec.Replica != nil && len(o.names) == 0
	if !w.isDeferredAndWaits() || isInRowOfJob || !o.selects(rec.World, isSeen) {
		return scanCost
	}
	row := &musterv1.QueuedWorld{World: rec.World, Generation: generation, JobGeneration: rec.Replica.GetGeneration()}
	row.Slots, row.Gpus = sizeOfSpec(rec.Spec)
	o.describeDeferred(s, row, rec, rec.Deferral)
	o.addDeferred(row, rec, isSeen)
	return summaryCost
}

func (o *overviewReader) visitJob(s *State, generation uint64) (cost int) {
	j := s.jobs.byGeneration[generation]
	if j == nil || j.hasEnded() || (!j.isArray() && j.rec.Deferral == nil && !j.awaitsOthers()) {
		return scanCost
	}
	isSeen := o.rights.seesJob(j.rec.Team, generation)
	isSelected := o.selects(j.name(), isSeen)
	if j.isArray() {
		groups, queued := groupWaitingTasks(j)
		o.QueuedTasks[generation] = queued
		if isSelected {
			o.addDeferredTasks(s, j, groups, isSeen)
		}
	} else if isSelected {
		o.addDeferredRoles(s, j, isSeen)
	}
	return summaryCost + len(j.worlds())
}

// selects reports whether the answer may have a row for a name. A redacted row matches no name.
func (o *overviewReader) selects(name string, isSeen bool) bool {
	if len(o.names) == 0 {
		return isSeen || o.showsPool
	}
	_, isNamed := slices.BinarySearch(o.names, name)
	return isSeen && isNamed
}

// deferredTasks is the tasks of an array that have the same obstacle.
type deferredTasks struct {
	deferral *musterv1.Deferral // that of the first; nil if they wait for dependencies
	first    uint64             // the generation of the first; 0 if none has a world
	count    uint32
}

// groupWaitingTasks divides the waiting tasks of an array among its rows.
func groupWaitingTasks(j *job) (groups []deferredTasks, queued uint32) {
	add := func(d *musterv1.Deferral, generation uint64, count uint32) {
		i := slices.IndexFunc(groups, func(g deferredTasks) bool { return ObstacleOf(g.deferral) == ObstacleOf(d) })
		if i < 0 {
			i, groups = len(groups), append(groups, deferredTasks{deferral: d, first: generation})
		}
		groups[i].count += count
	}
	unborn := j.roles[0].countReplicas().Waiting
	others := uint32(0) // without a hold or a begin time, and outside the queue
	for _, w := range j.worlds() {
		d := w.rec.Deferral
		switch {
		case MayAskForHosts(w.rec) && len(w.vacant) > 0:
			queued++
		case !w.isDeferredAndWaits():
			continue
		case d.Hold != nil || d.BeginUnixMs != 0:
			add(d, w.rec.Generation, 1)
		default:
			others++
		}
		unborn -= min(unborn, 1)
	}
	if unborn > 0 && j.rec.Deferral != nil {
		add(deferralOfRow(j), 0, unborn)
	} else {
		others += unborn
	}
	switch {
	case others == 0:
	case j.awaitsOthers():
		add(nil, 0, others)
	case queued > 0:
		queued += others
	case j.rec.Spec.Array.GetAtOnce() > 0:
		add(&musterv1.Deferral{ByArray: true}, 0, others)
	}
	return groups, queued
}

// deferralOfRow returns the deferral of a job; nil if its dependencies are the first obstacle.
func deferralOfRow(j *job) *musterv1.Deferral {
	if j.awaitsOthers() {
		return j.deferralThatKeepsBack()
	}
	return j.rec.Deferral
}

func (o *overviewReader) addDeferredTasks(s *State, j *job, groups []deferredTasks, isSeen bool) {
	rowsThatMayStart := min(int(o.QueuedTasks[j.rec.Generation]), 1)
	for _, g := range groups {
		if g.deferral.GetHold() == nil {
			rowsThatMayStart++
		}
	}
	for _, g := range groups {
		row := rowOfJob(j)
		row.Array, row.WaitingTasks = j.name(), g.count
		row.Slots, row.Gpus = sizeOfSpec(j.roles[0].spec().World)
		o.describeDeferredJob(s, row, j, g.deferral)
		startOf := g.first
		if rowsThatMayStart == 1 { // the next task of the array is not in another row
			startOf = j.rec.Generation
		}
		o.StartOf[o.addDeferred(row, j.asWorld(), isSeen)] = startOf
	}
}

// addDeferredRoles adds one row for all waiting replicas of a job.
func (o *overviewReader) addDeferredRoles(s *State, j *job, isSeen bool) {
	row := rowOfJob(j)
	for _, r := range j.roles {
		ranks, gpus := sizeOfSpec(r.spec().World)
		waiting := r.countReplicas().Waiting
		row.Slots += waiting * ranks
		row.Gpus += waiting * gpus
	}
	if row.Slots > 0 {
		o.describeDeferredJob(s, row, j, deferralOfRow(j))
		o.addDeferred(row, j.asWorld(), isSeen)
	}
}

func rowOfJob(j *job) *musterv1.QueuedWorld {
	return &musterv1.QueuedWorld{World: j.name(), Generation: j.rec.Generation, JobGeneration: j.rec.Generation, IsJob: true}
}

// addDeferred completes a row from the record of its world or job. It adds and returns the row that
// the caller may see.
func (o *overviewReader) addDeferred(row *musterv1.QueuedWorld, rec *musterv1.WorldRecord, isSeen bool) *musterv1.QueuedWorld {
	row.Owner, row.Team = rec.Owner, rec.Team
	if !isSeen {
		row = Redact(row)
	}
	o.Deferred = append(o.Deferred, row)
	return row
}

// describeDeferred gives a row its obstacle and its reason.
func (o *overviewReader) describeDeferred(s *State, row *musterv1.QueuedWorld, rec *musterv1.WorldRecord, d *musterv1.Deferral) {
	row.Obstacle, row.Why = ObstacleOf(d), s.describeDeferredRow(d, o.rights.PermitPrivate("read", rec) == nil)
}

// describeDeferredJob is describeDeferred for parts of a job. d is nil if they await dependencies.
func (o *overviewReader) describeDeferredJob(s *State, row *musterv1.QueuedWorld, j *job, d *musterv1.Deferral) {
	if d == nil {
		row.Obstacle, row.Why = musterv1.JobSummary_OBSTACLE_DEPENDENCY, j.rec.Condition.Reason
		if j.rec.Deferral.GetHold() != nil { // its reason is the hold, from which these tasks were released
			row.Why = "waits for other jobs"
		}
		return
	}
	o.describeDeferred(s, row, j.asWorld(), d)
	if row.Obstacle == musterv1.JobSummary_OBSTACLE_ARRAY_LIMIT {
		row.Why = "its array runs at most " + plural(j.rec.Spec.Array.GetAtOnce(), "task") + " at once"
	}
}

// describeDeferredRow is describeDeferral with the reason of a hold, or the begin time.
func (s *State) describeDeferredRow(d *musterv1.Deferral, showsReason bool) string {
	text := describeDeferral(d)
	switch {
	case d.Hold.GetReason() != "" && showsReason:
		return text + ": " + d.Hold.Reason
	case d.Hold == nil && d.BeginUnixMs != 0:
		return fmt.Sprintf("%s, in %v", text, time.Duration(s.timeUntilBegin(d)).Round(time.Second))
	}
	return text
}

// listHolders turns the sums of the owners into the list of the answer.
func (o *overviewReader) listHolders() {
	var owners []string
	for owner := range sorted(o.gpus) {
		owners = append(owners, owner)
	}
	slices.SortStableFunc(owners, func(a, b string) int { return cmp.Compare(o.gpus[b], o.gpus[a]) })
	o.Holders.OthersGpus = o.Holders.UsedGpus
	for _, owner := range owners[:min(len(owners), maxGPUHolders)] {
		o.Holders.Holders = append(o.Holders.Holders, &musterv1.GPUHolders_Holder{Owner: owner, Gpus: o.gpus[owner]})
		o.Holders.OthersGpus -= o.gpus[owner]
	}
}

// VisibleHosts returns the hosts of the pool that a caller may read, in no particular order. It
// omits reserved hosts.
func (read StepReader) VisibleHosts(r Rights) (hosts []PoolHost, _ error) {
	collect := func(s *State) []uint32 { return unsortedKeys(s.pool.hosts) }
	err := visitInSteps(read, collect, func(s *State, number uint32) int {
		if h := s.hostAt(number); h != nil && r.seesHost(h) && !h.isReserved() {
			seen, _ := s.PoolHost(number)
			hosts = append(hosts, seen)
		}
		return scanCost
	})
	return hosts, err
}
