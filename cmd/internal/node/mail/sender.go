package mail

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Each address has a queue of jobs for each owner, and the queues take turns, one message at a
// time. A queue waits while its owner has used up the rate, and after a failure. Other queues go
// on, so an address that the relay defers holds up no other, not even one of the same mail.
// A relay may be slow to defer. So first tries go before retries, and a failure sends the other
// addresses of its job behind those of other jobs.
//
// The rate is a token bucket. For example, with 60 an hour, an owner gets 60 messages at once, and
// then one a minute. No mail is dropped for the rate, unless its job is forgotten meanwhile.

// A queue that fails is tried again after minPause, then after twice as long, up to maxPause.
const minPause, maxPause = time.Second, 5 * time.Minute

// Adviser rewords a view for the kind of its job, and returns the same type.
type Adviser func(proto.Message) proto.Message

// Source is the state, and the log that changes it.
type Source struct {
	Read    func(func(*fsm.State))
	Confirm func(context.Context, *musterv1.Notified) error
	Advise  Adviser
}

// Sender sends mail while its node leads. Safe for concurrent use. A nil Sender does nothing.
type Sender struct {
	cfg     *Config
	source  Source
	log     hclog.Logger
	deliver func(ctx context.Context, to string, m message) error
	wake    chan struct{} // capacity 1

	stop func() // ends the term; only SetLeading uses it

	// Only the goroutine of a term uses these.
	queues map[route]*queue
	// refilled has the time at which each owner has the whole rate again.
	refilled map[string]time.Time
	progress map[uint64]*progress // by the number of the mail
	turns    uint64               // counts the values of queue.turn

	troubles troubles

	mu  sync.Mutex
	due map[uint64]bool // the generations with new mail; nil unless the node leads
}

// route identifies a queue.
type route struct{ owner, address string }

// queue has the jobs of one owner that may have mail for one address.
type queue struct {
	route
	jobs     []uint64 // generations. A job goes to the back after each message
	isQueued map[uint64]bool
	turn     uint64 // of the queues that may send, the one with the lowest turn is next
	retry    time.Time
	pause    time.Duration
}

// New returns a Sender whose node does not lead yet. It returns nil if cfg is nil.
func New(cfg *Config, source Source, log hclog.Logger) *Sender {
	if cfg == nil {
		return nil
	}
	return &Sender{
		cfg: cfg, source: source, log: log, deliver: cfg.deliver,
		wake: make(chan struct{}, 1), stop: func() {}, troubles: troubles{log: log},
		refilled: map[string]time.Time{}, progress: map[uint64]*progress{},
	}
}

// SetLeading starts or stops the sending. It must not be called concurrently.
func (s *Sender) SetLeading(leads bool) {
	if s == nil {
		return
	}
	s.stop()
	s.troubles.reset()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.due = nil
	if !leads {
		return
	}
	s.due = map[uint64]bool{}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { s.run(ctx) })
	s.stop = func() {
		cancel()
		running.Wait()
	}
}

// Add reports that the outboxes of some jobs have changed. It does not block.
func (s *Sender) Add(generations []uint64) {
	if s == nil || len(generations) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.due == nil {
		return
	}
	for _, generation := range generations {
		s.due[generation] = true
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Alarms describes a relay that fails, and the addresses that it defers.
func (s *Sender) Alarms() []string {
	if s == nil {
		return nil
	}
	return s.troubles.alarms()
}

// run sends mail until ctx ends.
func (s *Sender) run(ctx context.Context) {
	s.queues = map[route]*queue{} // after a restore, the generations may mean other jobs
	var unmailed []uint64
	s.source.Read(func(st *fsm.State) { unmailed = st.Unmailed() })
	s.Add(unmailed)
	for ctx.Err() == nil {
		s.enqueueDue()
		q, ready := s.nextQueue()
		if q != nil && !ready.After(time.Now()) {
			generation := q.jobs[0]
			s.serve(ctx, q)
			if q.isRetrying() {
				s.enqueueDue() // the mail that has come up during the try
				s.yieldTurns(generation)
			}
			continue
		}
		var later <-chan time.Time
		if q != nil {
			later = time.After(time.Until(ready))
		} else {
			clear(s.progress) // what is left is about forgotten or replaced mail
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-later:
		}
	}
}

// enqueueDue puts the jobs with new mail into the queues of their recipients.
func (s *Sender) enqueueDue() {
	s.mu.Lock()
	due := s.due
	s.due = map[uint64]bool{}
	s.mu.Unlock()
	for _, generation := range slices.Sorted(maps.Keys(due)) {
		var mail *fsm.DueMail
		s.source.Read(func(st *fsm.State) { mail = st.NextMail(generation) })
		if mail == nil {
			continue
		}
		for _, to := range recipientsOf(mail, s.cfg.Domains) {
			s.enqueue(route{mail.Job.Owner, to.address}, generation)
		}
	}
	maps.DeleteFunc(s.refilled, func(_ string, at time.Time) bool { return at.Before(time.Now()) })
}

func (s *Sender) enqueue(r route, generation uint64) {
	q := s.queues[r]
	if q == nil {
		q = &queue{route: r, isQueued: map[uint64]bool{}, turn: s.nextTurn()}
		s.queues[r] = q
	}
	if !q.isQueued[generation] {
		q.isQueued[generation] = true
		q.jobs = append(q.jobs, generation)
	}
	s.dropServed(q) // so a queue that cannot send does not grow beyond the jobs that the state keeps
}

func (s *Sender) nextTurn() uint64 {
	s.turns++
	return s.turns
}

// dropServed drops the first jobs of a queue while they have no mail left for its address. It drops
// the queue with its last job.
func (s *Sender) dropServed(q *queue) {
	for len(q.jobs) > 0 {
		var item *musterv1.Outbox_Item
		s.source.Read(func(st *fsm.State) { item, _ = s.nextItem(st.NextMail(q.jobs[0]), q.address) })
		if item != nil {
			return
		}
		delete(q.isQueued, q.jobs[0])
		q.jobs = q.jobs[1:]
	}
	delete(s.queues, q.route)
	s.troubles.forget(q.route)
}

// nextQueue returns the queue whose turn is next, and when it may send; nil if there is none.
func (s *Sender) nextQueue() (next *queue, ready time.Time) {
	now := time.Now()
	for _, q := range s.queues {
		hasToken := s.refilled[q.owner].Add(s.timePerMessage() - time.Hour)
		at := latest(now, q.retry, hasToken)
		if next == nil || cmp.Or(at.Compare(ready), compareTurns(q, next)) < 0 {
			next, ready = q, at
		}
	}
	return next, ready
}

// compareTurns orders queues that may both send.
func compareTurns(a, b *queue) int {
	switch {
	case a.isRetrying() == b.isRetrying():
		return cmp.Compare(a.turn, b.turn)
	case a.isRetrying():
		return 1
	}
	return -1
}

func (q *queue) isRetrying() bool { return q.pause > 0 }

// yieldTurns moves the queues that would next send mail about a job behind all others.
func (s *Sender) yieldTurns(generation uint64) {
	for _, q := range slices.SortedFunc(maps.Values(s.queues), compareTurns) {
		if q.jobs[0] == generation {
			q.turn = s.nextTurn()
		}
	}
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

func (s *Sender) timePerMessage() time.Duration { return time.Hour / time.Duration(s.cfg.PerHour) }

// serve sends the next message about the first job of a queue, and plans a retry if that fails.
func (s *Sender) serve(ctx context.Context, q *queue) {
	defer s.dropServed(q)
	var f *facts
	var to recipient
	s.source.Read(func(st *fsm.State) {
		due := st.NextMail(q.jobs[0])
		var item *musterv1.Outbox_Item
		item, to = s.nextItem(due, q.address)
		if item != nil {
			f = readFacts(st, due, item)
		}
	})
	if f == nil {
		return
	}
	err := s.send(ctx, q.route, to, f)
	if err == nil {
		err = s.record(ctx, to, f)
	}
	q.turn = s.nextTurn()
	if err == nil || errors.Is(err, errDeferred) { // the relay may defer only this message
		q.jobs = append(q.jobs[1:], q.jobs[0])
	}
	if err == nil {
		q.pause = 0
		return
	}
	q.pause = min(max(2*q.pause, minPause), maxPause)
	q.retry = time.Now().Add(q.pause)
}
