package keeper

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Ranks without a Group share the control group of their agent, and the kernel only counts its
// kills in that group. So the agent watches the counter, and each keeper checks whether its program
// dies when it changes. With a Group, this file judges the kills that its own limit has not caused.

const (
	// outOfMemory begins the Status.Failure of a program that the kernel has killed.
	outOfMemory = "out of memory: "
	// oomPoll is how often the counter is read.
	oomPoll = 250 * time.Millisecond
	// oomWindow is the time that a script has to exit after the kernel has killed its child.
	oomWindow = time.Second

	oomScoreFile = "/proc/self/oom_score_adj"
)

// rankScore returns the oom_score_adj of a rank. The kernel chooses it as if it used half of all
// memory more than it does. It does not inherit the protection of an agent with a negative value.
func rankScore(keeper int) int { return min(max(keeper+500, 0), 1000) }

// oomScore returns the oom_score_adj of this process.
func oomScore() (score int, known bool) {
	score, err := strconv.Atoi(strings.TrimSpace(readControl("", oomScoreFile)))
	return score, err == nil
}

// oomNews is what a keeper learns about kills for want of memory.
type oomNews int

const (
	oomCounted   oomNews = iota + 1 // the counter has changed
	oomExplained                    // another program was the victim
)

// oomJudge decides whether one program has run out of memory. Safe for concurrent use.
type oomJudge struct {
	program int // set before any method is called
	log     kernelLog
	// counted returns the group that counts the kills, and limited the one whose limits cause them.
	counted, limited func() string

	mu     sync.Mutex
	seen   oomKills
	dying  bool      // a process of the program has been dying since the counter changed
	until  time.Time // until then, the latest change explains the death of the program
	closed bool      // later changes explain nothing
}

// newOOMJudge ignores all kills before now.
func newOOMJudge(group string, log kernelLog) *oomJudge {
	log.skip()
	return &oomJudge{log: log, seen: countOOMKills(group), counted: memoryGroup, limited: memoryGroup}
}

// newOOMJudgeOf is newOOMJudge for the program of a Spec. shared is the group of the keeper.
func newOOMJudgeOf(s Spec, shared string, log kernelLog) *oomJudge {
	if s.Group == nil {
		return newOOMJudge(shared, log)
	}
	j := newOOMJudge(s.Group.Memory, log)
	if j.counted = func() string { return s.Group.Memory }; s.Guest {
		j.limited = j.counted
	}
	return j
}

// recount notes the time of new kills.
func (j *oomJudge) recount(news oomNews) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.update(news)
}

func (j *oomJudge) update(news oomNews) {
	if j.closed {
		return
	}
	now, wasDying := countOOMKills(j.counted()), j.dying
	if now.since(j.seen) || wasDying {
		j.until = time.Now().Add(oomWindow)
	}
	j.seen = now
	j.dying = time.Now().Before(j.until) && j.isDying()
	if j.dying && !wasDying {
		go j.followDeath()
	}
	if !j.dying && news == oomExplained {
		j.until = time.Time{}
	}
}

// isDying reports whether the program has ended, or one of its processes is being killed.
func (j *oomJudge) isDying() bool {
	all := ownDescendants()
	return !slices.ContainsFunc(all, func(e entry) bool { return e.pid == j.program }) ||
		slices.ContainsFunc(all, func(e entry) bool { return isKilled(e.pid) })
}

// followDeath returns when no process is dying. One with much memory or a GPU takes many seconds.
func (j *oomJudge) followDeath() {
	for dying := true; dying; {
		time.Sleep(oomPoll)
		j.mu.Lock()
		j.update(oomCounted)
		dying = j.dying && !j.closed
		j.mu.Unlock()
	}
}

// watchAlone watches the counter in place of an agent, until stop is called.
func (j *oomJudge) watchAlone() (stop func()) {
	oomWatch.add(j, j.recount)
	j.recount(oomCounted)
	return func() {
		oomWatch.remove(j)
		j.recount(oomCounted)
	}
}

// beforeKill notes that the keeper is about to kill the program. That is then the cause of its
// death, unless it is dying already.
func (j *oomJudge) beforeKill() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.update(oomExplained)
	j.closed = true
}

// verdict returns the Status.Failure of a program that has just ended for want of memory, else an
// empty text. A script whose child was killed exits with 137, or kills itself.
func (j *oomJudge) verdict(ended unix.WaitStatus) string {
	j.mu.Lock()
	defer j.mu.Unlock()
	closed := j.closed
	if j.closed = true; !diedOf(ended, unix.SIGKILL) {
		return ""
	}
	group := j.limited()
	inTime := j.dying || time.Now().Before(j.until) || !closed && countOOMKills(j.counted()).since(j.seen)
	victims := j.log.victims()
	if i := slices.IndexFunc(victims, func(v victim) bool { return v.pid == j.program }); i >= 0 && hasMachinePids() {
		if !inTime && !victims[i].machine { // it has left the group of the keeper
			return outOfMemory + groupIsFull
		}
		return outOfMemory + victims[i].shortage(group)
	}
	switch {
	case !inTime:
		return ""
	case len(victims) == 0:
		return outOfMemory + memoryLimit(group)
	}
	// The keeper does not know the ids of all descendants, but they have the score of a rank.
	own, _ := oomScore()
	for _, v := range slices.Backward(victims) {
		if v.score >= rankScore(own) {
			return outOfMemory + v.shortage(group)
		}
	}
	return ""
}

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

// poll also reads the counter of the machine, since an adopted keeper may be in another group. It
// begins at zero, so that it misses no kill while it starts.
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
