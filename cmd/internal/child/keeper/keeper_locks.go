package keeper

import (
	"os"
	"path/filepath"
	"sync"
	"time"

	"muster/cmd/internal/child/keeper/shm"
)

// lockPortAndTemp protects the port of a program from other agents, and its directories from agents
// and cleaners of /tmp. It ignores errors, since the agent holds locks of its own.
func lockPortAndTemp(s Spec) (unlock func()) {
	release := NewHold(s).keep()
	if s.Port == 0 {
		return release
	}
	lock, err := LockName(PortLock(s.Port))
	if err != nil {
		return release
	}
	return func() {
		release()
		_ = lock.Close()
	}
}

// keep calls Touch regularly, until its result is called to release h.
func (h *Hold) keep() (release func()) {
	var mu sync.Mutex
	var timer *time.Timer
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(TouchInterval, func() {
		mu.Lock()
		defer mu.Unlock()
		h.Touch()
		isReleased := h.dirs == nil
		if !isReleased {
			timer.Reset(TouchInterval)
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		h.Release()
	}
}

// keep precedes the start of a program, and keeps cleaners from its TMPDIR while no agent does.
// finish must follow the end of its processes, and precede the removal of their group.
func (s Scratch) keep(spec Spec) (finish func()) {
	note := func() {}
	if g := spec.ownGroup(); s.ShmList != "" && g != nil && g.MemoryBytes > 0 {
		note = shm.Watch(s.ShmList, g.Memory, spec.User)
	}
	if s.Parent == "" {
		return note
	}
	locked, _ := HoldDir(nil, s.Parent, nil) // the program can run without it
	return func() {
		note()
		_ = locked.Close()
	}
}

// removeTemp removes a Spec.TempDir, and its parent if that is empty then.
func removeTemp(dir string) {
	if dir != "" && os.RemoveAll(dir) == nil {
		_ = os.Remove(filepath.Dir(dir))
	}
}
