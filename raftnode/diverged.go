package raftnode

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// The node that a majority contradicts may be the only one with a write that the others have lost.
// Its data directory does not preserve that write: Raft keeps running, so the leader may overwrite
// the log. Neither does its memory, which a restart or a snapshot from the leader replaces. So the
// node saves its state to a file that Raft never touches.

// parkDiverged parks this node, and then saves its state in the data directory.
func (n *Node) parkDiverged(d *divergence) {
	describe := func(saving string) string {
		return fmt.Sprintf("parked: after the entry at index %d the state of this node differs from that of a majority (%v); "+
			"the node serves and applies nothing more, and may have writes that the others have lost; %s; "+
			"do not restart or empty it yet: run `muster state save --stale FILE` on it, keep its data directory, "+
			"and compare with `muster state diff` before `muster cluster rejoin %s` (runbook: diverged.md)",
			d.index, d.others, saving, n.cfg.Name)
	}
	a := n.applier
	a.mu.Lock()
	a.park(describe("it is saving its state"))
	whileSaving := a.parked.Load()
	frozen, err := a.machine.Freeze()
	sum := a.machine.Digest()
	// With the digest in the name, a node that parks again overwrites no other state.
	name := fmt.Sprintf("diverged-%d-%x.state", a.index.value.Load(), sum[:4])
	a.mu.Unlock()

	if err == nil {
		err = saveFrozen(frozen, n.storage.Dir(), name)
	}
	reason := describe("its state is saved in " + filepath.Join(n.storage.Dir(), name))
	if err != nil {
		reason = describe(fmt.Sprintf("it could not save its state (%v)", err))
	}
	n.logger.Error("the node has parked", "reason", reason)
	a.parked.CompareAndSwap(whileSaving, &reason) // unless a snapshot has ended the parking
}

// saveFrozen writes a state to a file, which appears only when it is complete and on disk.
func saveFrozen(frozen Frozen, dir, name string) error {
	if dir == "" {
		return errors.New("it has no data directory")
	}
	f, err := os.CreateTemp(dir, name+".*.tmp")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	w := bufio.NewWriterSize(f, 1<<16)
	_, err = frozen.WriteTo(w)
	err = cmp.Or(err, w.Flush(), f.Sync(), f.Close())
	if err != nil {
		return err
	}
	if err := os.Rename(f.Name(), filepath.Join(dir, name)); err != nil {
		return err
	}
	parent, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer parent.Close()
	return parent.Sync()
}
