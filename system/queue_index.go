package system

import (
	"sync"

	"muster/system/scheduler"
)

// queueIndex finds worlds and jobs in the queue of a plan, so that a request for a few of them does
// not walk the queue. The first reader of a plan builds it, outside the scheduler's loop. Safe for
// concurrent use.
type queueIndex struct {
	plan *scheduler.Result
	once sync.Once
	// These have indexes of the queue by generation. A job has only the first world of each role.
	worlds map[uint64]int
	jobs   map[uint64][]int
}

// indexQueue returns the index of a plan.
func (l *leadership) indexQueue(plan *scheduler.Result) *queueIndex {
	index := l.queueIndex.Load()
	if index == nil || index.plan != plan {
		index = &queueIndex{plan: plan}
		l.queueIndex.Store(index)
	}
	index.once.Do(index.build)
	return index
}

func (x *queueIndex) build() {
	type role struct {
		job  uint64
		name string
	}
	isIndexed := map[role]bool{}
	x.worlds = make(map[uint64]int, len(x.plan.Queue))
	x.jobs = map[uint64][]int{}
	for i, waiting := range x.plan.Queue {
		rec := waiting.Record()
		x.worlds[rec.Generation] = i
		r := role{rec.Replica.GetGeneration(), rec.Replica.GetRole()}
		if rec.Replica != nil && !isIndexed[r] {
			isIndexed[r] = true
			x.jobs[r.job] = append(x.jobs[r.job], i)
		}
	}
}

// positions returns the indexes in the queue of a world or a job; none if it does not wait.
func (x *queueIndex) positions(generation uint64) []int {
	if i, isQueued := x.worlds[generation]; isQueued {
		return []int{i}
	}
	return x.jobs[generation]
}
