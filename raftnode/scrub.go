package raftnode

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"muster/raftnode/storage"
)

// A running node looks for damage, and replaces damaged files from its memory (see
// storage.Scrubber). It needs no other node for that, so a cluster survives rot on all servers at
// once. It gives up only if it can neither take writes nor read an entry that new files would need.

const (
	// namesInterval separates two checks that the files exist.
	namesInterval = 2 * time.Second
	// scrubRate limits the reads of a scrub, in bytes a second.
	scrubRate = 16 << 20
	// The pause after a scrub lowers the average to scrubAverage, within limits. So 25 MiB are read
	// every minute, and 600 GiB every day.
	scrubAverage  = 512 << 10
	minScrubPause = 15 * time.Second
	maxScrubPause = 12 * time.Hour
	// maxRewritePause limits the pause between two attempts to replace the files, which grows.
	maxRewritePause = 30 * time.Second
	// hopelessRewrites is how many attempts in a row may fail in that way before the node gives up.
	hopelessRewrites = 5
)

// scrub rereads the files until the node stops. The start has just read them.
func (n *Node) scrub() {
	n.files.noteScrub()
	for pause := minScrubPause; ; {
		if n.sleep(pause); n.ctx.Err() != nil {
			return
		}
		var total, unpaid int
		err := n.scrubber.Scrub(func(bytes int) error {
			total, unpaid = total+bytes, unpaid+bytes
			if unpaid >= 1<<20 {
				n.sleep(time.Duration(unpaid) * time.Second / scrubRate)
				unpaid = 0
			}
			return n.ctx.Err()
		})
		if err == nil {
			n.files.noteScrub()
		}
		pause = min(max(time.Duration(total/scrubAverage)*time.Second, minScrubPause), maxScrubPause)
	}
}

// watchFiles checks that the files exist, and replaces damaged ones, until the node stops.
func (n *Node) watchFiles() {
	for isStopping := false; !isStopping; {
		n.files.setAside(n.scrubber.SetAside())
		select {
		case <-time.After(namesInterval):
		case <-n.scrubber.Found():
		case <-n.ctx.Done():
			isStopping = true // This is the last chance to use the memory.
		}
		n.scrubber.CheckNames()
		damage, _ := n.storage.Damaged()
		if damage == nil {
			continue
		}
		if err := n.replaceFiles(damage); err != nil && n.ctx.Err() == nil {
			go n.scrubber.GiveUp(err) // That may block for ever.
			return
		}
	}
}

// replaceFiles tries until the files are sound, or the node stops. An error means that the node
// cannot go on.
func (n *Node) replaceFiles(damage *storage.Damage) error {
	n.logger.Error("a file is damaged: this node writes its files anew from its memory", "damage", damage.Finding())
	for attempt, hopeless := 1, 0; ; attempt++ {
		if err := n.scrubber.CheckDir(); err != nil {
			return err
		}
		began := time.Now()
		var handover sync.WaitGroup
		handover.Go(n.handOverToSoundVoter)
		snapshotErr := n.snapshotFromMemory()
		err := n.scrubber.Rewrite() // The former snapshot may do.
		pause := max(min(time.Duration(attempt)*time.Second, maxRewritePause), snapshotPause*time.Since(began))
		handover.Wait()
		if err == nil {
			n.notice("rewrite", fmt.Sprintf("node %s has replaced damaged files from its memory, and lost nothing (%s); check its disk",
				n.cfg.Name, damage.Finding()))
			return nil
		}
		n.logger.Warn("the damaged files are not replaced yet", "error", errors.Join(snapshotErr, err))
		if n.isHopeless(snapshotErr, err) {
			hopeless++
		} else {
			hopeless = 0
		}
		if hopeless == hopelessRewrites {
			return err
		}
		if n.sleep(pause); n.ctx.Err() != nil {
			return nil
		}
	}
}

// isHopeless judges a failed attempt. A full disk is not hopeless, and the memory may be the only
// good copy of the state.
func (n *Node) isHopeless(snapshotErr, rewriteErr error) bool {
	_, isRefusedByDisk := errors.AsType[syscall.Errno](snapshotErr)
	_, isUnreadable := errors.AsType[*storage.Damage](rewriteErr)
	return isUnreadable && !isRefusedByDisk && !n.fence.MayLead()
}

// snapshotFromMemory stores the state, unless that may be wrong too, as with faulty memory.
func (n *Node) snapshotFromMemory() error {
	if space := n.Space(); space.Known && space.Free < n.storage.SnapshotBytes() {
		return syscall.ENOSPC // An attempt would take the last space from the log.
	}
	if n.isContradicted() {
		return errors.New("the state of this node differs from that of another")
	}
	snapshot, err := n.applier.Snapshot()
	if err != nil {
		return err
	}
	defer snapshot.Release()
	at := snapshot.(*frozenState).at
	if at.Index == 0 {
		return nil
	}
	return n.scrubber.Snapshot(at, n.raft.Load().transport, snapshot.Persist)
}

func (n *Node) handOverToSoundVoter() {
	if n.term.Load() == nil {
		return
	}
	if sound := n.soundVoters(n.askMembers(n.ctx)); len(sound) > 0 {
		ctx, cancel := context.WithTimeout(n.ctx, termStartTimeout)
		defer cancel()
		if err := n.TransferLeadership(ctx, storage.NodeName(sound[0])); err != nil {
			n.logger.Warn("the voter with sound files has not taken over", "error", err)
		}
	}
}
