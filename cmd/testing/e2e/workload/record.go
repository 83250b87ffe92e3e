package workload

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// Check names a guarantee.
type Check string

// The checks.
const (
	Linearizable Check = "linearizable" // operations take effect once, between call and answer
	Once         Check = "once"         // no order runs twice
	OneWriter    Check = "one-writer"   // no rank has two runs that are not paused
	ShortCut     Check = "short-cut"    // no run is ended by a cut that is shorter than its wait
	Fencing      Check = "fencing"      // no order runs after the cluster has given its rank away
	Devices      Check = "devices"      // no device or slot has two live holders
	TakenEarly   Check = "taken-early"  // no world gets the devices of a rank that runs
	Expiry       Check = "expiry"       // no healthy member expires
	Restarts     Check = "restarts"     // only a program's own failures use its restarts
	Outcome      Check = "outcome"      // a world ends as its programs and users have decided
	Size         Check = "size"         // the ranks of an attempt agree on a size within the range
	Frozen       Check = "frozen"       // a program runs in the upload of its world
	Watch        Check = "watch"        // watchers miss nothing
	Replicas     Check = "replicas"     // replicas are equal
	Progress     Check = "progress"     // the cluster recovers when the faults end
	Leftovers    Check = "leftovers"    // no process or file is left without an owner
)

// Violation is a guarantee that did not hold.
type Violation struct {
	Check Check
	At    time.Time
	// Subjects are the worlds and machines that it is about.
	Subjects []string
	Text     string
}

func (v Violation) String() string { return fmt.Sprintf("%s: %s", v.Check, v.Text) }

// Span is a time in which something was so. To is zero if that has not ended.
type Span struct{ From, To time.Time }

// Overlaps reports whether two spans have a moment in common, other than an end.
func (s Span) Overlaps(other Span) bool {
	return (s.To.IsZero() || other.From.Before(s.To)) && (other.To.IsZero() || s.From.Before(other.To))
}

// Outage is a time in which a fault may have kept a machine from its work.
type Outage struct {
	Span
	// Machine is the name of a host, or of a machine of Config.Connect. It is empty for a fault of the
	// servers, or of the network between them.
	Machine string
	// Fault names its kind.
	Fault string
	// Server says which servers it has struck, if Machine is empty and BeginServerOutage was told.
	Server string
}

// Note is a line of the timeline. Subject is a world or a machine; empty for the whole cluster.
type Note struct {
	At            time.Time
	Subject, Text string
}

// Record is what has happened in one run of a workload. Safe for concurrent use.
type Record struct {
	Began time.Time
	// OnReach is called by Reach, if it is not nil. It must not block. Set it before the workload
	// starts.
	OnReach func(situation Situation, subject string)

	mu         sync.Mutex
	notes      []Note
	violations []Violation
	reached    map[Situation]int
	outages    []Outage
	restores   []Span
	runs       []Run
	restarts   []change // that users have asked for
}

// NewRecord returns an empty record that begins now.
func NewRecord() *Record { return &Record{Began: time.Now(), reached: map[Situation]int{}} }

// Notef adds a line to the timeline.
func (r *Record) Notef(subject, format string, args ...any) {
	r.noteAt(time.Now(), subject, fmt.Sprintf(format, args...))
}

func (r *Record) noteAt(at time.Time, subject, text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notes = append(r.notes, Note{at, subject, text})
}

// Failf reports a violation at some time.
func (r *Record) Failf(check Check, at time.Time, subjects []string, format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.violations = append(r.violations, Violation{check, at, subjects, fmt.Sprintf(format, args...)})
}

// Violations returns all violations, the earliest first.
func (r *Record) Violations() []Violation {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(r.violations), func(a, b Violation) int { return a.At.Compare(b.At) })
}

// Situation is a rare state of affairs that a test of some size must reach.
type Situation string

// Reach counts a situation, and notes it.
func (r *Record) Reach(situation Situation, subject string) {
	r.mu.Lock()
	r.reached[situation]++
	r.mu.Unlock()
	r.Notef(subject, "(%s)", situation)
	if r.OnReach != nil {
		r.OnReach(situation, subject)
	}
}

// Reached returns how often each situation was reached.
func (r *Record) Reached() map[Situation]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.reached)
}

// BeginOutage is called just before a fault strikes. Its result is called when the fault has been
// mended, which may be never.
func (r *Record) BeginOutage(machine, fault string) (end func()) {
	return r.beginOutage(Outage{Span: Span{From: time.Now()}, Machine: machine, Fault: fault})
}

// BeginServerOutage is BeginOutage for a fault of some servers.
func (r *Record) BeginServerOutage(server, fault string) (end func()) {
	return r.beginOutage(Outage{Span: Span{From: time.Now()}, Fault: fault, Server: server})
}

func (r *Record) beginOutage(o Outage) (end func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := len(r.outages)
	r.outages = append(r.outages, o)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.outages[i].To = time.Now()
	}
}

// Outages returns all outages in the order of their beginnings.
func (r *Record) Outages() []Outage {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.outages)
}

// beginRestore is called before a restore is requested. Its result is called when the restore can
// no longer take effect, whether it has or not.
func (r *Record) beginRestore() (end func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := len(r.restores)
	r.restores = append(r.restores, Span{From: time.Now()})
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.restores[i].To = time.Now()
	}
}

// restoredDuring reports whether a restore may have taken effect in a span.
func (r *Record) restoredDuring(span Span) bool {
	return slices.ContainsFunc(r.allRestores(), span.Overlaps)
}

func (r *Record) allRestores() []Span {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.restores)
}
