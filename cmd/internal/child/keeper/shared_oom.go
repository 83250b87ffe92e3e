package keeper

import (
	"strings"
	"sync"
	"time"

	"muster/cmd/internal/sys/cgroupfs"
)

// Ranks without a Group share the control group of their agent, and the kernel only counts its
// kills in that group. So the agent watches the counter, and each keeper checks whether its program
// dies when it changes. With a Group, oomJudge judges the kills that its own limit has not caused.

const (
	// outOfMemory begins the Status.Failure of a program that the kernel has killed.
	outOfMemory = "out of memory: "
	// oomPoll is how often the counter is read.
	oomPoll = 250 * time.Millisecond
)

// oomNews is what a keeper learns about kills for want of memory.
type oomNews int

const (
	oomCounted   oomNews = iota + 1 // the counter has changed
	oomExplained                    // another program was the victim
)

// oomWatch polls for all keepers of this process, so that those need not wake up. The kernel's own
// notifications differ between cgroup 1 and 2, and the former need a mount that can be written.
var oomWatch = oomWatcher{listeners: map[any]func(oomNews){}}

type oomWatcher struct {
	mu        sync.Mutex
	listeners map[any]func(oomNews)
	polling   bool
}

// add calls listener after each change of the counter, until its owner is removed.
func (w *oomWatcher) add(owner any, listener func(oomNews)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.listeners[owner] = listener
	if !w.polling {
		w.polling = true
		go w.poll()
	}
}

func (w *oomWatcher) remove(owner any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.listeners, owner)
}

// poll reads the counter of this process's group until no listener is left. It also reads that of
// the machine, since an adopted keeper may be in another group. It compares the first reading with
// zero, so that it misses no kill while it starts.
func (w *oomWatcher) poll() {
	group := memoryGroup()
	var last [2]uint64
	for polling := true; polling; {
		time.Sleep(oomPoll)
		if now := [2]uint64{countOOMKills(group).count, machineOOMKills()}; now != last {
			last = now
			w.notify(oomCounted)
		}
		w.mu.Lock()
		w.polling = len(w.listeners) > 0
		polling = w.polling
		w.mu.Unlock()
	}
}

func (w *oomWatcher) notify(news oomNews) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, listener := range w.listeners {
		go listener(news) // a frozen keeper holds up no other one
	}
}

// oomKills is how often the kernel has killed a process for want of memory: in a control group, or
// on the whole machine where there is no such group.
type oomKills struct {
	group string
	count uint64
}

func countOOMKills(group string) oomKills {
	for _, file := range []string{"memory.events", "memory.oom_control"} { // of cgroup 2 and 1
		if text := cgroupfs.Read(group, file); strings.Contains(text, "oom_kill ") {
			return oomKills{group, cgroupfs.SumOf(text, "oom_kill")}
		}
	}
	return oomKills{"", machineOOMKills()}
}

func machineOOMKills() uint64 {
	n, _ := readCounter("/proc/vmstat", "oom_kill")
	return n
}
