package execs

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
)

const (
	// linkTimeout is how long one end of a command waits for the other.
	linkTimeout = time.Minute
	// maxLinks bounds the links that only wait to tell a host of their end.
	maxLinks = 4 * maxOfLeader
)

// Why the call of a caller or a host ends.
var (
	ErrOver  = errors.New("the command is over")
	ErrAgain = errors.New("the command's caller or host has disconnected or reconnected")
)

// Links connects the callers of commands that can resume with their hosts. The zero value has none.
// Safe for concurrent use.
type Links struct {
	flow flow

	mu sync.Mutex
	by map[linkID]*link
}

// linkID includes the owner, so a key is of no use to another identity.
type linkID struct {
	kind      musterv1.Caller_Kind
	name, key string
	serial    uint64
}

// link is a command. Links.mu guards its fields.
type link struct {
	id           linkID
	owner        string // whose share of the memory it uses; never changes
	caller, host *side
	over         bool   // its host has not learned that yet
	release      func() // of its place in the limits, which it needs while no call has one for it
	hungUp       *side  // the last caller, during its hangUpGrace
}

// side is the call of a caller or a host.
type side struct {
	link *link
	send func(*musterv1.ExecSegment) error
	drop context.CancelCauseFunc
	// meet tells a caller that its host has come or gone, and must not block. It tells a host that
	// its caller has come.
	meet   func()
	copied time.Time // see flow.second
}

// get is called with mu held.
func (ls *Links) get(owner *musterv1.Caller, key []byte) *link {
	id := linkID{owner.GetKind(), owner.GetName(), string(key), owner.GetSerial()}
	if ls.by == nil {
		ls.by = map[linkID]*link{}
	}
	if ls.by[id] == nil {
		ls.by[id] = &link{id: id, owner: cmp.Or(owner.GetName(), owner.GetAddress())}
	}
	return ls.by[id]
}

// settle follows each change of a link, with mu held.
func (ls *Links) settle(l *link) {
	if l.over && l.host != nil {
		l.host.drop(ErrOver)
		l.host, l.over = nil, false
	}
	if l.release != nil && (l.caller != nil || l.host == nil) {
		l.release()
		l.release = nil
	}
	if l.caller != nil {
		l.caller.meet()
	} else if l.host == nil && (!l.over && l.hungUp == nil || len(ls.by) > maxLinks) && ls.by[l.id] == l {
		delete(ls.by, l.id)
	}
}

func (ls *Links) change(l *link, f func()) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	f()
	ls.settle(l)
}

// end is called within change. A host that stays away for longer ends the command by itself.
func (ls *Links) end(l *link) {
	if l.over = true; l.host == nil && len(ls.by) <= maxLinks {
		time.AfterFunc(linkTimeout, func() { ls.change(l, func() { l.over = false }) })
	}
}

func (ls *Links) sides(l *link) (caller, host *side) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return l.caller, l.host
}

// join ends the former call, which may be dead, and with it any send that waits for it.
func (ls *Links) join(owner *musterv1.Caller, key []byte, caller *side) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.get(owner, key)
	if l.caller != nil {
		l.caller.drop(ErrAgain)
	}
	caller.link, l.caller, l.hungUp = l, caller, nil
	ls.settle(l)
}

// Parting is how a caller has left.
type Parting int

const (
	// CutOff callers may come again.
	CutOff Parting = iota
	// HungUp is a connection that was closed. Mostly the caller was killed, but a proxy does that too.
	HungUp
	// Done callers have ended their commands, or lost their access.
	Done
)

// hangUpGrace is the time in which a caller that has HungUp may come again.
const hangUpGrace = time.Second

func (ls *Links) leave(caller *side, how Parting) {
	l := caller.link
	ls.change(l, func() {
		if l.caller != caller {
			return
		}
		if l.caller = nil; how == Done {
			ls.end(l)
			return
		}
		// The host begins to count its linkTimeout, and comes again for a place in the limits.
		if l.host != nil {
			l.host.drop(ErrAgain)
			l.host = nil
		}
		if how == HungUp {
			l.hungUp = caller
			time.AfterFunc(hangUpGrace, func() { ls.endAfterGrace(caller) })
		}
	})
}

func (ls *Links) endAfterGrace(caller *side) {
	l := caller.link
	ls.change(l, func() {
		if l.hungUp == caller {
			l.hungUp = nil
			ls.end(l)
		}
	})
}

// Host is the call of a host for one command.
type Host struct {
	links *Links
	side  side
}

// Serve adds the call of a host until Leave. drop ends it. send is not called concurrently.
func (ls *Links) Serve(claim *musterv1.ExecClaim, send func(*musterv1.ServeExecResponse) error, drop context.CancelCauseFunc) *Host {
	send = inTurn(send)
	h := &Host{ls, side{
		drop: drop,
		send: func(s *musterv1.ExecSegment) error {
			return send(&musterv1.ServeExecResponse{Body: &musterv1.ServeExecResponse_Segment{Segment: s}})
		},
		meet: func() {
			if err := send(&musterv1.ServeExecResponse{Body: &musterv1.ServeExecResponse_Connected{Connected: true}}); err != nil {
				drop(err)
			}
		},
	}}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	l := ls.get(claim.GetOwner(), claim.GetKey())
	if l.host != nil {
		l.host.drop(ErrAgain)
	}
	h.side.link, l.host = l, &h.side
	ls.settle(l)
	return h
}

// Count takes a place in the limits for a command without a caller, unless it has one.
func (h *Host) Count(take func() (release func(), err error)) (err error) {
	l := h.side.link
	h.links.change(l, func() {
		if l.caller == nil && l.release == nil {
			l.release, err = take()
		}
	})
	return err
}

// Pass sends a segment to the caller. An error ends the call of the host.
func (h *Host) Pass(s *musterv1.ExecSegment) error {
	caller, _ := h.links.sides(h.side.link)
	return h.links.flow.pass(s, &h.side, caller)
}

// Leave removes the call.
func (h *Host) Leave() {
	l := h.side.link
	h.links.change(l, func() {
		if l.host == &h.side {
			l.host = nil
		}
	})
}
