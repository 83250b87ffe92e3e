package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// How long a world will probably run, judged by the ended worlds and the history in an outline.
//
// A world belongs to up to four classes. The first of them decides that has a run which took longer
// than the world has run so far:
//
//  1. the tasks of its array
//  2. the jobs of its owner with its title and its size
//  3. the jobs of its owner with its title
//  4. all jobs of its size
//
// The estimate is the median of those longer runs, among the latest runs of the class. For example,
// a class has runs of 1, 2, 5, 8 and 9 hours. A new world is expected to run for 5 hours, and a
// world that has run for 3 hours for 8. After 10 hours the next class decides.
//
// Failed and stopped runs count too, since they also have kept hosts from others. The history has
// no run times of tasks, so arrays count only while the state has the records of their tasks.

// runsPerClass is how many of the latest runs of a class count.
const runsPerClass = 100

// runClass is a class of similar runs. Each of the four kinds sets only some of the fields.
type runClass struct {
	array       uint64
	name        namesakeKey
	ranks, gpus uint32
}

// classesOf returns the classes of a run, the narrowest first. array is 0 unless it is a task.
func classesOf(array uint64, name namesakeKey, ranks, gpus uint32) []runClass {
	classes := []runClass{
		{array: array},
		{name: name, ranks: ranks, gpus: gpus},
		{name: name},
		{ranks: ranks, gpus: gpus},
	}
	if array == 0 {
		return classes[1:]
	}
	return classes
}

func classesOfWorld(rec *musterv1.WorldRecord) []runClass {
	job, array := rec.World, uint64(0)
	if rec.Replica != nil {
		job = rec.Replica.Job
	}
	if rec.Replica.GetIsTask() {
		array = rec.Replica.Generation
	}
	ranks, gpus := sizeOfSpec(rec.Spec)
	return classesOf(array, namesakeKey{ownerOf(rec), titleOf(job, rec.Labels)}, ranks, gpus)
}

// RunTimes returns a function that estimates for how long a world runs in all, given how long it
// has run. That function ignores time limits, and returns 0 if no similar job has run for longer.
func (o *Outline) RunTimes() func(w *musterv1.WorldRecord, ranNs int64) (totalNs int64) {
	runs := map[runClass][]int64{}
	add := func(classes []runClass, ranNs int64) {
		for _, class := range classes {
			if ranNs > 0 && len(runs[class]) < runsPerClass {
				i, _ := slices.BinarySearch(runs[class], ranNs)
				runs[class] = slices.Insert(runs[class], i, ranNs)
			}
		}
	}
	for _, rec := range slices.Backward(o.ended) {
		if rec.Spec.GetExec() != nil {
			add(classesOfWorld(rec), rec.Totals.GetEarlierRanNs()+rec.RanNs)
		}
	}
	for _, p := range o.recent {
		if p.kind != musterv1.JobSummary_KIND_ARRAY {
			v := p.summary()
			name := namesakeKey{ownerKey{p.team, p.owner}, titleOf(p.name, v.Labels)}
			add(classesOf(0, name, v.Ranks, v.Gpus), v.RanNs)
		}
	}
	return func(w *musterv1.WorldRecord, ranNs int64) int64 {
		for _, class := range classesOfWorld(w) {
			i, _ := slices.BinarySearch(runs[class], ranNs+1)
			if longer := runs[class][i:]; len(longer) > 0 {
				return longer[len(longer)/2]
			}
		}
		return 0
	}
}
