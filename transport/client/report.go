package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// maxCause is the length in bytes to which causes are cut.
const maxCause = 1024

// Complete reports that the work of the member is done, and ends it. The rank then counts as
// healthy. A world whose ranks have all completed is Completed. A program that a host has started
// can exit with code 0 instead.
//
// If the cluster does not answer in time, the member ends all the same, and Complete returns an
// error: the rank then expires when its lease ends. If the member had ended before, Complete
// returns its Err.
func (m *Member) Complete(ctx context.Context) error {
	return m.reportEnd(ctx, &musterv1.ProcReport{Health: musterv1.Health_HEALTH_COMPLETED})
}

// Fail reports that the member has failed, with the first KiB of the cause, and ends it. The policy
// of its world decides what happens to the other ranks. Errors are as in Complete.
func (m *Member) Fail(ctx context.Context, cause error) error {
	return m.reportEnd(ctx, &musterv1.ProcReport{Health: musterv1.Health_HEALTH_FAILED, Cause: shortCause(cause)})
}

// reportEnd waits until the session has reported the end. The first call of Complete or Fail
// counts.
func (m *Member) reportEnd(ctx context.Context, end *musterv1.ProcReport) error {
	switch {
	case m.host != nil:
		return errors.New("a host cannot complete or fail: use Leave")
	case m.cfg.Mode == musterv1.Mode_MODE_DETACHED:
		return m.Leave(ctx)
	}
	m.mu.Lock()
	if m.end == nil {
		m.end = end
	}
	m.mu.Unlock()
	m.poke()
	select {
	case <-m.done:
		return m.Err()
	case <-ctx.Done():
		m.cancel(errLeft)
		<-m.done
		return fmt.Errorf("report the end: %w; the rank expires when its lease ends", contextError(ctx))
	}
}

func shortCause(cause error) string {
	text := strings.ToValidUTF8(cause.Error(), "?")
	if len(text) > maxCause {
		text = strings.ToValidUTF8(text[:maxCause], "") // drops a rune that was cut
	}
	return text
}

// sentReport is a report that the leader has not acknowledged.
type sentReport struct {
	seq     uint64
	sent    time.Time // by Client.now
	changes uint64    // it and its predecessors contain this many actorChanges
	end     bool      // it reports the end of the member
}

// report sends a heartbeat with the next failures or recoveries of actors.
func (s *session) report() {
	if s.leader == nil {
		return // the hello counts as a report
	}
	m := s.member
	s.seq++
	report := &musterv1.SessionReport{Seq: s.seq}
	if m.cfg.Keepers != nil {
		report.Keepers = uint32(m.cfg.Keepers())
	}
	if m.cfg.Usage != nil {
		if usage := m.cfg.Usage(); usage != s.usage {
			report.Usage, s.usage = usage, usage
		}
	}
	m.mu.Lock()
	changes, through := m.actors.next()
	proc, end := m.joined.GetProc(), m.endAfter(through)
	m.mu.Unlock()
	own, more := reportsOf(proc, changes)
	report.Reports = more // before the end of the member, after which the cluster ignores reports
	if len(own.FailedActors)+len(own.RecoveredActors) > 0 || end != nil {
		own.Proc, own.Health, own.Cause = proc, end.GetHealth(), end.GetCause()
		report.Reports = append(report.Reports, own)
	} else {
		runs := id.AppendRuns(nil, []uint32{proc.GetRank()})
		report.Alive = []*musterv1.RankRuns{{World: proc.GetWorld(), Role: proc.GetRole(), Runs: runs}}
	}
	s.unacked = append(s.unacked, sentReport{seq: s.seq, sent: m.client.now(), changes: through, end: end != nil})
	s.send(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Report{Report: report}})
}

// endAfter returns the end of the member for a report that completes the given number of
// actorChanges. It is nil while more changes wait, since no report follows the end. m.mu must be
// held.
func (m *Member) endAfter(changes uint64) *musterv1.ProcReport {
	if changes < m.actors.added {
		return nil
	}
	return m.end
}

// reportChanges sends a report early if actors have failed or recovered, or the member has ended.
func (s *session) reportChanges() {
	m := s.member
	var last sentReport
	if n := len(s.unacked); n > 0 {
		last = s.unacked[n-1]
	}
	m.mu.Lock()
	changes, through := m.actors.next()
	changed := len(changes) > 0 && through > last.changes
	ended := m.endAfter(through) != nil && !last.end
	m.mu.Unlock()
	if changed || ended {
		s.report()
	}
}

// answer is a message about orders that the leader commits. Its number is its place among the
// answers of the session.
type answer struct {
	number    uint64
	committed func()
}

// sendAnswer sends an answer. committed is called when it is committed. It may be nil. The next
// session repeats an answer that was not committed, unless its hello contains it.
func (s *session) sendAnswer(m *musterv1.SessionRequest, committed func()) {
	s.answers++
	if committed != nil {
		s.uncommitted = append(s.uncommitted, answer{s.answers, committed})
	}
	s.send(m)
}

// answersCommitted handles the leader's count of committed answers.
func (s *session) answersCommitted(count uint64) {
	for len(s.uncommitted) > 0 && s.uncommitted[0].number <= count {
		s.uncommitted[0].committed()
		s.uncommitted = s.uncommitted[1:]
	}
}

// sendNews sends everything that this session has not sent yet. The welcome calls it first.
func (s *session) sendNews() {
	if s.leader != nil {
		s.confirm()
		s.sendRanks()
		s.sendStopResults()
		s.reportChanges()
		s.sendInterests()
		s.sendPosts() // last, because they may be many
		s.sendOutput()
		s.sendPMI()
	}
}

// confirm sends the highest accepted order, and the ports that a host has chosen with those orders.
// It also reports the runs whose image has arrived.
func (s *session) confirm() {
	m := s.member
	highest := m.highestOrder()
	var ports []*musterv1.MasterPort
	switch {
	case m.host == nil:
	case m.cfg.Check != nil || m.cfg.Fetch != nil:
		highest, ports = max(m.host.beforeChecks(highest), s.confirmed), m.host.masterPorts(highest)
	case highest > s.confirmed:
		ports = m.host.masterPorts(s.confirmed)
	}
	fetched := s.newlyFetched()
	prefetched := m.host.takePrefetchResults()
	if highest <= s.confirmed && len(ports) == 0 && len(fetched) == 0 && len(prefetched) == 0 {
		return
	}
	confirm := &musterv1.Confirm{Proc: m.Proc(), HighestOrder: highest, MasterPorts: ports, Fetched: fetched, Prefetched: prefetched}
	s.confirmed = highest
	s.sendAnswer(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Confirm{Confirm: confirm}}, func() {
		s.committedOrder = max(s.committedOrder, highest)
		s.repeatGrant()
	})
}

// sendStopResults sends the results of stop orders. The last one ends the member when it is
// committed, unless the member waits for the end of its world.
func (s *session) sendStopResults() {
	m := s.member
	results := m.stopResults()
	for ; s.results < len(results); s.results++ {
		result, last := results[s.results], s.results == len(results)-1
		s.sendAnswer(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_StopResult{StopResult: result}}, func() {
			if last && !m.awaitsEnd() {
				m.cancel(m.stopped())
			}
		})
	}
}
