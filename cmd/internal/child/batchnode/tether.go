package batchnode

import (
	"errors"
	"io"
	"net"
	"sync"
)

// A tether is a stream of bytes that outlasts its connections. A visit runs on one, so that it
// survives the crash of the agent between its ends.
//
// It adds nothing to the bytes, so the other end may be a plain connection of an older release.
// Each end counts what it has received, and keeps the last bytes that it has written. On a new
// connection the ends exchange their counts, and repeat the rest. Without one, they wait.
//
// For example, the head has written 900 bytes, and srun has received 700 when the agent dies. srun
// names 700 on the next connection, and the head begins there.
//
// One goroutine may read, and one may write.
type tether struct {
	// onLoss is called by Read when the connection has broken. It or a later event must call attach
	// or Close.
	onLoss func()

	mu       sync.Mutex
	changed  *sync.Cond
	conn     io.ReadWriteCloser // nil while detached
	isClosed bool
	received uint64
	// Of the written bytes, conn has taken those up to sent. kept is a ring with the last of them.
	written, sent uint64
	kept          [keptBlocks]*[blockBytes]byte
}

// The ring holds 6 MiB. An exec has at most 4 MiB in flight, and its socket twice SocketBuffer.
const blockBytes, keptBlocks = 64 << 10, 96

// SocketBuffer is the send buffer for both ends of the socket of a visit, in bytes.
const SocketBuffer = 200 << 10

var errGap = errors.New("some input or output was lost with the agent of its first node")

func newTether(conn io.ReadWriteCloser, onLoss func()) *tether {
	t := &tether{onLoss: onLoss}
	t.changed = sync.NewCond(&t.mu)
	_ = t.attach(conn, 0) // nothing can be missing yet
	return t
}

// attach continues a detached tether on conn, whose other end has received so many bytes.
func (t *tether) attach(conn io.ReadWriteCloser, delivered uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	const repeatable = (keptBlocks - 1) * blockBytes // the next Write may replace a block
	switch {
	case t.isClosed:
		return net.ErrClosed
	case delivered > t.written || t.written-delivered > repeatable:
		return errGap
	}
	t.conn, t.sent = conn, delivered
	t.changed.Broadcast()
	go t.send(conn)
	return nil
}

// detach closes the connection, and returns the final count of the received bytes.
func (t *tether) detach() (received uint64) {
	t.mu.Lock()
	conn, received := t.conn, t.received
	t.conn = nil
	t.changed.Broadcast()
	t.mu.Unlock()
	if conn != nil {
		_ = conn.Close()
	}
	return received
}

func (t *tether) isAttached() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.conn != nil
}

// keptFrom returns the ring from a position to the end of its block. Called with mu held.
func (t *tether) keptFrom(position uint64) []byte {
	block := position / blockBytes % keptBlocks
	if t.kept[block] == nil {
		t.kept[block] = new([blockBytes]byte)
	}
	return t.kept[block][position%blockBytes:]
}

// send writes to one connection. It leaves errors to Read, which first returns what has arrived.
func (t *tether) send(conn io.ReadWriteCloser) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.conn == conn {
		if t.sent == t.written {
			t.changed.Wait()
			continue
		}
		piece := t.keptFrom(t.sent)
		piece = piece[:min(uint64(len(piece)), t.written-t.sent)]
		t.mu.Unlock()
		_, err := conn.Write(piece)
		t.mu.Lock()
		if err != nil || t.conn != conn {
			return
		}
		t.sent += uint64(len(piece))
		t.changed.Broadcast()
	}
}

// Write returns when a connection has taken p.
func (t *tether) Write(p []byte) (n int, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for n < len(p) {
		copied := copy(t.keptFrom(t.written), p[n:])
		t.written += uint64(copied)
		t.changed.Broadcast()
		for t.sent < t.written {
			if t.isClosed {
				return n, net.ErrClosed
			}
			t.changed.Wait()
		}
		n += copied
	}
	return n, nil
}

func (t *tether) Read(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for !t.isClosed {
		conn := t.conn
		if conn == nil {
			t.changed.Wait()
			continue
		}
		t.mu.Unlock()
		n, err := conn.Read(p)
		t.mu.Lock()
		if t.conn != conn { // the other end repeats what was not counted
			continue
		}
		if n > 0 || err == nil {
			t.received += uint64(n)
			return n, nil
		}
		t.conn = nil
		t.changed.Broadcast()
		t.mu.Unlock()
		_ = conn.Close()
		t.onLoss()
		t.mu.Lock()
	}
	return 0, io.EOF
}

// Close ends both directions for good.
func (t *tether) Close() error {
	t.mu.Lock()
	t.isClosed = true
	t.mu.Unlock()
	t.detach()
	return nil
}
