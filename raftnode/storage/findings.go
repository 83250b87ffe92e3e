package storage

import (
	"errors"
	"sync"
	"time"
)

// rewriteWait is how long a write that has met damage waits for new files.
const rewriteWait = time.Second

// findings collects the damage that reads, writes and the scrub of a running node meet.
type findings struct {
	onFatal func(error) // may be nil
	// Store.Scrubber sets these.
	applied func() uint64
	found   chan struct{} // capacity one

	mu        sync.Mutex
	damage    *Damage       // the first since the files were last sound
	inLog     bool          // that damage or any since
	count     uint64        // of such first ones
	rewritten chan struct{} // closed when damage ends
}

// note records an error if it is a Damage.
func (f *findings) note(err error) {
	damage, ok := errors.AsType[*Damage](err)
	if !ok {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inLog = f.inLog || damage.inLog()
	if f.damage != nil {
		return
	}
	f.damage, f.rewritten = damage, make(chan struct{})
	f.count++
	select {
	case f.found <- struct{}{}:
	default:
	}
}

// noteRead is note for a read of the entry at an index, or of a snapshot for 0. Raft copes with the
// failure of any read, except for an entry that it has yet to apply.
func (f *findings) noteRead(index uint64, err error) {
	if !isDamage(err) {
		return
	}
	f.note(err)
	if isInMemory := f.applied != nil && index <= f.applied(); !isInMemory {
		f.fatal(err)
	}
}

func (f *findings) fatal(err error) {
	if f.onFatal != nil {
		f.onFatal(err)
	}
}

func (f *findings) concernLog() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.inLog
}

// clear records that the files are sound again.
func (f *findings) clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.damage != nil {
		f.damage, f.inLog = nil, false
		close(f.rewritten)
	}
}

// awaitRewrite reports whether noted damage has ended in time.
func (f *findings) awaitRewrite() bool {
	if f.applied == nil {
		return false
	}
	f.mu.Lock()
	rewritten := f.rewritten
	f.mu.Unlock()
	select {
	case <-rewritten:
		return true
	case <-time.After(rewriteWait):
		return false
	}
}

// Damaged returns the damage that the files have now, or nil. It also returns how often they were
// found damaged since the store was opened.
func (s *Store) Damaged() (now *Damage, times uint64) {
	s.findings.mu.Lock()
	defer s.findings.mu.Unlock()
	return s.findings.damage, s.findings.count
}
