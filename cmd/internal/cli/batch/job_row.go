package batch

import (
	"cmp"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// A jobRow is a job, an element of an array, or several elements that are alike and have no world.
// It describes them in Slurm's terms, and calls no cluster. A row begins with the job's summary
// (rowOfSummary), and gets details only if a query needs them (setWorld, setDetails).
// Details must not change a field that is shown without them, or -j would change a job's row.
type jobRow struct {
	job     *musterv1.JobSummary  // of the whole job
	record  *musterv1.BatchRecord // likewise
	bill    *musterv1.Bill        // of the job, or of an element's own world; see job_bill.go
	rawID   uint64                // the generation of the job, or of an element's own world
	indexes []uint32              // of the elements, ascending; nil outside of arrays
	atOnce  uint32                // the limit of the array; 0 = none
	user    string
	uid     string

	// hasArrayID means that sacct shows the number of the array as the raw id of this element.
	hasArrayID bool
	// isSelected means that an id has named these elements, and not their whole array.
	isSelected bool

	state        jobState
	reason       string
	code, signal uint32
	restarts     uint32
	peakMemory   uint64 // in bytes
	isStep       bool   // the row stands for the step "batch" of its job
	share        int    // for that step, the job's node count, which divides its resources; else 0

	deferral  *musterv1.Deferral // the hold and the begin time; see job_waiting.go
	lateStart time.Time          // of a waiting row, if the query has asked for it and it is known
	// taskStarts has the starts of single elements of a waiting row, as far as they were read.
	taskStarts map[uint32]time.Time

	now, start, end time.Time // start and end are zero until they have happened
	elapsed, limit  time.Duration
	isLatestRun     bool // start and elapsed count from the last requeue

	nodeList string
	nodes    int
	hosts    []string // in the order of the ranks; sorted if the job has several worlds

	foundPartition string // of a job that names none; see readPartitions

	// These details cost further calls, and the history lacks them.
	spec       *musterv1.WorldSpec
	worlds     []*musterv1.WorldView
	jobSpec    *musterv1.JobSpec // nil if the job is a single world
	dependency string            // such as "afterok:7(unfulfilled)"
	outputDir  string            // of a job whose output stays in the copy of its upload

	firstRoleHost string // of the first rank, if the job has several worlds

	decoded *slurm.Batch // caches the result of batch
}

func labelValue(labels []*musterv1.Label, key string) string {
	for _, label := range labels {
		if label.Key == key {
			return label.Value
		}
	}
	return ""
}

func (r *jobRow) label(key string) string { return labelValue(r.job.Labels, key) }
func (r *jobRow) submitted() time.Time    { return timeOfMs(r.job.SubmittedUnixMs) }
func (r *jobRow) hasStarted() bool        { return !r.start.IsZero() }

// endedBefore reports whether a row has ended before a time. An unknown end counts as now while the
// array lives, since a client must not miss an outcome.
func (r *jobRow) endedBefore(t time.Time) bool {
	return r.state.hasEnded() && cmp.Or(r.end, r.now).Before(t)
}

// id returns what Slurm shows as the id: 7, 7_4 or 7_[5-9%2].
func (r *jobRow) id() string {
	number := strconv.FormatUint(r.job.Generation, 10)
	switch len(r.indexes) {
	case 0:
		return number
	case 1:
		return number + "_" + r.taskID()
	}
	return number + "_[" + r.taskID() + "]"
}

// taskID returns the part of the id after the number of the array.
func (r *jobRow) taskID() string {
	if len(r.indexes) > 1 && r.atOnce > 0 {
		return fmt.Sprintf("%s%%%d", foldIndexes(r.indexes), r.atOnce)
	}
	return foldIndexes(r.indexes)
}

func (r *jobRow) ranks() int { return max(int(r.job.Ranks)/max(r.share, 1), 1) }

// batch returns the description that sbatch has stored in the spec. It is empty for jobs that are
// not from sbatch, and for the private jobs of other users.
func (r *jobRow) batch() slurm.Batch {
	text := labelValue(r.spec.GetExec().GetVariables(), slurm.BatchVariable)
	if text == "" {
		return slurm.Batch{}
	}
	if r.decoded == nil {
		b, _ := slurm.DecodeBatch(text)
		r.decoded = &b
	}
	return *r.decoded
}

// mayFold reports whether Slurm would show several elements in one row, since they have not run.
func (r *jobRow) mayFold() bool { return r.state == statePending || r.state == stateCancelled }

// eachRow yields the rows. A row of several elements becomes one for each, unless staysFolded
// accepts it. These rows are built one at a time, since an array may have a million.
func eachRow(rows []*jobRow, staysFolded func(*jobRow) bool) iter.Seq[*jobRow] {
	return func(yield func(*jobRow) bool) {
		for _, r := range rows {
			if len(r.indexes) <= 1 || staysFolded(r) {
				if !yield(r) {
					return
				}
				continue
			}
			for i := range r.indexes {
				element := *r
				element.indexes = r.indexes[i : i+1]
				element.lateStart = r.taskStarts[r.indexes[i]]
				if !yield(&element) {
					return
				}
			}
		}
	}
}

func timeOfMs(unixMs int64) time.Time {
	if unixMs == 0 {
		return time.Time{}
	}
	return time.UnixMilli(unixMs)
}

// unixSeconds returns 0 for the zero time.
func unixSeconds(t time.Time) int64 { return max(t.Unix(), 0) }

// rowOfSummary describes a whole job without details.
func rowOfSummary(job *musterv1.JobSummary, now time.Time) *jobRow {
	r := &jobRow{
		job: job, record: recordOf(job), bill: job.Bill, deferral: job.Deferral,
		rawID: job.Generation, restarts: job.Restarts, peakMemory: job.PeakMemoryBytes,
		now: now, start: timeOfMs(job.StartedUnixMs), end: timeOfMs(job.EndedUnixMs),
		elapsed: time.Duration(job.RanNs), limit: time.Duration(job.TimeLimitNs),
		nodeList: cmp.Or(job.LatestRun.GetHosts(), job.Hosts),
	}
	r.nodes = cmp.Or(int(job.LatestRun.GetHostCount()), r.nodesWanted())
	if job.LatestRun != nil {
		r.setTimes(job.LatestRun)
	}
	switch {
	case r.nodeList == "" || r.hasCutHosts():
	case !strings.ContainsAny(r.nodeList, ",["):
		r.hosts, r.nodes = []string{r.nodeList}, 1
	default:
		hosts, _ := slurm.ExpandHosts(r.nodeList) // a name that Slurm cannot write leaves the list as it is
		r.setHosts(hosts)
	}
	r.setOutcome(outcomeOfJob(job))
	if job.Redacted {
		r.markHidden()
	}
	return r
}

// nodesWanted returns the least number of nodes: one for each rank of a job from sbatch, else 1.
func (r *jobRow) nodesWanted() int {
	isFromSbatch := r.record.Name != nil
	if r.job.Redacted {
		isFromSbatch = r.record.Cpus != 0
	}
	if !isFromSbatch {
		return 1
	}
	return r.ranks()
}

// hasCutHosts reports whether the summary has only the beginning of the list of hosts.
func (r *jobRow) hasCutHosts() bool { return strings.HasSuffix(r.nodeList, "...") }

func (r *jobRow) setHosts(hosts []string) {
	if len(hosts) > 0 {
		r.hosts = hosts
		r.nodeList = slurm.FoldHosts(hosts)
		r.nodes = len(hosts)
	}
}

// setTimes lets the times of a row count from the last requeue, as under Slurm.
func (r *jobRow) setTimes(run *musterv1.LatestRun) {
	r.restarts = max(run.Attempt, 1) - 1 // the first attempt is no restart
	r.isLatestRun = true
	r.elapsed = time.Duration(run.RanNs)
	r.limit = time.Duration(run.TimeLimitNs)
	r.start = timeOfMs(run.StartedUnixMs)
	switch {
	case r.indexes != nil: // the summary has only the start of the array
	case r.restarts == 0 || !r.hasStarted():
		r.start = cmp.Or(timeOfMs(r.job.StartedUnixMs), r.start)
	}
}

// runOf returns the times of the row's only world. It prefers those of the summary, unless the
// world has moved on since that was read.
func (r *jobRow) runOf(w *musterv1.WorldView) *musterv1.LatestRun {
	isUnchanged := r.job.EndedUnixMs != 0 || r.job.LatestRun.GetStatus() == w.Condition.GetStatus()
	if r.job.LatestRun != nil && isUnchanged {
		return r.job.LatestRun
	}
	run := &musterv1.LatestRun{Attempt: w.Attempt, StartedUnixMs: w.RunStartedUnixMs, RanNs: w.TimeUsedNs, TimeLimitNs: w.Spec.GetTimeLimitNs()}
	if run.StartedUnixMs == 0 && r.nodeList != "" { // its record has no time of placement
		run.StartedUnixMs = cmp.Or(r.end, r.now).Add(-time.Duration(run.RanNs)).UnixMilli()
	}
	return run
}

// setWorld fills a row from its only world, whose view must include the procs.
func (r *jobRow) setWorld(w *musterv1.WorldView) {
	r.spec = w.Spec
	r.worlds = []*musterv1.WorldView{w}
	r.deferral = w.Deferral
	// The world was read later than the summary, but a job of one replica may have had other worlds.
	if r.job.Kind != musterv1.JobSummary_KIND_ROLES || len(r.bill.GetRoles()) == 0 {
		r.bill = w.Bill
	}
	hosts := hostsOf(r.worlds)
	if list := r.job.GetLatestRun().GetHosts(); list != "" { // it also names the hosts of ranks without orders
		placed, _ := slurm.ExpandHosts(list)
		isComplete := len(placed) > 1 && len(placed) == int(r.job.LatestRun.HostCount)
		if isComplete {
			hosts = placed
		}
	}
	r.setHosts(hosts)
	if render.HasEnded(w) {
		r.end = cmp.Or(r.end, timeOfMs(w.Condition.SinceUnixMs))
	}
	r.setTimes(r.runOf(w))
	r.setOutcome(outcomeOfWorld(w))
	for _, p := range w.Procs {
		r.peakMemory = max(r.peakMemory, p.Usage.GetPeakMemoryBytes(), p.Assignment.GetExit().GetUsage().GetPeakMemoryBytes())
	}
}

// hostsOf returns the hosts of some worlds, each once, in the order of their ranks.
func hostsOf(worlds []*musterv1.WorldView) (hosts []string) {
	seen := map[string]bool{"": true} // skips ranks without a host
	for _, w := range worlds {
		for _, p := range w.Procs {
			if !seen[p.Machine] {
				seen[p.Machine] = true
				hosts = append(hosts, p.Machine)
			}
		}
	}
	return hosts
}
