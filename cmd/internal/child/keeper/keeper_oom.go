package keeper

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/internal/sys/proc"
)

// The OOM killer sends a plain SIGKILL, so the keeper must infer the cause. A program that died of
// SIGKILL, or exited with 137, has run out of memory in two cases:
//
//   - The kernel's log names it as a victim. Most containers cannot use that log.
//   - The counter of OOM kills rose within oomWindow before its death. The window stays open while
//     one of its processes is dying. If the log has victims, one must have at least a rank's score.
//
// Unless a process is dying, the window closes early when another program turns out to be the
// victim, or when the keeper kills the program itself. keeper_guard.go covers a run's own limit.

const (
	// oomWindow is the time that a script has to exit after the kernel has killed its child.
	oomWindow = time.Second

	oomScoreFile = "oom_score_adj" // in ownProcDir
)

// highestScore is the oom_score_adj of programs without reserved memory: guests, parked processes
// and ranks without --memory. The kernel treats them as if they used all memory once more.
const highestScore = 1000

// rankScore returns the oom_score_adj of a rank with reserved memory, given the keeper's. It lies
// just above that, and is never negative.
func rankScore(keeper int) int { return min(max(keeper+100, 0), highestScore) }

// oomScore returns the oom_score_adj of this process.
func oomScore() (score int, known bool) {
	score, err := strconv.Atoi(strings.TrimSpace(cgroupfs.Read(ownProcDir, oomScoreFile)))
	return score, err == nil
}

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

// newOOMJudgeOf returns the judge for the program of a Spec. shared is the keeper's group.
func newOOMJudgeOf(s Spec, shared string, log kernelLog) *oomJudge {
	if s.Group == nil {
		return newOOMJudge(shared, log)
	}
	j := newOOMJudge(s.Group.Memory, log)
	j.counted = func() string { return s.Group.Memory }
	if s.Guest {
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

// update reads the counter, and opens or closes the window. The caller holds j.mu.
func (j *oomJudge) update(news oomNews) {
	if j.closed {
		return
	}
	current := countOOMKills(j.counted())
	wasDying := j.dying
	if current.since(j.seen) || wasDying {
		j.until = time.Now().Add(oomWindow)
	}
	j.seen = current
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
	all := proc.OwnDescendants()
	return !slices.ContainsFunc(all, func(e proc.Entry) bool { return e.PID == j.program }) ||
		slices.ContainsFunc(all, func(e proc.Entry) bool { return proc.IsKilled(e.PID) })
}

// followDeath keeps the window open until no process is dying. A process with much memory or a GPU
// takes many seconds to die.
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
	wasClosed := j.closed
	j.closed = true
	if !diedOf(ended, unix.SIGKILL) {
		return ""
	}
	group := j.limited()
	inTime := j.dying || time.Now().Before(j.until)
	if !inTime && !wasClosed { // the kill may be newer than the last poll
		inTime = countOOMKills(j.counted()).since(j.seen)
	}
	victims := j.log.victims()
	i := slices.IndexFunc(victims, func(v victim) bool { return v.pid == j.program })
	if i >= 0 && hasMachinePids() {
		if !inTime && !victims[i].machine { // the program has moved to a group whose kills are not counted here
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

// since reports whether the kernel has killed a process since an earlier reading. If this process
// has moved to another group meanwhile, all kills in that group count as new.
func (k oomKills) since(earlier oomKills) bool {
	if k.group != earlier.group {
		return k.count > 0
	}
	return k.count > earlier.count
}

// Causes of a kill for which no limit is known.
const machineIsFull, groupIsFull = "the machine has no more", "its control group has reached its limit"

// memoryLimit describes the lowest limit of a group and its ancestors, or else blames the machine.
func memoryLimit(group string) string {
	if least, limited := leastLimit(group); limited {
		return fmt.Sprintf("the limit is %.0f MiB", float64(least)/(1<<20))
	}
	// The root group of a machine lacks this file, and that of a container has it.
	if _, err := os.Stat(filepath.Join(cgroups, "memory.max")); err == nil {
		return machineIsFull + ", or a limit outside this container was reached"
	}
	return machineIsFull
}
