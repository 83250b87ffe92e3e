package statedir

import (
	"path/filepath"
	"strings"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
)

// A tree that a program has written can take any time to delete. So each removal gets its own
// goroutine. The tree's top directory goes last, so the next agent finds an unfinished removal.

const (
	// RemovalTimeout bounds the wait for one removal, and an exiting agent's wait for all removals.
	RemovalTimeout = time.Second
	// gonePrefix begins the name of a rank's directory that is being deleted.
	gonePrefix = "gone-"
)

// Aside calls remove in the background, and waits for it for at most timeout. It does nothing while
// an earlier call with the same path is at work.
func (d *Dir) Aside(path string, timeout time.Duration, remove func()) {
	done := make(chan struct{})
	if _, busy := d.removals.LoadOrStore(path, done); busy {
		return
	}
	go func() {
		defer close(done)
		defer d.removals.Delete(path)
		remove()
	}()
	if timeout > 0 {
		select {
		case <-done:
		case <-time.After(timeout):
		}
	}
}

// AwaitRemovals gives the calls of Aside a moment to finish.
func (d *Dir) AwaitRemovals() {
	deadline := time.Now().Add(RemovalTimeout)
	for _, done := range d.removals.Range {
		select {
		case <-done.(chan struct{}):
		case <-time.After(time.Until(deadline)):
		}
	}
}

// removeRank renames a rank's directory to free its name, and deletes it in the background. It also
// deletes the directory that Share has made for the rank.
func (d *Dir) removeRank(dir string) {
	timeout := time.Duration(0)
	if !strings.HasPrefix(filepath.Base(dir), gonePrefix) {
		gone := filepath.Join(filepath.Dir(dir), gonePrefix+randomHex(8))
		if err := d.machine.Rename(dir, gone); err == nil {
			dir = gone
		} else { // the disk may be full
			_ = d.machine.Unlink(filepath.Join(dir, orderFile)) // so that no agent resumes the order
			timeout = RemovalTimeout
		}
	}
	d.Aside(dir, timeout, func() {
		shared, _ := d.machine.Readlink(filepath.Join(dir, sharedLink))
		if shared != "" && removeShared(shared) != nil {
			return // the link stays, so that the next agent can try again
		}
		_ = d.machine.RemoveAll(dir)
	})
}

// removeShared deletes a directory that Share has made, unless a user has taken its name since.
func removeShared(dir string) error {
	held, _ := keeper.HoldDir(nil, keeper.SharedRoot(dir), nil) // fails unless the agent owns the directory
	if held == nil {
		return nil
	}
	defer held.Close()
	return machine.RemoveTree(held.Name())
}
