package admit

import (
	"cmp"
	"slices"
	"time"
)

// A heavy flow is throttled if at least two of its calls have waited at a time, on average over a
// period of two seconds. One burst of calls is no reason to tell an administrator.

const (
	period, throttledCalls = 2 * time.Second, 2
	// shownFor is how long a flow counts as throttled after such a period.
	shownFor = 15 * time.Second
	// reportInterval is the least time between two reports of one flow.
	reportInterval = time.Minute
)

// backlog follows the waits of one flow.
type backlog struct {
	since     time.Time     // the start of the period
	waited    time.Duration // in the period
	throttled time.Time     // the end of the last period with too much waiting
	reported  time.Time
}

// add counts a wait that has ended, and returns whether the flow must be reported.
func (b *backlog) add(waited time.Duration, now time.Time) (isNews bool) {
	b.waited += waited
	length := now.Sub(b.since)
	if length < period {
		return false
	}
	if b.waited/throttledCalls >= length {
		b.throttled = now
		isNews = now.Sub(b.reported) >= reportInterval
	}
	if isNews {
		b.reported = now
	}
	b.since, b.waited = now, 0
	return isNews
}

func (b *backlog) isThrottled(now time.Time) bool { return now.Sub(b.throttled) < shownFor }

// Throttled returns the flows that are throttled, those with the most waiting calls first.
func (q *Queue) Throttled() (keys []Key) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for key, f := range q.flows {
		if f.backlog.isThrottled(now) {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, func(a, b Key) int {
		return cmp.Or(q.flows[b].leaf.waiting-q.flows[a].leaf.waiting, cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.Method, b.Method))
	})
	return keys
}
