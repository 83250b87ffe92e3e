package keeper

import (
	"strings"
	"sync"
	"time"

	"muster/cmd/internal/sys/cgroupfs"
)

// The kernel counts OOM kills for each control group, but the counter names no victim. Ranks
// without a Group all share the group of their agent. So the agent polls the counter, and notifies
// all keepers of a change. Each keeper then checks whether its own program is dying. A keeper with
// a Group needs the notice too, for kills that a limit outside that group has caused.

const (
	// outOfMemory begins the Status.Failure of a program that the kernel has killed.
	outOfMemory = "out of memory: "
	// oomPoll is how often the counter is read.
	oomPoll = 250 * time.Millisecond
)

// oomNews is a notice to a keeper about an OOM kill. 0 means no notice.
type oomNews int

const (
	oomCounted   oomNews = iota + 1 // the counter has changed
	oomExplained                    // another program was the victim
)

// oomWatch polls on behalf of all keepers of this process, so that the keepers can sleep. The
// kernel's notifications are not used: they differ by version, and cgroup 1 needs a writable mount.
var oomWatch = oomWatcher{listeners: map[any]func(oomNews){}}

type oomWatcher struct {
	mu        sync.Mutex
	listeners map[any]func(oomNews)
	polling   bool
}

// add registers a listener for all notices, until remove is called with the same owner.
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

// poll notifies the listeners of new kills, until no listener is left. It reads the counter of this
// process's group, and also the machine's counter, since an adopted keeper may be in another group.
// The first reading is compared with zero, so that no kill before that reading is missed.
func (w *oomWatcher) poll() {
	group := memoryGroup()
	var last [2]uint64
	for polling := true; polling; {
		time.Sleep(oomPoll)
		if current := [2]uint64{countOOMKills(group).count, machineOOMKills()}; current != last {
			last = current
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
		go listener(news) // so that a frozen keeper does not delay the others
	}
}

// oomKills is a reading of the number of OOM kills in a control group. If group is empty, the count
// covers the whole machine.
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
