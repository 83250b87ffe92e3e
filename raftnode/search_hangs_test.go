package raftnode_test

import (
	"slices"
	"time"

	"muster/raftnode/raftnodetest"
)

// A server that dies closes its connections. One that hangs leaves the others waiting, perhaps in
// the middle of a message. The search stalls single connections in that way, and has one check:
//
//	minority  while a minority of the servers hangs, the others have a leader that accepts writes
//
// The minority hangs until the check has passed. All other faults end, since they could prevent
// each election by chance.

// forEver outlasts a seed.
const forEver = 24 * time.Hour

// stallMessage draws how many bytes of a write arrive in time, and how late the rest is.
func (r *seedRun) stallMessage(from, to string, data []byte) (prompt int, late time.Duration) {
	if !r.faulty.Load() {
		return 0, 0
	}
	var isSnapshot bool
	r.locked(func() { isSnapshot = r.writesSnapshot })
	probability := 0.005
	if isSnapshot {
		probability = 0.1
	}
	switch {
	case isSnapshot && r.offerSender(from):
		late = forEver
	case !r.strikes(tornMessages, probability):
		return 0, 0
	case r.chance(0.1):
		late = forEver
	default:
		late = r.faultTime()
	}
	prompt = int(r.float() * float64(len(data)))
	r.note("FAULT %s>%s stalls for %v after %d of %d bytes", from, to, late, prompt, len(data))
	r.reach(messageTorn)
	return prompt, late
}

// offerSender reports whether drawMinority has been waiting for the sender of a snapshot.
func (r *seedRun) offerSender(name string) bool {
	select {
	case r.snapshotSenders <- name:
		return true
	default:
		return false
	}
}

// drawMinority prefers a leader that is in the middle of a snapshot.
func (r *seedRun) drawMinority() []string {
	names := []string{r.victim().name}
	if r.has(manySnapshots) {
		select {
		case names[0] = <-r.snapshotSenders:
			time.Sleep(r.faultTime()) // virtual: the first part of the snapshot may arrive
			r.reach(senderHung)
		case <-time.After(r.faultSpan):
		}
	}
	if r.has(fiveNodes) {
		names = append(names, r.victim().name)
	}
	return slices.Compact(names)
}

// checkHungMinority ends the faults, and requires a write while a minority hangs.
func (r *seedRun) checkHungMinority() {
	minority := r.drawMinority()
	hang := r.hangLinks
	if r.chance(0.2) {
		r.endFaults() // An orderly stop would wait for the disk.
		hang = r.hangDisk
	}
	for _, name := range minority {
		mend := hang(name)
		defer mend()
	}
	r.endFaults()
	r.awaitCheck("minority", "the servers that do not hang accept no write", func() bool {
		if !r.acceptsWrite() {
			return r.areNeeded(minority)
		}
		r.reach(hangSurvived)
		return true
	})
}

// hangLinks lets a server appear frozen or cut off, perhaps in one direction only.
func (r *seedRun) hangLinks(name string) (mend func()) {
	isFrozen := r.chance(0.5)
	f := raftnodetest.Fault{From: name, Paused: isFrozen, Blocked: !isFrozen}
	if r.chance(0.6) {
		r.note("FAULT %s hangs in both directions: %+v", name, f)
		return r.network.ImpairBoth(f)
	}
	if r.chance(0.5) {
		f.From, f.To = f.To, f.From
	}
	r.note("FAULT %s hangs in one direction: %+v", name, f)
	return r.network.Impair(f)
}

// hangDisk holds all writes of a server, until mend restarts its process.
func (r *seedRun) hangDisk(name string) (mend func()) {
	p := r.server(name).process.Load()
	r.note("FAULT the disk of %s hangs", name)
	r.locked(func() { p.stalledUntil = time.Now().Add(forEver) })
	return func() {
		p.die()
		p.close()
		r.start(p.searchServer)
	}
}
