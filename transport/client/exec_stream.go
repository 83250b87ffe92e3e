package client

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// execResumeTimeout is how long a command waits for its caller.
	execResumeTimeout = time.Minute
	// The bounds of ExecSegment.window. A window doubles with each round trip, and begins anew after
	// windowLife without one, since the leader has given its share to others.
	minExecWindow, maxExecWindow = 32 << 10, 4 << 20
	windowLife                   = time.Second
	// maxSegment is large, since a server takes about one message in each round trip. A larger one
	// may need two: a quarter of the window of its connection can be unconfirmed.
	maxSegment = 736 << 10
	// maxRecord bounds a frame with its encoding.
	maxRecord = maxExecFrame + 16
	// Fewer consumed bytes than minAck are not worth a segment, and maxAck do not wait for more.
	minAck, maxAck = 8 << 10, 256 << 10
	// maxSpare is the unused memory that a buffer may keep for longer than windowLife.
	maxSpare = 128 << 10
)

var errStreamBroken = errors.New("the other end of the command has broken the rules of its stream")

// execStream is one end of the stream of a command that can resume: see ExecSegment. Safe for
// concurrent use.
type execStream struct {
	due     chan struct{} // has an element when segment may have one, or needsResend may be true
	account *execAccount  // nil at the caller's end

	mu      sync.Mutex
	changed sync.Cond
	closed  bool
	trims   bool // a timer of trimSoon runs

	out         bytes.Buffer // what the other end has not consumed
	acked, sent uint64       // the positions of out, and of the next segment
	window      int
	ackedAt     time.Time
	rewound     bool // a segment is due even without news

	in             bytes.Buffer
	consumed, told uint64 // the position of in, and the last one that was sent
	peeked         int
	dropped        bool // data has not fitted into in
}

func newExecStream(due chan struct{}) *execStream {
	s := &execStream{due: due}
	s.changed.L = &s.mu
	return s
}

func nudge(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// close ends all waits and writes. Frames that have arrived can still be peeked.
func (s *execStream) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.changed.Broadcast()
}

func (s *execStream) awaitRoom() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.ackedAt) > windowLife {
		s.window = minExecWindow
	}
	for !s.closed && s.out.Len() >= min(s.window, s.windowOfBudget()) {
		s.changed.Wait()
	}
	if s.closed {
		return ErrExecEnded
	}
	return nil
}

func (s *execStream) windowOfBudget() int {
	if s.account == nil {
		return maxExecWindow
	}
	window, _ := s.account.limits()
	return window
}

// put does not block.
func (s *execStream) put(frame proto.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return ErrExecEnded
	}
	size := proto.Size(frame)
	s.out.Grow(binary.MaxVarintLen64 + size) // so that the frame is encoded in its place
	record, err := proto.MarshalOptions{}.MarshalAppend(binary.AppendUvarint(s.out.AvailableBuffer(), uint64(size)), frame)
	if err != nil {
		return err
	}
	s.out.Write(record)
	s.resized()
	nudge(s.due)
	return nil
}

func (s *execStream) write(frame proto.Message) error {
	if err := s.awaitRoom(); err != nil {
		return err
	}
	return s.put(frame)
}

// rewind sends all again that may have been dropped.
func (s *execStream) rewind() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent, s.rewound = s.acked, true
	nudge(s.due)
}

// segment returns the next one to send, or nil.
func (s *execStream) segment() *musterv1.ExecSegment {
	s.mu.Lock()
	defer s.mu.Unlock()
	data := s.out.Bytes()[s.sent-s.acked:]
	if len(data) == 0 && !s.rewound && !s.owesAck() {
		return nil
	}
	if most := min(maxSegment, max(s.window, minExecWindow)+maxRecord); len(data) > most {
		data = data[:most]
		nudge(s.due)
	}
	segment := &musterv1.ExecSegment{Offset: s.sent, Data: bytes.Clone(data), Consumed: s.consumed}
	segment.Window = uint32(s.windowOfBudget())
	s.sent, s.told, s.rewound = s.sent+uint64(len(data)), s.consumed, false
	return segment
}

func (s *execStream) owesAck() bool {
	return s.consumed-s.told >= maxAck || s.consumed-s.told >= minAck && s.in.Len() < maxRecord
}

// receive does not block.
func (s *execStream) receive(segment *musterv1.ExecSegment) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	// Each writer may exceed the window by a frame.
	if segment.GetConsumed() > s.acked+uint64(s.out.Len()) || s.in.Len() > 2*maxExecWindow {
		return errStreamBroken
	}
	if segment.GetConsumed() > s.acked {
		freed := len(s.out.Next(int(segment.GetConsumed() - s.acked)))
		s.acked, s.sent, s.ackedAt = segment.GetConsumed(), max(s.sent, segment.GetConsumed()), time.Now()
		s.window = max(min(s.window+freed, int(segment.GetWindow()), maxExecWindow), minExecWindow)
	}
	data, end := segment.GetData(), s.consumed+uint64(s.in.Len())
	if known := end - segment.GetOffset(); segment.GetOffset() <= end && known < uint64(len(data)) {
		if room := s.inputRoom(); len(data[known:]) > room {
			data, s.dropped = data[:int(known)+room], true
		}
		s.in.Write(data[known:])
	}
	s.resized()
	s.changed.Broadcast()
	return nil
}

// inputRoom returns how many more bytes may arrive. Called with mu held.
func (s *execStream) inputRoom() int {
	if s.account == nil {
		return math.MaxInt
	}
	_, maxInput := s.account.limits()
	return max(maxInput-s.in.Len(), 0)
}

// needsResend reports whether the reader is about to reach data that was dropped. The host then
// calls the leader anew, upon which callers send again what is not consumed.
func (s *execStream) needsResend() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dropped && s.in.Len() < maxRecord
}

// expectResend must precede the first segment that a new call receives.
func (s *execStream) expectResend() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dropped = false
}

// peek decodes the next frame if it has arrived.
func (s *execStream) peek(frame proto.Message) (found bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.decode(frame)
}

// await is peek that waits.
func (s *execStream) await(frame proto.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; !s.closed; s.changed.Wait() {
		if found, err := s.decode(frame); found || err != nil {
			return err
		}
	}
	return ErrExecEnded
}

func (s *execStream) decode(frame proto.Message) (found bool, err error) {
	size, n := binary.Uvarint(s.in.Bytes())
	if n < 0 || size > uint64(maxRecord-n) {
		return false, errStreamBroken
	}
	if n == 0 || s.in.Len() < n+int(size) {
		return false, nil
	}
	if s.peeked = n + int(size); proto.Unmarshal(s.in.Bytes()[n:s.peeked], frame) != nil {
		return false, errStreamBroken
	}
	return true, nil
}

// consume removes the frame that was peeked.
func (s *execStream) consume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.consumed, s.peeked = s.consumed+uint64(len(s.in.Next(s.peeked))), 0
	s.resized()
	if s.owesAck() || s.dropped {
		nudge(s.due)
	}
}

// resized follows each change of the buffers, with mu held.
func (s *execStream) resized() {
	if s.account != nil {
		s.account.hold(s.in.Len() + s.out.Len())
	}
	s.trimSoon()
}

// trimSoon frees what a burst has left. Otherwise each stream would keep several times its largest
// window. Called with mu held.
func (s *execStream) trimSoon() {
	if s.trims || !hasSpare(&s.in) && !hasSpare(&s.out) {
		return
	}
	s.trims = true
	time.AfterFunc(windowLife, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.trims = false
		for _, b := range []*bytes.Buffer{&s.in, &s.out} {
			if hasSpare(b) {
				*b = *bytes.NewBuffer(append([]byte(nil), b.Bytes()...))
			}
		}
	})
}

func hasSpare(b *bytes.Buffer) bool { return b.Cap()-b.Len() > maxSpare }
