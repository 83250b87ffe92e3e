package system

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/system/share"
)

// A machine that boots from a copy of a host's disk has the name and the key of that host. Its join
// looks like that of a rebooted machine, and the state would let it replace the original, whose
// jobs would end. The only difference is that the original goes on reporting. So the leader holds
// such a join back until one of these cases applies:
//
//	the present agent                                             the caller is
//	reports again                                                 a clone, and is refused
//	is silent for two report intervals and the grace              its successor
//	has no session, and is not expected back (expectsReturn)      its successor
//
// With the defaults, a clone is refused within seconds, and a machine that has lost power gets its
// name back 6 s after its last report, however long its lease is. A restarted agent does not wait.
//
// The leader remembers a clone for cloneMemory. Meanwhile it raises an alarm, and keeps the name
// for the original's address, so that a clone that keeps trying cannot slip in during a reboot. A
// new leader learns of the clone from its next join.

const (
	cloneMemory = 5 * time.Minute
	clonePoll   = 10 * time.Millisecond
	// reportInFlight is how late the last report of an agent that has just died may be applied.
	reportInFlight = time.Second
	maxCloneAlarms = 5
)

// clonedHost is a host whose agent has reported while another agent tried to join with its key.
type clonedHost struct {
	name, key       string
	original, clone string // advertised addresses
	seen            time.Time
}

func (c clonedHost) isCurrent() bool { return time.Since(c.seen) < cloneMemory }

func (c clonedHost) describe() string {
	return fmt.Sprintf("host %s at %q has a clone at %q, which is kept out: both have the same state directory; "+
		"give the clone an empty --state-dir and its own name, or replace the original with --take-over",
		c.name, c.original, c.clone)
}

func (c clonedHost) refusal() *musterv1.Refusal {
	return &musterv1.Refusal{Reason: musterv1.Reason_REASON_ALREADY_EXISTS, Message: c.describe()}
}

// clonedHosts has the last clone of each host. The zero value is ready. Safe for concurrent use.
type clonedHosts struct {
	mu     sync.Mutex
	byName map[string]clonedHost
}

func (t *clonedHosts) add(c clonedHost) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byName == nil {
		t.byName = map[string]clonedHost{}
	}
	t.byName[c.name] = c
}

func (t *clonedHosts) forget(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.byName, name)
}

// find returns the host with the name and the key of a join.
func (t *clonedHosts) find(j *musterv1.JoinRequest) (_ clonedHost, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.byName[j.Machine]
	return c, c.isCurrent() && c.key == j.Key
}

// alarms describes the first hosts by name. Nodes call it regularly, so it also prunes the table.
func (t *clonedHosts) alarms() (texts []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.byName, func(_ string, c clonedHost) bool { return !c.isCurrent() })
	names := slices.Sorted(maps.Keys(t.byName))
	for _, name := range names[:min(len(names), maxCloneAlarms)] {
		texts = append(texts, t.byName[name].describe())
	}
	return texts
}

// CloneAlarms describes hosts whose clones this node has lately refused. Only a leader has any.
func (s *System) CloneAlarms() []string {
	l, err := s.admitted()
	if err != nil {
		return nil
	}
	return l.clones.alarms()
}

// refuseClone returns a refusal if a join comes from the clone of a host. It may take seconds.
func (l *leadership) refuseClone(ctx context.Context, j *musterv1.JoinRequest) (*musterv1.Refusal, error) {
	if j.Role != musterv1.Role_ROLE_HOST || !j.Resumes {
		return nil, nil
	}
	if j.TakeOver {
		l.clones.forget(j.Machine)
		return nil, nil
	}
	original, err := l.awaitPredecessor(ctx, j)
	if err != nil {
		return nil, err
	}
	if original != nil {
		c := clonedHost{name: j.Machine, key: j.Key, original: original.Address, clone: j.Address, seen: time.Now()}
		l.clones.add(c)
		return c.refusal(), nil
	}
	if c, hasClone := l.clones.find(j); hasClone && j.Address != c.original && !j.Rename {
		c.clone = j.Address
		return c.refusal(), nil
	}
	return nil, nil
}

// awaitPredecessor returns the agent that a join would replace, once that agent has reported again.
// It returns nil once the agent counts as gone.
func (l *leadership) awaitPredecessor(ctx context.Context, j *musterv1.JoinRequest) (*fsm.Predecessor, error) {
	beganNs := l.clock.NowNs()
	for {
		var p *fsm.Predecessor
		l.state.Read(func(s *fsm.State) { p = s.PredecessorOf(j) })
		if p == nil || l.clock.NowNs() > l.patienceNs(p, j) {
			return nil, nil
		}
		hasSession := l.sessions.Attached(p.Proc)
		if hasSession && p.LastReportNs > beganNs+int64(reportInFlight) {
			return p, nil
		}
		if !hasSession && !l.expectsReturn(p, j) {
			return nil, nil
		}
		share.Stand(ctx)
		if !clock.Sleep(ctx, clonePoll) || l.term.Context().Err() != nil {
			return nil, fmt.Errorf("%w: the present agent of host %s may still run", ErrNotApplied, j.Machine)
		}
	}
}

// patienceNs returns until when a join waits for a silent agent. In a large pool, an agent may need
// most of its lease to find a new leader, and a clone at another address must not overtake it.
func (l *leadership) patienceNs(p *fsm.Predecessor, j *musterv1.JoinRequest) int64 {
	_, hadSession := l.absent.sinceNs(id.MemberOf(p.Proc))
	maySeekLeader := !hadSession && !l.sessions.Attached(p.Proc)
	if maySeekLeader && j.Address != p.Address {
		return p.LatestNs
	}
	return p.OverdueNs
}

// expectsReturn reports whether an agent without a session gets time to reconnect, before the
// caller of a join replaces it.
func (l *leadership) expectsReturn(p *fsm.Predecessor, j *musterv1.JoinRequest) bool {
	isOnOriginal := j.Rename // an agent sets it if its state directory cannot be a copy
	rejoinsAfterRestore := p.Proc.Incarnation < l.epoch && j.Address == p.Address
	if isOnOriginal || rejoinsAfterRestore {
		return false
	}
	_, hasClone := l.clones.find(j)
	_, hadSession := l.absent.sinceNs(id.MemberOf(p.Proc)) // otherwise it may not have found this leader yet
	return hasClone || !hadSession
}
