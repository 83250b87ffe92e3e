package keeper

import (
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"muster/cmd/internal/child/keeper/shm"
)

// lockResources protects the port and the CPUs of a program from other agents, and its directories
// from agents and cleaners of /tmp. It ignores errors, since the agent holds locks of its own.
func lockResources(s Spec) (unlock func()) {
	release := NewHold(s).keepFresh()
	var names []string
	if s.Port != 0 {
		names = append(names, PortLock(s.Port))
	}
	for _, cpu := range s.ownGroup().PinnedTo() {
		names = append(names, CPULock(cpu))
	}
	var locks []io.Closer
	for _, name := range names {
		if lock, err := LockName(name); err == nil {
			locks = append(locks, lock)
		}
	}
	return func() {
		release()
		for _, lock := range locks {
			_ = lock.Close()
		}
	}
}

// keepFresh renews the times of h's directories at each TouchInterval, so that cleaners of /tmp
// spare them. release stops that, and unlocks the directories.
func (h *Hold) keepFresh() (release func()) {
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

// protect locks the parent of TMPDIR against cleaners of /tmp, even while the agent is down. Call
// it before the program starts. finish unlocks the parent. If the run has a limit on memory, finish
// also lists the run's files in /dev/shm, for the agent to remove. Call finish after all processes
// have ended, and before their control group is removed.
func (s Scratch) protect(spec Spec) (finish func()) {
	listShmFiles := func() {}
	if g := spec.ownGroup(); s.ShmList != "" && g != nil && g.MemoryBytes > 0 {
		listShmFiles = shm.Watch(s.ShmList, g.Memory, spec.User)
	}
	if s.Parent == "" {
		return listShmFiles
	}
	locked, _ := HoldDir(nil, s.Parent, nil) // the program can run without the lock
	return func() {
		listShmFiles()
		_ = locked.Close()
	}
}

// removeTemp removes a Spec.TempDir, and then its parent if the parent is empty.
func removeTemp(dir string) {
	if dir != "" && os.RemoveAll(dir) == nil {
		_ = os.Remove(filepath.Dir(dir))
	}
}
