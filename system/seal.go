package system

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// observation is a command that the leader derives from the state, for example an expiry. It must
// be applied after every report that was received before it.
type observation struct {
	command *musterv1.Command
	size    int
	after   uint64 // ticket of the last report received before
}

// Seal completes an entry that holds client requests. It appends waiting reports and then
// observations, so that a member cannot expire while its report waits. An observation whose
// earlier reports do not all fit waits for a later entry; newer reports do not delay it.
func (l *leadership) Seal(e *musterv1.Entry, space int) (settle func([]*musterv1.Outcome, error)) {
	hasRequests := len(e.Commands) > 0
	l.mu.Lock()
	tick := l.tickDue
	l.tickDue = false
	reserved := 0 // for the first observation, so that a flood of reports cannot starve it
	if len(l.observations) > 0 {
		reserved = l.observations[0].size
	}
	l.mu.Unlock()

	batch := l.collector.take(space - reserved)
	if batch != nil {
		e.Commands = append(e.Commands, &musterv1.Command{Body: &musterv1.Command_Report{Report: batch.report}})
		space -= proto.Size(batch.report)
	}
	observed := l.takeObservations(max(space, reserved))
	if paused := l.clock.TakePaused(); paused || tick && len(e.Commands)+len(observed) == 0 {
		// A pause may extend the deadlines that were observed, so it comes first.
		e.Commands = append(e.Commands, &musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{Paused: paused}}})
	}
	e.Commands = append(e.Commands, observed...)
	if l.pending() {
		l.term.Poke()
	}
	if len(e.Commands) == 0 {
		return nil
	}
	now := l.now()
	e.Epoch, e.StampNs, e.WallMs = l.epoch, l.clock.NowNs(), l.wallMs()
	l.mu.Lock()
	l.lastSeal = now
	if hasRequests || len(observed) > 0 {
		l.lastWork = now
	}
	l.mu.Unlock()
	if batch == nil {
		return nil
	}
	return func(outcomes []*musterv1.Outcome, err error) {
		if err == nil && len(outcomes) > 0 {
			batch.settle(outcomes[0])
		}
		l.collector.recycle(batch)
	}
}

// takeObservations removes and returns the observations that may be applied now, as many as fit.
func (l *leadership) takeObservations(space int) []*musterv1.Command {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []*musterv1.Command
	for len(l.observations) > 0 {
		o := l.observations[0]
		if o.size > space || !l.collector.taken(o.after) {
			break
		}
		space -= o.size
		out = append(out, o.command)
		l.observations = l.observations[1:]
	}
	return out
}

// pending reports whether another entry is needed now.
func (l *leadership) pending() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.observations) > 0 || l.collector.hasBacklog()
}
