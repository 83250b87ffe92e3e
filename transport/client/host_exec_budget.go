package client

import (
	"cmp"
	"fmt"
	"sync"
)

// A host divides its commands, and the memory of their streams, among their owners.
//
// An owner may take more of either only while enough remains for others. Each stream also has a
// small minimum that needs no budget. So it waits for its own reader, never for another stream.
//
// Output stays in the pipe of its command while the window of the stream is full. The caller gets
// the same window for its input. A caller may ignore that. The stream then drops what does not fit,
// and requests it again later: see execStream.needsResend.

const (
	// maxCommands bounds the commands of a host.
	maxCommands = 256
	// An owner may run commandsPerFree commands for each one that remains free, which is 192 on an
	// idle host. A leader admits 128 of one caller. The rest is for launches and commands that end.
	commandsPerFree = 3
	// streamBudget is the memory for the input and output of all commands, in bytes.
	streamBudget = 64 << 20
	// A window halves with each halvingBytes in the other streams of its owner. Streams that stall
	// therefore hold less and less, and a further one still gets a useful window.
	halvingBytes = 4 << 20
	// minInput holds all that a caller can send within the smallest window.
	minInput = minExecWindow + 2*maxRecord
)

// execUse is what some commands hold.
type execUse struct{ commands, bytes int }

// execBudget counts the commands of a host that run, or whose output is kept. The zero value has
// none. Safe for concurrent use.
type execBudget struct {
	mu      sync.Mutex
	total   execUse
	byOwner map[string]execUse
}

// owner names the person for whose share a command counts. The callers of an open cluster have only
// addresses. A launch counts for the owner of its job, since each job has a pass of its own.
func (c *Command) owner() string {
	if c.Order.GetLaunch() != "" && c.Rank != nil {
		return cmp.Or(c.Rank.Order.GetOwner(), c.Order.GetCaller())
	}
	return cmp.Or(c.Order.GetCaller(), c.Order.GetClaim().GetOwner().GetAddress())
}

// checkRoom returns an error if an owner may start no further command.
func (b *execBudget) checkRoom(owner string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	free, own := maxCommands-b.total.commands, b.byOwner[owner].commands
	switch {
	case free <= 0:
		return fmt.Errorf("its host runs %d commands already; try again later", maxCommands)
	case own >= commandsPerFree*free:
		return fmt.Errorf("you have your share of the commands on its host (%d of %d): "+
			"end an exec, shell, ssh or forward there, or give --all a lower --parallel", own, maxCommands)
	}
	return nil
}

// open counts a command until its account is closed. It refuses none, since one that an earlier
// process has started must go on.
func (b *execBudget) open(owner string) *execAccount {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byOwner == nil {
		b.byOwner = map[string]execUse{}
	}
	b.add(owner, execUse{commands: 1})
	return &execAccount{budget: b, owner: owner}
}

// add is called with mu held.
func (b *execBudget) add(owner string, change execUse) {
	b.total.commands += change.commands
	b.total.bytes += change.bytes
	own := b.byOwner[owner]
	own.commands += change.commands
	own.bytes += change.bytes
	b.byOwner[owner] = own
	if own.commands == 0 {
		delete(b.byOwner, owner)
	}
}

// execAccount is the part of a budget that one command holds. budget.mu guards bytes and closed.
type execAccount struct {
	budget *execBudget
	owner  string
	bytes  int
	closed bool
}

// hold records the bytes that the command has in memory now.
func (a *execAccount) hold(bytes int) {
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	if !a.closed {
		a.budget.add(a.owner, execUse{bytes: bytes - a.bytes})
		a.bytes = bytes
	}
}

func (a *execAccount) close() {
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	a.budget.add(a.owner, execUse{commands: -1, bytes: -a.bytes})
	a.bytes, a.closed = 0, true
}

// limits returns the window for each direction, and the most input that the command may hold. That
// is larger, so that a window which has just shrunk drops nothing.
func (a *execAccount) limits() (window, maxInput int) {
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	free := streamBudget - (a.budget.total.bytes - a.bytes)
	ofOwner := a.budget.byOwner[a.owner].bytes - a.bytes
	room := (free - ofOwner) / 2 // with that much more, the owner holds as much as remains free
	window = min(maxExecWindow>>(ofOwner/halvingBytes), room/2)
	return max(window, minExecWindow), max(room, minInput)
}
