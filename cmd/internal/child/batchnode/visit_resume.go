package batchnode

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"
)

// A visit whose caller holds a lease outlasts its exec: the caller opens another one, and both ends
// continue their tether on it. So the head does not take a broken socket for the caller's end:
//
//	EVENT                                THE VISIT
//	the leader ends the exec             ends: the caller has closed it, or has lost its lease
//	the agent crashes                    waits for the next exec with the same owner and lease
//	no exec follows for orphanPatience   ends, unless the whole job is bound to that lease
//
// Such an exec begins with one resumption in each direction.

// orphanPatience ends the steps of a caller that has died while no agent could report that.
const orphanPatience = 10 * time.Minute

// A resumption has the bytes that its sender has received. It is sent in network byte order.
type resumption struct {
	Mark     byte // resumeMark; 0 from a head that no longer has the visit
	Received uint64
}

// resumeMark cannot begin a new visit, whose first byte is the version of yamux, 0.
const resumeMark = 0xFF

// resume is the caller's side. It continues the visit on a new tunnel, or else ends it.
func (v *Visit) resume(ctx context.Context) {
	err := v.tunnel.Err()
	if v.mayResume.Load() {
		err = v.reconnect(ctx)
	}
	if err != nil {
		v.lose(err)
	}
}

func (v *Visit) reconnect(ctx context.Context) error {
	received, cause := v.tether.detach(), v.tunnel.Err()
	for {
		next, err := v.tunnel.Reopen(ctx)
		if err != nil {
			return err
		}
		v.tunnel = next
		stopWatching := context.AfterFunc(ctx, func() { _ = next.Close() })
		_ = binary.Write(next, binary.BigEndian, resumption{resumeMark, received}) // Read has the reason
		var answer resumption
		broken := binary.Read(next, binary.BigEndian, &answer)
		stopWatching()
		if broken == nil && answer.Mark == resumeMark {
			err = v.tether.attach(next, answer.Received)
			if err == nil {
				return nil
			}
		}
		_ = next.Close()
		if broken == nil {
			return cmp.Or(err, cause)
		}
	}
}

// abortPatience is how long a caller that must exit waits for a sign of its job.
const abortPatience = 10 * time.Second

// obeySignals lets the user end a visit that waits for the servers or the agent, which it does
// without a limit. As in a step, that takes Ctrl-C twice. v may be nil.
func (v *Visit) obeySignals() (stop func()) {
	if v == nil {
		return func() {}
	}
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	go func() {
		var last time.Time
		for received := range signals {
			if received != syscall.SIGINT || time.Since(last) < time.Second {
				v.closeIfSilent()
			}
			last = time.Now()
		}
	}()
	return func() {
		signal.Stop(signals)
		close(signals)
	}
}

// closeIfSilent ends the visit unless the head answers within abortPatience. v may be nil.
func (v *Visit) closeIfSilent() {
	if v == nil {
		return
	}
	late := time.AfterFunc(abortPatience, func() { v.lose(errors.New("its first node cannot be reached")) })
	go func() {
		_, _ = v.session.Ping() // it fails only if the visit has ended
		late.Stop()
	}()
}

// A Guest is the caller of a visit, as the leader has described it to the agent.
type Guest struct {
	// Lease is empty if the caller has none, or the agent is of an older release.
	Owner, Lease string
}

// guests is the head's side: its visits that can resume. The zero value has none.
type guests struct {
	mu     sync.Mutex
	visits map[Guest]*guestVisit
}

type guestVisit struct {
	*tether
	exec string // the key of its present exec
}

// peekedConn is a connection whose first byte was looked at.
type peekedConn struct {
	io.Reader
	io.WriteCloser
}

// admit returns the stream of a new visit. It returns nil if the socket continues an earlier one.
// jobLease is the lease to which the job is bound, if any.
func (g *guests) admit(socket net.Conn, notice Notice, jobLease string) io.ReadWriteCloser {
	reader := bufio.NewReader(socket)
	conn := peekedConn{reader, socket}
	first, err := reader.Peek(1)
	switch {
	case err == nil && first[0] == resumeMark:
		hasResumed := g.resume(conn, notice)
		if !hasResumed {
			_ = conn.Close()
		}
		return nil
	case err != nil, notice.Guest.Lease == "":
		return conn
	}
	v := &guestVisit{exec: notice.Exec}
	v.tether = newTether(conn, func() {
		if notice.Guest.Lease != jobLease {
			g.endIfOrphaned(notice.Guest)
		}
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.visits == nil {
		g.visits = map[Guest]*guestVisit{}
	}
	if earlier := g.visits[notice.Guest]; earlier != nil { // its caller has given it up
		_ = earlier.Close()
	}
	g.visits[notice.Guest] = v
	return v
}

func (g *guests) resume(conn io.ReadWriteCloser, notice Notice) (hasResumed bool) {
	var request resumption
	if err := binary.Read(conn, binary.BigEndian, &request); err != nil {
		return false
	}
	g.mu.Lock() // the answer fits into the empty socket
	defer g.mu.Unlock()
	v := g.visits[notice.Guest]
	if v == nil {
		_ = binary.Write(conn, binary.BigEndian, resumption{})
		return false
	}
	v.exec = notice.Exec
	_ = binary.Write(conn, binary.BigEndian, resumption{resumeMark, v.detach()}) // the tether finds a broken socket
	err := v.attach(conn, request.Received)
	if err != nil {
		_ = v.Close()
		delete(g.visits, notice.Guest)
	}
	return err == nil
}

// endIfOrphaned ends a visit that has lost its exec, unless it gets another in time.
func (g *guests) endIfOrphaned(guest Guest) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if v := g.visits[guest]; v != nil && !v.isAttached() {
		exec := v.exec
		time.AfterFunc(orphanPatience, func() { g.end(guest, exec) })
	}
}

// end ends a visit, unless it has moved on to another exec.
func (g *guests) end(guest Guest, exec string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if v := g.visits[guest]; v != nil && v.exec == exec {
		_ = v.Close()
		delete(g.visits, guest)
	}
}

// endDetached ends the visits without an exec. No caller returns to a job that is being stopped.
func (g *guests) endDetached() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for guest, v := range g.visits {
		if !v.isAttached() {
			_ = v.Close()
			delete(g.visits, guest)
		}
	}
}
