package workload

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// timelineLines is the length of a timeline that a person reads.
const timelineLines = 40

// Timeline returns the last notes before a violation that are about its subjects, or about the
// whole cluster.
func (r *Record) Timeline(v Violation) string {
	notes := slices.DeleteFunc(r.sortedNotes(), func(n Note) bool {
		return n.At.After(v.At) || n.Subject != "" && !slices.Contains(v.Subjects, n.Subject)
	})
	return r.format(append(notes[max(0, len(notes)-timelineLines):], Note{At: v.At, Text: "VIOLATION " + v.String()}))
}

// WholeTimeline returns all notes.
func (r *Record) WholeTimeline() string { return r.format(r.sortedNotes()) }

// Since returns a time as the timeline shows it.
func (r *Record) Since(at time.Time) string { return fmt.Sprintf("%.3fs", at.Sub(r.Began).Seconds()) }

// lifeOf returns the times of a run, as the timeline shows them.
func (r *Record) lifeOf(run Run) string {
	text := "started at " + r.Since(run.From)
	if !run.Signaled.IsZero() {
		text += ", signaled at " + r.Since(run.Signaled)
	}
	if !run.To.IsZero() {
		text += fmt.Sprintf(", %s at %s", run.End, r.Since(run.To))
	}
	return text
}

func (r *Record) sortedNotes() []Note {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(r.notes), func(a, b Note) int { return a.At.Compare(b.At) })
}

func (r *Record) format(notes []Note) string {
	var text strings.Builder
	for _, n := range notes {
		fmt.Fprintf(&text, "%9s  %-8s %s\n", r.Since(n.At), n.Subject, n.Text)
	}
	return text.String()
}
