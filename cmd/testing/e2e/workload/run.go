package workload

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Run is one process that has run as a rank, as it has seen itself.
type Run struct {
	Span
	Host string
	// Machine is empty unless the run is on a second machine that has taken the name Host.
	Machine     string
	World       string
	Generation  uint64
	Rank        uint32
	Attempt     uint32
	Size        uint32
	Incarnation uint64
	// Job is empty unless its world belongs to one.
	Job string
	// FirstRank is the first rank of its place.
	FirstRank uint32
	Devices   []string
	// Code is what it has found of its upload; empty without one.
	Code string
	// Troubled is when it began to crash or to hang, as its Script says; zero if it did not.
	Troubled time.Time
	// Signaled is when it first got the signal to stop; zero if it got none.
	Signaled time.Time
	End      End
	Kept
}

// Kept is what the keeper of a run knows of it. It is empty for real processes.
type Kept struct {
	// Pausing is what its order says, and Wait the time from the end of the lease.
	Pausing Pausing
	Wait    time.Duration
	// Pauses has no end for a pause in which the run was killed.
	Pauses []Span
	// Doomed is when it got SIGKILL. It then does nothing more, but may still hold its devices.
	Doomed time.Time
}

// Pausing says when a run is paused. It is empty for a run of rules that knew no pauses.
type Pausing string

// The kinds of Pausing.
const (
	PausesAfterWait     Pausing = "after its wait"
	PausesIfUnconfirmed Pausing = "if the cluster has not learned of its start"
)

// endsPaused reports whether the last pause of the run has not ended.
func (k Kept) endsPaused() bool { return len(k.Pauses) > 0 && k.Pauses[len(k.Pauses)-1].To.IsZero() }

// lastAct returns the time after which a run has done nothing; zero if it has not ended.
func (r Run) lastAct() time.Time { return cmp.Or(r.Doomed, r.To) }

// awake returns the spans in which a run could act.
func (r Run) awake() (spans []Span) {
	from := r.From
	for _, pause := range r.Pauses {
		spans, from = append(spans, Span{from, pause.From}), pause.To
	}
	if r.endsPaused() {
		return spans
	}
	return append(spans, Span{from, r.lastAct()})
}

func sameMachine(a, b Run) bool { return a.Host == b.Host && a.Machine == b.Machine }

// End is how a run has ended; empty while it runs.
type End string

// The ends of runs.
const (
	Completed End = "completed" // it did all its steps, and exited with 0
	Crashed   End = "crashed"   // it exited with an error, as its Script says
	Stopped   End = "stopped"   // it obeyed a signal
	Killed    End = "killed"    // by its keeper, or with its machine
)

// NewRun returns the run of a process that begins now, with these variables.
func NewRun(host string, getenv func(name string) string) Run {
	number := func(name string) uint64 {
		n, _ := strconv.ParseUint(getenv(name), 10, 64) // a wrong variable fails the checks
		return n
	}
	position := func(name string) uint32 {
		if getenv("MUSTER_RANK") != "" { // the world has --no-torchrun
			name = "MUSTER_" + name
		}
		return uint32(number(name))
	}
	return Run{
		Span: Span{From: time.Now()}, Host: host, World: getenv("MUSTER_WORLD"), Generation: number("MUSTER_GENERATION"),
		Rank: position("RANK"), Attempt: uint32(number("MUSTER_ATTEMPT")), Incarnation: number("MUSTER_INCARNATION"),
		FirstRank: position("RANK") - position("LOCAL_RANK"), Job: getenv("MUSTER_JOB"), Size: position("WORLD_SIZE"),
		Devices: strings.FieldsFunc(getenv("CUDA_VISIBLE_DEVICES"), func(r rune) bool { return r == ',' }),
	}
}

func (r Run) String() string {
	return fmt.Sprintf("%s/%d (generation %d, attempt %d, incarnation %d) on %s", r.World, r.Rank, r.Generation, r.Attempt, r.Incarnation, cmp.Or(r.Machine, r.Host))
}

// AddRun adds a run that has begun. Its result replaces the run with a later state of it.
func (r *Record) AddRun(run Run) (update func(Run)) {
	r.mu.Lock()
	i := len(r.runs)
	r.runs = append(r.runs, Run{})
	r.mu.Unlock()
	r.noteAt(run.From, run.World, fmt.Sprintf("%v starts with devices %v", run, run.Devices))
	update = func(run Run) {
		r.mu.Lock()
		before := r.runs[i]
		r.runs[i] = run
		r.mu.Unlock()
		if run.End != before.End {
			r.noteAt(run.To, run.World, fmt.Sprintf("%v has ended: %s", run, run.End))
		}
	}
	update(run)
	return update
}

// Runs returns all runs.
func (r *Record) Runs() []Run {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.runs)
}
