package render

import (
	"fmt"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// maxListedRuns bounds a list of indexes in one cell.
const maxListedRuns = 20

// TaskTable lists tasks of an array, one in each row.
func TaskTable(t *Buffer, answer *musterv1.TasksResponse) {
	var rows [][]string
	for _, task := range answer.GetTasks() {
		rows = append(rows, []string{fmt.Sprint(task.GetIndex()), EnumText(task.GetStatus(), "STATUS_"), taskCode(task)})
	}
	t.Table("INDEX STATUS CODE", rows)
}

// PartDetails describes the status and owner of a task or replica that currently has no world.
func PartDetails(t *Buffer, part *musterv1.ExplainResponse) {
	w := part.GetWorld()
	givenPairs(t, [][2]string{
		{"World", w.GetWorld()}, {"Status", StatusText(w)}, {"Reason", w.GetCondition().GetReason()},
		{"Owner", w.GetOwner()}, {"Team", w.GetTeam()}, {"Note", strings.Join(part.GetNotes(), "; ")},
	})
}

func taskCode(task *musterv1.TasksResponse_Task) string {
	if task.Code == nil {
		return ""
	}
	return fmt.Sprint(task.GetCode())
}

// failedTaskTable writes one row for each pair of status and exit code, in order of appearance.
func failedTaskTable(t *Buffer, tasks []*musterv1.TasksResponse_Task) {
	type outcome struct{ status, code string }
	var outcomes []outcome
	indexes := map[outcome][]uint32{}
	for _, task := range tasks {
		o := outcome{EnumText(task.GetStatus(), "STATUS_"), taskCode(task)}
		if indexes[o] == nil {
			outcomes = append(outcomes, o)
		}
		indexes[o] = append(indexes[o], task.GetIndex())
	}
	var rows [][]string
	for _, o := range outcomes {
		rows = append(rows, []string{o.status, o.code, fmt.Sprint(len(indexes[o])), indexesText(indexes[o])})
	}
	t.Table("OUTCOME CODE TASKS INDEXES", rows)
}

// indexesText returns ascending indexes in the form of --array, such as 3,7-9.
func indexesText(indexes []uint32) string {
	var runs []string
	for len(indexes) > 0 && len(runs) < maxListedRuns {
		n := 1
		for n < len(indexes) && indexes[n] == indexes[n-1]+1 {
			n++
		}
		runs = append(runs, rangeText(indexes[0], indexes[n-1], 1))
		indexes = indexes[n:]
	}
	if len(indexes) > 0 {
		return fmt.Sprintf("%s and %d more (see --tasks)", strings.Join(runs, ","), len(indexes))
	}
	return strings.Join(runs, ",")
}

// arrayText returns, for example: 0-9999, at most 64 at once. It is empty for nil.
func arrayText(array *musterv1.Array) string {
	var ranges []string
	for _, r := range array.GetRanges() {
		if len(ranges) == maxListedRuns {
			ranges = append(ranges, "…")
			break
		}
		ranges = append(ranges, rangeText(r.GetFirst(), r.GetLast(), r.GetStep()))
	}
	if array.GetAtOnce() > 0 {
		return fmt.Sprintf("%s, at most %d at once", strings.Join(ranges, ","), array.GetAtOnce())
	}
	return strings.Join(ranges, ",")
}

func rangeText(first, last, step uint32) string {
	switch {
	case first == last:
		return fmt.Sprint(first)
	case step > 1:
		return fmt.Sprintf("%d-%d:%d", first, last, step)
	}
	return fmt.Sprintf("%d-%d", first, last)
}
