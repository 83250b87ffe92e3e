package execs

import (
	"errors"
	"runtime"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/share"
)

const (
	// The streams that copy share allWindows, in bytes.
	minWindow, maxWindow, allWindows = 32 << 10, 4 << 20, 8 << 20
	// maxHeld bounds the segments that wait for their receivers, even if senders ignore their windows.
	// Each owner gets a share. Those below bulkBytes need none, since a stream has one at a time.
	maxHeld = 64 << 20
	// A stream copies if it has sent a segment of bulkBytes in this second or the one before.
	bulkBytes = 8 << 10
	// If more streams copy than there are processors, commits would queue behind them. Then each
	// processor passes on one of their segments in bulkPause.
	bulkPause = 4 * time.Millisecond
)

// ErrHeld means that a sender must come again, since the node has no room for its segment.
var ErrHeld = errors.New("too much command data is waiting to be read")

// flow divides the memory and the time of a node among streams. Safe for concurrent use.
type flow struct {
	held share.Table // by owner, instead of team

	mu           sync.Mutex
	second       time.Time // its beginning
	now, earlier int       // the streams that have copied in that second, and in the one before
	turn         time.Time // of the next segment
}

// pass sends a segment on, and returns when its sender may send another one. to may be nil.
func (f *flow) pass(segment *musterv1.ExecSegment, from, to *side) error {
	if to == nil {
		return nil
	}
	size := len(segment.GetData())
	bulk := size >= bulkBytes
	owner := fsm.Rights{Team: from.link.owner, Shares: bulk}
	if !f.held.Take(owner, size, maxHeld) {
		return ErrHeld
	}
	window, turn := f.share(from, bulk)
	if asked := segment.GetWindow(); asked != 0 { // a host that is short of memory asks for less
		window = min(window, max(asked, minWindow))
	}
	segment.Window = window
	if err := to.send(segment); err != nil {
		to.drop(err)
	}
	f.held.Release(owner, size)
	time.Sleep(time.Until(turn))
	return nil
}

func (f *flow) share(from *side, bulk bool) (window uint32, turn time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	if age := now.Sub(f.second); age >= 2*time.Second {
		f.second, f.now, f.earlier = now, 0, 0
	} else if age >= time.Second {
		f.second, f.now, f.earlier = now, 0, f.now
	}
	if bulk && !from.copied.Equal(f.second) {
		from.copied, f.now = f.second, f.now+1
	}
	copying := max(f.now, f.earlier, 1)
	if processors := runtime.GOMAXPROCS(0); bulk && copying > processors {
		f.turn = now.Add(max(f.turn.Sub(now), 0) + bulkPause/time.Duration(processors))
		turn = f.turn
	}
	return uint32(min(max(allWindows/copying, minWindow), maxWindow)), turn
}
