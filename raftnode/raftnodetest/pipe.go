package raftnodetest

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// bufferSize is how many unread bytes a pipe holds before writes block.
const bufferSize = 64 << 10

// pipe is one direction of a connection. It replaces bufconn of gRPC, whose timers sometimes crash
// the race detector of Go 1.26 inside a synctest bubble.
type pipe struct {
	delay func() time.Duration // from a write to its arrival

	mu            sync.Mutex
	arrived       []byte
	sent          [][]byte // not yet arrived; nil stands for the end of the stream
	sentBytes     int
	writerClosed  bool // and the end has arrived
	readerClosed  bool
	readDeadline  time.Time
	writeDeadline time.Time
	changed       chan struct{} // closed by the next change; nil while nothing waits
}

func newPipe(delay func() time.Duration) *pipe {
	return &pipe{delay: delay}
}

// notify wakes all readers and writers. Called with mu held.
func (p *pipe) notify() {
	if p.changed != nil {
		close(p.changed)
		p.changed = nil
	}
}

func (p *pipe) closeReader() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readerClosed = true
	p.notify()
}

func (p *pipe) closeWriter() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.send(nil)
}

// setDeadline sets one of the pipe's deadlines.
func (p *pipe) setDeadline(deadline *time.Time, t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	sooner := !t.IsZero() && (deadline.IsZero() || t.Before(*deadline))
	*deadline = t
	if sooner { // else a caller that waits finds the new deadline when the old one has passed
		p.notify()
	}
}

// send lets data arrive after the delay. Called with mu held.
func (p *pipe) send(b []byte) {
	p.sent, p.sentBytes = append(p.sent, b), p.sentBytes+len(b)
	if d := p.delay(); d > 0 {
		time.AfterFunc(d, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.arrive()
		})
		return
	}
	for len(p.sent) > 0 {
		p.arrive()
	}
}

// arrive lets the oldest data that was sent arrive. Called with mu held.
func (p *pipe) arrive() {
	if len(p.sent) == 0 {
		return
	}
	b := p.sent[0]
	p.sent, p.sentBytes = p.sent[1:], p.sentBytes-len(b)
	if len(p.arrived) == 0 {
		p.arrived = b
	} else {
		p.arrived = append(p.arrived, b...)
	}
	p.writerClosed = p.writerClosed || b == nil
	p.notify()
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.readerClosed:
			return 0, net.ErrClosed
		case hasPassed(p.readDeadline):
			return 0, os.ErrDeadlineExceeded
		case len(p.arrived) > 0 || len(b) == 0:
			n := copy(b, p.arrived)
			p.arrived = p.arrived[n:]
			p.notify()
			return n, nil
		case p.writerClosed:
			return 0, io.EOF
		}
		p.wait(p.readDeadline)
	}
}

func (p *pipe) write(b []byte) (written int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.writerClosed:
			return written, net.ErrClosed
		case p.readerClosed:
			return written, io.ErrClosedPipe
		case hasPassed(p.writeDeadline):
			return written, os.ErrDeadlineExceeded
		}
		if n := min(len(b), bufferSize-len(p.arrived)-p.sentBytes); n > 0 {
			p.send(bytes.Clone(b[:n]))
			b, written = b[n:], written+n
		}
		if len(b) == 0 {
			return written, nil
		}
		p.wait(p.writeDeadline)
	}
}

func hasPassed(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

// wait returns after a change or at the deadline. Called with mu held, which it releases meanwhile.
func (p *pipe) wait(deadline time.Time) {
	if p.changed == nil {
		p.changed = make(chan struct{})
	}
	changed := p.changed
	p.mu.Unlock()
	defer p.mu.Lock()
	var expired <-chan time.Time
	if !deadline.IsZero() {
		timer := time.NewTimer(time.Until(deadline))
		defer timer.Stop()
		expired = timer.C
	}
	select {
	case <-changed:
	case <-expired:
	}
}
