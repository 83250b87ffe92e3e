package stacks

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// deviceWait is how long a thread must wait for a device to count as blocked. Ordinary reads and
	// writes take less.
	deviceWait = 300 * time.Millisecond
	// Timeout bounds reading the stack of a Python program.
	Timeout = 2 * time.Second
	// maxStack is the longest description that the cluster accepts, in bytes.
	maxStack = 4 << 10
)

// Snapshot is the state of the processes of one program.
type Snapshot struct {
	// Blocked is true if a thread of the program is stopped. If no inspected program has a stopped
	// thread, Blocked is true if a thread has waited for a device for deviceWait.
	Blocked bool
	threads []thread
}

// Inspect returns a snapshot of each program of a world, given the ids of their processes.
func Inspect(programs [][]int) []Snapshot {
	all := make([]Snapshot, len(programs))
	var anyStopped, anyWaiting bool
	for i, pids := range programs {
		all[i].threads = threadsOf(pids)
		anyStopped = anyStopped || slices.ContainsFunc(all[i].threads, thread.isStopped)
		anyWaiting = anyWaiting || slices.ContainsFunc(all[i].threads, thread.waitsForDevice)
	}
	if anyWaiting && !anyStopped {
		time.Sleep(deviceWait)
	}
	isBlocked := thread.stillWaitsForDevice
	if anyStopped {
		isBlocked = thread.isStopped
	}
	for i, s := range all {
		all[i].Blocked = slices.ContainsFunc(s.threads, isBlocked)
	}
	return all
}

var stateNames = map[byte]string{
	'R': "is running", 'S': "is sleeping", 'D': "waits for a device", 'T': "was stopped by a signal", 't': "is held by a debugger",
}

// Silence returns why the threads of a Python process cannot answer, as the rest of a sentence.
func (s Snapshot) Silence() string {
	switch {
	case slices.ContainsFunc(s.threads, thread.isStopped):
		return "was stopped by a signal or a debugger"
	case s.Blocked:
		return "was waiting for a device or a file system"
	}
	return "was silent, as in a call that holds the interpreter's lock"
}

// Describe returns the state of each process, with stopped and waiting processes first. It appends
// the first Python stack that it can read, or else the kernel stacks of all processes.
func (s Reader) Describe(ctx context.Context, program Snapshot) string {
	threads := slices.Clone(program.threads)
	slices.SortStableFunc(threads, func(a, b thread) int {
		// An ended thread counts as an ordinary one, so it keeps its position.
		return cmp.Compare(max(b.interest(), interestOrdinary), max(a.interest(), interestOrdinary))
	})
	var states, stacks strings.Builder
	var python string
	var pythonErr error
	for _, t := range threads {
		fmt.Fprintf(&states, "process %d (%s) %s", t.pid, s.redactName(t.command()), cmp.Or(stateNames[t.state], "has ended"))
		if at := t.file("wchan"); at != "" && at != "0" { // the kernel function in which it waits
			fmt.Fprintf(&states, " in %s", at)
		}
		states.WriteByte('\n')
		if stack := t.file("stack"); stack != "" {
			fmt.Fprintf(&stacks, "kernel stack of process %d:\n%s\n", t.pid, stack)
		}
		if python == "" && t.isPython() {
			python, pythonErr = t.pythonStack(ctx, s)
		}
	}
	if pythonErr != nil {
		fmt.Fprintf(&states, "(no Python stack: %v)\n", pythonErr)
	}
	text := strings.ToValidUTF8(states.String()+cmp.Or(python, stacks.String()), "?")
	return strings.ToValidUTF8(text[:min(len(text), maxStack)], "") // drops a rune that was cut
}
