package mail

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/form"
)

// Each owner has a queue of jobs with mail, and the owners take turns, one message at a time. A
// queue waits while its owner has used up the rate, and after a failure. Other queues go on.
//
// The rate is a token bucket. For example, with 60 an hour, an owner gets 60 messages at once, and
// then one a minute. No mail is dropped for the rate, unless its job is forgotten meanwhile.

// A queue that fails is tried again after minPause, then after twice as long, up to maxPause.
const minPause, maxPause = time.Second, 5 * time.Minute

// maxUnanswered limits the tries of a message that may have arrived each time.
const maxUnanswered = 3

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
	queues   map[string]*queue // by owner
	isQueued map[uint64]bool   // by generation

	mu           sync.Mutex
	due          map[uint64]bool // the generations with new mail; nil unless the node leads
	failure      error           // of the last delivery
	failingSince time.Time
}

// queue has the jobs of one owner that may have mail.
type queue struct {
	jobs     []uint64 // generations. A job goes to the back after each mail
	lastTurn time.Time
	// refilled is when the owner has the whole rate again.
	refilled time.Time
	retry    time.Time
	pause    time.Duration

	// These describe the mail that is in progress, which has one message for each recipient.
	mailID     string
	served     int
	unanswered int // tries for the next recipient
	refusal    error
}

// New returns a Sender whose node does not lead yet. It returns nil if cfg is nil.
func New(cfg *Config, source Source, log hclog.Logger) *Sender {
	if cfg == nil {
		return nil
	}
	return &Sender{
		cfg: cfg, source: source, log: log, deliver: cfg.deliver,
		wake: make(chan struct{}, 1), stop: func() {}, queues: map[string]*queue{},
	}
}

// SetLeading starts or stops the sending. It must not be called concurrently.
func (s *Sender) SetLeading(leads bool) {
	if s == nil {
		return
	}
	s.stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.due, s.failure = nil, nil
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

// Alarms describes the failure of the last delivery, if it has failed.
func (s *Sender) Alarms() []string {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failure == nil {
		return nil
	}
	return []string{fmt.Sprintf("the mail relay has not accepted mail for %s: %.300s; the mail is kept and sent again; check --mail-relay",
		render.SpanText(time.Since(s.failingSince)), render.OneLine(s.failure.Error()))}
}

// run sends mail until ctx ends.
func (s *Sender) run(ctx context.Context) {
	for _, q := range s.queues {
		q.jobs = nil // after a restore, the generations may mean other jobs
	}
	s.isQueued = map[uint64]bool{}
	var unmailed []uint64
	s.source.Read(func(st *fsm.State) { unmailed = st.Unmailed() })
	s.Add(unmailed)
	for ctx.Err() == nil {
		s.enqueueDue()
		q, ready := s.nextQueue()
		if q != nil && !ready.After(time.Now()) {
			s.serve(ctx, q)
			continue
		}
		var later <-chan time.Time
		if q != nil {
			later = time.After(time.Until(ready))
		}
		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-later:
		}
	}
}

// enqueueDue puts the jobs with new mail into the queues of their owners.
func (s *Sender) enqueueDue() {
	s.mu.Lock()
	due := s.due
	s.due = map[uint64]bool{}
	s.mu.Unlock()
	for _, generation := range slices.Sorted(maps.Keys(due)) {
		var mail *fsm.DueMail
		s.source.Read(func(st *fsm.State) { mail = st.NextMail(generation) })
		if mail == nil || s.isQueued[generation] {
			continue
		}
		q := cmp.Or(s.queues[mail.Job.Owner], &queue{})
		s.queues[mail.Job.Owner] = q
		s.isQueued[generation] = true
		q.jobs = append(q.jobs, generation)
	}
	for _, q := range s.queues {
		s.dropForgotten(q)
	}
}

// dropForgotten drops the first job of a queue if it has no mail left. Each new job causes a call,
// so a queue that cannot send does not grow beyond the jobs that the state keeps.
func (s *Sender) dropForgotten(q *queue) {
	for hasMail := false; len(q.jobs) > 0 && !hasMail; {
		s.source.Read(func(st *fsm.State) { hasMail = st.NextMail(q.jobs[0]) != nil })
		if !hasMail {
			delete(s.isQueued, q.jobs[0])
			q.jobs = q.jobs[1:]
		}
	}
}

// nextQueue returns the queue whose turn is next, and when it may send; nil if all are empty.
func (s *Sender) nextQueue() (next *queue, ready time.Time) {
	for owner, q := range s.queues {
		if len(q.jobs) == 0 {
			if q.refilled.Before(time.Now()) {
				delete(s.queues, owner)
			}
			continue
		}
		hasToken := q.refilled.Add(s.timePerMessage() - time.Hour)
		at := slices.MaxFunc([]time.Time{q.lastTurn, q.retry, hasToken}, time.Time.Compare)
		if next == nil || at.Before(ready) {
			next, ready = q, at
		}
	}
	return next, ready
}

func (s *Sender) timePerMessage() time.Duration { return time.Hour / time.Duration(s.cfg.PerHour) }

// serve takes the next step for the first job of a queue, and plans a retry if that fails.
func (s *Sender) serve(ctx context.Context, q *queue) {
	var f *facts
	s.source.Read(func(st *fsm.State) { f = readFacts(st, q.jobs[0]) })
	if f == nil {
		return
	}
	err := s.sendNext(ctx, q, f)
	q.lastTurn = time.Now()
	if err == nil {
		q.pause = 0
		return
	}
	q.pause = min(max(2*q.pause, minPause), maxPause)
	q.retry = time.Now().Add(q.pause)
}

// sendNext sends a mail to its next recipient. After the last one, it records that in the log.
func (s *Sender) sendNext(ctx context.Context, q *queue, f *facts) error {
	m := f.compose(s.source.Advise, time.Now())
	if q.mailID != m.id {
		q.mailID, q.served, q.unanswered, q.refusal = m.id, 0, 0, nil
	}
	by := form.Submitter{Owner: f.Job.Owner, UnixUser: f.UnixUser, Claimed: f.Job.Submitter}
	addresses, err := form.MailAddresses(f.To, by, s.cfg.Domains) // the domains may have changed
	q.refusal = cmp.Or(q.refusal, err)
	if q.served < len(addresses) {
		err := s.deliver(ctx, addresses[q.served], m)
		if errors.Is(err, errUnanswered) {
			q.unanswered++
		}
		if errors.Is(err, errRefused) || q.unanswered == maxUnanswered {
			q.refusal, err = err, nil
		}
		s.noteDelivery(ctx, err)
		if err != nil {
			return err
		}
		q.served++
		q.unanswered = 0
		q.refilled = slices.MaxFunc([]time.Time{q.refilled, time.Now()}, time.Time.Compare).Add(s.timePerMessage())
	}
	if q.served < len(addresses) {
		return nil
	}
	done := &musterv1.Notified{Mail: true, Generation: f.Job.Generation, Position: f.Item.Number}
	if q.refusal != nil {
		done.Lost, done.Cause = 1, fmt.Sprintf("%.200s", render.OneLine(q.refusal.Error()))
		s.log.Warn("a mail is given up", "job", f.Job.Job, "cause", done.Cause)
	}
	if err := s.source.Confirm(ctx, done); err != nil {
		return err
	}
	q.jobs = append(q.jobs[1:], q.jobs[0])
	return nil
}

// noteDelivery records the result of a delivery, and logs it if it is another than before.
func (s *Sender) noteDelivery(ctx context.Context, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return
	case err != nil && s.failure == nil:
		s.log.Warn("the mail relay fails; it is tried again", "error", err)
		s.failingSince = time.Now()
	case err == nil && s.failure != nil:
		s.log.Info("the mail relay accepts mail again")
	}
	s.failure = err
}
