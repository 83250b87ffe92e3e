package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// maxNamedHolders keeps the list of the owners who have GPUs to one line.
const maxNamedHolders = 8

// QueueFilter tells how the rows of a queue were selected.
type QueueFilter struct {
	ByName  bool // the user has named jobs, whose tasks get a row each
	ByOwner bool
}

// Queue lists the worlds that wait for hosts, and then the jobs that may not ask for hosts yet.
func Queue(t *Buffer, queue *musterv1.QueueResponse, filter QueueFilter) {
	if line := holdersText(queue.GetHolders()); line != "" {
		t.Line("%s\n", line)
	}
	var rows [][]string
	for _, w := range slices.Concat(queue.GetWorlds(), queue.GetDeferred()) {
		isQueued := w.GetPosition() != 0
		rows = append(rows, []string{
			textIf(isQueued, fmt.Sprint(w.GetPosition())), queuedName(w, filter), w.GetOwner(), w.GetTeam(), needsText(w),
			textIf(isQueued, RoughText(w.GetWaitedNs())),
			StartText(w.GetForecast(), w.GetStartsByUnixMs(), queue.GetNowUnixMs()), w.GetWhy(),
		})
	}
	isFiltered := filter != QueueFilter{}
	switch {
	case len(rows) > 0:
		t.Table("# JOB OWNER TEAM NEEDS WAITED STARTS WHY", rows)
	case queue.GetTotal() == 0:
		t.Line("No job waits for hosts.")
	case isFiltered:
		t.Line("None of these jobs waits for hosts.")
	default:
		t.Line("No job of your team waits for hosts.")
	}
	if notes := queueNotes(queue, isFiltered); notes != "" {
		t.Line("\n%s", notes)
	}
}

// holdersText lists the owners with GPUs, as in "22 of 24 GPUs in use: bob 8, erin 7, others 7". It
// is empty if the pool has none.
func holdersText(pool *musterv1.GPUHolders) string {
	if pool.GetGpus() == 0 {
		return ""
	}
	var shares []string
	others := pool.OthersGpus
	for i, holder := range pool.Holders {
		if i < maxNamedHolders {
			shares = append(shares, fmt.Sprint(cmp.Or(OneLine(holder.Owner), "no owner"), " ", holder.Gpus))
		} else {
			others += holder.Gpus
		}
	}
	if others > 0 {
		shares = append(shares, fmt.Sprint("others ", others))
	}
	return joinGiven(": ", fmt.Sprintf("%d of %s in use", pool.UsedGpus, Plural(pool.Gpus, "GPU")), strings.Join(shares, ", "))
}

// queuedName returns the name of a row's world. A row that stands for the tasks of an array has the
// name of the array and their number.
func queuedName(w *musterv1.QueuedWorld, filter QueueFilter) string {
	isOwnRowOfTask := filter.ByName && !w.GetIsJob()
	if w.GetWaitingTasks() == 0 || isOwnRowOfTask {
		return JobName(w.GetWorld(), cmp.Or(w.GetJobGeneration(), w.GetGeneration()))
	}
	return fmt.Sprintf("%s (%s)", JobName(w.Array, w.JobGeneration), Plural(w.WaitingTasks, "task"))
}

// needsText returns what a world needs, or one task of an array.
func needsText(w *musterv1.QueuedWorld) string {
	if w.GetGpus() > 0 {
		return Plural(w.GetGpus(), "GPU")
	}
	return Plural(w.GetSlots(), "slot")
}

// queueNotes returns the lines on what the table lacks, and on how far its times can be trusted.
func queueNotes(queue *musterv1.QueueResponse, isFiltered bool) string {
	var notes []string
	if others := int(queue.GetTotalFolded()) - len(queue.GetWorlds()); others > 0 && !isFiltered {
		notes = append(notes, fmt.Sprintf("The queue also has %s of other teams.", Plural(uint32(others), "job")))
	}
	if more := int(queue.GetTotalDeferred()) - len(queue.GetDeferred()); more > 0 {
		notes = append(notes, fmt.Sprintf("Of the held or delayed jobs, %d are not listed; see `muster jobs`.", more))
	}
	hasForecast := func(w *musterv1.QueuedWorld) bool { return w.GetForecast() != nil }
	if slices.ContainsFunc(slices.Concat(queue.GetWorlds(), queue.GetDeferred()), hasForecast) {
		notes = append(notes, ScoreText(queue.GetForecastStatus()))
	}
	return joinGiven("\n", notes...)
}

// WaitText returns why a world waits and, if that is known, when it starts.
func WaitText(w *musterv1.QueuedWorld, nowUnixMs int64) string {
	return joinGiven("; ", OneLine(w.GetWhy()), StartClause(w.GetForecast(), w.GetStartsByUnixMs(), nowUnixMs))
}
