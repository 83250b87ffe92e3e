package raftnode_test

import (
	"path/filepath"
	"strings"
	"time"
)

// readFault makes reads of a server's files fail for a while, although the files are intact.
type readFault struct {
	part  string  // of the paths; empty: all files and directories
	share float64 // of their reads
	until time.Time
}

var unreadableParts = []string{
	"", "", "raft.db", "raft.db", "/wal", ".wal", ".wal", "snapshots", "state.bin", "meta.", "log-end", "node.", "addresses",
}

func (r *diskRun) drawReadFault() readFault {
	return readFault{
		part:  oneOf(r.dice, unreadableParts...),
		share: oneOf(r.dice, 1, 1, 0.3, 0.03),
		until: time.Now().Add(r.upTo(oneOf(r.dice, time.Second, 5*time.Second, scrubTime))),
	}
}

func (r *diskRun) setReadFault(s *diskServer, f readFault) {
	r.note("FAULT %v of the reads of %q fail on %s for %v", f.share, f.part, s.name, time.Until(f.until))
	r.locked(func() { s.readFault = f })
}

// failsRead decides about each read. The search itself reads a live server's files with mu held.
func (r *diskRun) failsRead(path string) bool {
	if !r.mu.TryLock() {
		return false
	}
	defer r.mu.Unlock()
	p := r.processes[dataDirOf(path)]
	if p == nil || !p.isAlive() {
		return false
	}
	f := p.readFault
	if !time.Now().Before(f.until) || !strings.Contains(path, f.part) || !r.chance(f.share) {
		return false
	}
	r.note("FAULT a read of %s fails", path)
	r.reach(readFailed)
	p.hasFailedRead = true
	return true
}

func dataDirOf(path string) string {
	parts := strings.Split(path, "/")
	return filepath.Join(parts[:min(2, len(parts))]...)
}

// failReads strikes any number of servers, as shared storage does. Some of them start meanwhile.
func (r *diskRun) failReads() {
	r.note("EPISODE of failed reads")
	r.network.Isolate(oneOf(r.dice, r.servers...).name) // It will need old entries.
	r.work(3 * time.Second)
	fault, startShare := r.drawReadFault(), oneOf(r.dice, 0, 0.5, 1)
	for _, s := range shuffled(r.dice, r.servers)[r.below(len(r.servers)):] {
		r.setReadFault(s, fault)
		if r.chance(startShare) {
			r.stop(s)
		}
	}
	r.network.Heal()
	r.resume(r.servers...)
	for range oneOf(r.dice, 0, 20) { // Few other messages make a follower read its log.
		r.sendLateSnapshot()
	}
	r.work(time.Second)
	r.pass(time.Until(fault.until))
}
