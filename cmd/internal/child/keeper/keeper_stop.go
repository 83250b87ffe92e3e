package keeper

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
	"muster/cmd/internal/sys/userpath"
)

// A stop sends the stop signal once, and kills all processes when the grace period has passed. A
// later stop can only make that deadline earlier. keeper_pass.go lists when the signal is omitted.
//
// When the program has ended, with or without a stop, endRest sends the signal to the processes
// that have not had it. After a stop they have until its deadline. Otherwise they have
// leftoverGrace, or a longer Spec.Grace if an earlier signal may have made them save their work.
//
// For example, a program is stopped with a grace of 30 s, and exits after 1 s. Without
// Spec.SignalGroup its child gets the signal only then, and is killed 29 s later. keeper_shell.go
// has the rules for a program that is a shell.

// reach is how far the stop signal has come. Each value includes those before it.
type reach int

const (
	reachedNone reach = iota
	reachedProgram
	reachedGroup // the process group of the program
	reachedAll
)

// endRest ends the processes that outlive the program, and names any that it cannot kill. After a
// stop they get the rest of the grace period, since a script's child may be saving its work.
func (k *process) endRest(program int, ended unix.WaitStatus) string {
	reached, saving := k.noteExit(ended)
	var until time.Time
	if saving {
		until = time.Now().Add(k.spec.Grace) // no stop may follow, since the agent may be away
	}
	if reached < reachedGroup {
		k.awaitWorkers()
		_ = unix.Kill(-program, k.spec.StopSignal)
	}
	if reached < reachedAll && !k.awaitReaped(broadcastDelay) {
		k.askOtherGroups(program)
	}
	if k.awaitReaped(leftoverGrace) {
		return ""
	}
	k.unlessOver(func() {
		if k.deadline != nil {
			until = k.until
		}
	})
	if k.awaitReaped(time.Until(until)) {
		return ""
	}
	return k.killAll(k.killEverything)
}

// noteExit returns which descendants of the program have had the stop signal. From now on only
// endRest sends it. saving is true if they got a signal that was not part of a stop order, and may
// be saving their work.
func (k *process) noteExit(ended unix.WaitStatus) (reached reach, saving bool) {
	k.mu.Lock()
	k.exited = true
	if k.isPaused() {
		k.killPaused()
	}
	reached = k.reached
	k.mu.Unlock()
	stopSignals := k.stopSignals()
	wasFatal := func(s syscall.Signal) bool { return diedOf(ended, s) }
	diedOfStopSignal := wasFatal(syscall.SIGTERM) || slices.ContainsFunc(stopSignals, wasFatal)
	if reached == reachedNone && diedOfStopSignal {
		k.awaitReaped(broadcastDelay) // the keeper may be among the last that a signal to all processes reaches
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	heardLately := func(s syscall.Signal) bool { return time.Since(k.heard[s]) < echoWindow }
	switch {
	case slices.ContainsFunc(stopSignals, heardLately):
		return reachedAll, true
	case k.reachedByPassed() == reachedGroup:
		return max(k.reached, reachedGroup), true
	}
	return k.reached, heardLately(syscall.SIGTERM)
}

// diedOf reports whether a signal has ended a program, or the child of a script.
func diedOf(ended unix.WaitStatus, s syscall.Signal) bool {
	return ended.Signal() == s || ended.ExitStatus() == signalCodeBase+int(s)
}

// askOtherGroups sends the stop signal to the process groups that descendants of the program have
// created, as timeout(1) does.
func (k *process) askOtherGroups(program int) {
	done := map[int]bool{program: true, unix.Getpgrp(): true}
	for _, e := range proc.OwnDescendants() {
		if group, err := unix.Getpgid(e.PID); err == nil && group > 1 && !done[group] {
			done[group] = true
			_ = unix.Kill(-group, k.spec.StopSignal)
		}
	}
}

// awaitReaped reports whether all children end within a time.
func (k *process) awaitReaped(most time.Duration) bool {
	if isClosed(k.reaped) { // the usual case, in which a timer would wake another thread
		return true
	}
	select {
	case <-k.reaped:
		return true
	case <-time.After(most):
		return false
	}
}

// killAll repeats kill until nothing is left below the keeper, since processes may fork meanwhile.
// After proc.KillTimeout it returns the last result of kill, which names the remaining processes.
func (k *process) killAll(kill func() string) string {
	over := time.After(proc.KillTimeout)
	for pause := time.Millisecond; ; pause = min(2*pause, time.Second) {
		var left string
		k.unlessOver(func() { left = kill() })
		select {
		case <-k.reaped:
			return ""
		case <-over:
			return left
		case <-time.After(pause):
		}
	}
}

// obey carries out the orders of one agent after the other. After Spec.Keep without an agent, the
// program is asked to end.
func (k *process) obey() {
	for control := k.control; control != nil; control = k.awaitAgent() {
		for lines := bufio.NewScanner(control); lines.Scan(); {
			var o order
			if err := json.Unmarshal(lines.Bytes(), &o); err == nil {
				k.carryOut(o)
			}
		}
		_ = control.Close()
		if isClosed(k.reaped) {
			return
		}
	}
}

// carryOut carries out an order. During the start it drops the parts that need a running program.
func (k *process) carryOut(o order) {
	if k.isStarting() {
		o.OOM, o.Signal, o.PMI, o.Notice = 0, 0, nil, nil
	}
	k.noteExplanation(o)
	k.unlessOver(func() {
		if o.Resume {
			k.resume()
		}
		if k.isPaused() && o.Signal == syscall.SIGCONT {
			o.Signal = 0
		}
	})
	if o.OOM != 0 {
		k.oom.recount(o.OOM)
	}
	if len(o.Notice) > 0 {
		k.unlessOver(func() { k.channel.tell(o.Notice) })
	}
	if o.Signal != 0 {
		time.AfterFunc(broadcastDelay, k.acceptSignal(o))
	}
	if o.PMI != nil {
		k.pmi.obey(*o.PMI)
	}
	if o.SendSpec {
		go k.sendSpec()
	}
	if o.Stop {
		k.stop(o.Grace, o.Delay, o.Reason)
	}
}

// noteExplanation keeps the parts of an order that whyEnded may need.
func (k *process) noteExplanation(o order) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.explanation = cmp.Or(o.Explanation, k.explanation)
	if o.Warning {
		k.warning = o.Signal
	}
}

const (
	// stopFile is $MUSTER_PROGRESS.stop. If a program has joined its world, the order to stop goes to
	// the program and not to the host. The SDK then writes the reason to this file.
	stopFile    = "progress.stop"
	maxStopFile = 4096
)

// readStopFile returns the reason in the stopFile; empty if there is none, or no log file needs it.
// It follows no link, since the program controls the file.
func readStopFile(s Spec) string {
	dir := cmp.Or(s.SharedDir, s.Dir, s.TempDir)
	hasFile := s.LogFile != nil || s.StderrFile != nil
	if !hasFile || dir == "" {
		return ""
	}
	file, err := userpath.Peek(s.User, filepath.Join(dir, stopFile), maxStopFile)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(file.End))
}

// whyEnded returns why Muster has ended the program, or "" if the program has ended by itself.
func (k *process) whyEnded(ended unix.WaitStatus) string {
	if why := readStopFile(k.spec); why != "" {
		return why
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	diedOfWarning := k.warning != 0 && diedOf(ended, k.warning)
	if k.stoppedFor == "" && diedOfWarning {
		return "the signal that warns of its time limit (--warn) has ended it"
	}
	return k.stoppedFor
}

// awaitAgent stands in for an agent that has gone, and returns the FIFO with the orders of the next
// one. It returns nil if none can come. Unless one comes, the program is stopped after Spec.Keep.
func (k *process) awaitAgent() (control *os.File) {
	k.files.agentGone()
	alone := time.AfterFunc(k.spec.Keep, func() {
		k.stop(k.spec.Grace, broadcastDelay, fmt.Sprintf("its agent was away for longer than --keep %v", k.spec.Keep))
	})
	if k.spec.Dir == "" {
		return nil
	}
	unwatch := func() {}
	if !k.isStarting() {
		unwatch = k.oom.watchAlone()
	}
	control, err := os.OpenFile(filepath.Join(k.spec.Dir, controlFile), os.O_RDONLY, 0) // waits for an agent
	if err != nil {
		return nil // the directory is gone, so no agent will come
	}
	alone.Stop()
	unwatch()
	return control
}

// recordSignals records when the keeper receives each signal. Such a signal is assumed to have gone
// to all processes, and so to the program.
func (k *process) recordSignals(signals <-chan os.Signal, done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case s := <-signals:
			k.mu.Lock()
			number := s.(syscall.Signal)
			k.unmatched[number] = time.Now()
			k.heard[number] = time.Now()
			k.mu.Unlock()
		}
	}
}

// takeUnmatched reports whether the keeper has received one of these signals since a time, and
// forgets them. The caller holds k.mu.
func (k *process) takeUnmatched(since time.Time, signals ...syscall.Signal) (got bool) {
	for _, s := range signals {
		got = got || k.unmatched[s].After(since)
		delete(k.unmatched, s)
	}
	return got
}

// stop asks the program to end after a delay, once, and ends everything after the grace period. A
// later call can only shorten that.
func (k *process) stop(grace, delay time.Duration, reason string) {
	k.abandonStart(reason) // exits the keeper if the start is still pending
	k.mu.Lock()
	defer k.mu.Unlock()
	byHost := reason != ""
	defer k.abandonLater(byHost) // bounds the wait for a program that outlives SIGKILL
	if !k.exited {
		k.stoppedFor = cmp.Or(k.stoppedFor, reason, k.explanation)
	}
	if k.isPaused() && !k.over {
		if !k.asked {
			k.asked, k.sent, k.reason = true, true, reason
		}
		k.killPaused()
		grace = 0
	}
	if byHost && !k.asked {
		k.channel.tellStop(reason)
	}
	until := time.Now().Add(grace)
	if k.deadline != nil && !until.Before(k.until) {
		return
	}
	if k.deadline != nil {
		k.deadline.Stop()
	}
	k.until = until
	k.deadline = time.AfterFunc(grace, func() {
		k.unlessOver(func() {
			if k.isPaused() {
				k.killPaused()
			}
		})
		k.oom.beforeKill() // so that this SIGKILL is not blamed on memory
		k.killAll(k.killEverything)
	})
	if !k.asked && grace > 0 {
		k.asked, k.reason = true, reason
		time.AfterFunc(delay, k.ask)
	}
}

// stopSignals returns the signals that count as the stop signal when all processes get them.
func (k *process) stopSignals() []syscall.Signal {
	same := []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT} // each asks most programs to end
	if slices.Contains(same, k.spec.StopSignal) {
		return same
	}
	return []syscall.Signal{k.spec.StopSignal}
}

// ask sends the stop signal, unless an outsider or an earlier order has sent it: see
// keeper_pass.go.
func (k *process) ask() {
	k.unlessOver(func() {
		k.sent = true
		if k.isPaused() {
			k.killPaused()
			return
		}
		broadcast := k.takeUnmatched(time.Now().Add(-broadcastWindow), k.stopSignals()...)
		passed := k.reachedByPassed()
		// A suspended process would not handle the signal. Earlier, this would clear the pending
		// signal that reachedByPassed looks for. Later, it would undo holdShell.
		_ = unix.Kill(-k.status.Program, unix.SIGCONT)
		switch {
		case broadcast:
			k.reached = reachedAll
		case passed != reachedNone:
			k.reached = passed
		case !k.exited:
			k.reached = k.signal(k.spec.StopSignal)
		}
	})
}

// signal sends a signal to the program or its group, and returns which. The caller holds k.mu.
func (k *process) signal(s syscall.Signal) reach {
	switch {
	case k.spec.SignalGroup:
		_ = unix.Kill(-k.status.Program, s)
		return reachedGroup
	case k.exited:
		return reachedNone
	case k.spec.SignalsPassShells && isShell(k.status.Program):
		k.signalThroughShell(s)
	default:
		_ = unix.Kill(k.status.Program, s)
	}
	return reachedProgram
}

// obeys reports whether a stop explains the end of a program: it has succeeded, or died of the stop
// signal or of SIGKILL. Any other failure has a reason of its own.
func obeys(s Status, asked syscall.Signal) bool {
	if s.Signal != 0 {
		return s.Signal == uint32(asked) || s.Signal == uint32(syscall.SIGKILL)
	}
	return s.Code == 0 || s.Code == signalCodeBase+uint32(asked)
}
