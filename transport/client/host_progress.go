package client

import (
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Progress is how far the program of a rank has come.
type Progress struct {
	// Step is the last step that it has finished.
	Step uint64
	// Phase is the phase that it is in; empty = it makes steps.
	Phase string
	// Since is when step or phase changed last.
	Since time.Time
	// StepTime is how long each of the last steps took; 0 = unknown.
	StepTime time.Duration
	// Stall is not nil if the rank makes no progress, and looks like the reason why others do not.
	Stall *musterv1.Stall
	// Unreadable says why the program's progress file cannot be read; empty if it can. At most 512
	// bytes are sent.
	Unreadable string
	// NoStepSince is when the program started, if its first step is overdue; else zero.
	NoStepSince time.Time
	// Saved is when the program last ended the phase PhaseSave; zero if it never has.
	Saved time.Time
	// Saving is how long the program has been in that phase in all, up to Since.
	Saving time.Duration
	// FirstStep is the first step above 0 that the host has seen; 0 = none.
	FirstStep uint64
	// FirstStepAt is when the host saw it.
	FirstStepAt time.Time
	// NearsTimeout means that the program waits in a collective which PyTorch will soon give up.
	NearsTimeout bool
}

// times returns the facts for the account of the job's time; nil if there are none.
func (p *Progress) times() *musterv1.RunTimes {
	if p.FirstStep == 0 && p.Saving <= 0 {
		return nil
	}
	times := &musterv1.RunTimes{SavingMs: uint64(max(0, p.Saving.Milliseconds())), FirstStep: p.FirstStep}
	if p.FirstStep != 0 {
		times.SteppingMs = uint64(max(0, p.Since.Sub(p.FirstStepAt).Milliseconds()))
	}
	return times
}

// maxUnreadable is what a leader accepts of Progress.Unreadable, in bytes.
const maxUnreadable = 512

// isUrgent reports whether the progress of r must not wait for the next regular report. before is
// what the cluster has; nil = nothing.
func (r *Rank) isUrgent(p, before *Progress) bool {
	if before == nil {
		if r.Order.GetHang() != nil && r.Order.GetProc().GetRank() == 0 {
			return true // it may excuse ranks on other hosts, whose first step is soon overdue
		}
		before = &Progress{}
	}
	if p.NearsTimeout && !before.NearsTimeout {
		return true
	}
	return p.Stall != nil && before.Stall == nil || p.Unreadable != "" && before.Unreadable == "" ||
		!p.NoStepSince.IsZero() && before.NoStepSince.IsZero()
}

// hasSaveNews reports whether a save has begun or ended that the cluster needs at once. A
// preemption waits for that of a preempted run. Up to its first save, a run would be stopped
// without any wait. host.mu must be held.
func (r *Rank) hasSaveNews(p, before *Progress) bool {
	if before == nil {
		before = &Progress{}
	}
	changed := (p.Phase == PhaseSave) != (before.Phase == PhaseSave) || !p.Saved.Equal(before.Saved)
	return changed && (before.Saved.IsZero() || r.host.notices[r.Number].Preempted)
}

// ReportProgress reports how far the program has come. The host sends changes with its regular
// reports. It sends new trouble at once, and so the first save and those of a preempted run. It
// does not block.
func (r *Rank) ReportProgress(p Progress) {
	p.Unreadable = strings.ToValidUTF8(p.Unreadable[:min(len(p.Unreadable), maxUnreadable)], "")
	r.host.mu.Lock()
	r.saveNews = r.saveNews || r.hasSaveNews(&p, r.progress)
	urgent := r.saveNews || r.isUrgent(&p, r.progress)
	r.progress = &p
	r.host.mu.Unlock()
	if urgent {
		r.host.poke()
	}
}

// maxProgress is the size of a report in bytes, without its last rank. The cluster takes 64 KiB.
const maxProgress = 48 << 10

// progressSince returns reports of the ranks whose progress is not the given one, and what the
// cluster knows when it has them. The last progress of a program that has exited is urgent, too.
func (h *hosting) progressSince(sent map[uint64]*Progress) (reports []*musterv1.ProgressReport, now map[uint64]*Progress, urgent bool) {
	host := h.member.Proc()
	h.mu.Lock()
	defer h.mu.Unlock()
	now = map[uint64]*Progress{}
	size := maxProgress
	for _, r := range h.sorted() {
		p, before := r.progress, sent[r.Number]
		if p == nil {
			continue
		}
		saveNews := r.saveNews
		now[r.Number], r.saveNews = p, false
		if p == before {
			continue
		}
		urgent = urgent || saveNews || r.exit != nil || r.isUrgent(p, before)
		one := &musterv1.RankProgress{
			Proc: r.proc(), Order: r.Number, Step: p.Step, Phase: p.Phase, AgeNs: int64(max(0, time.Since(p.Since))), StepTimeNs: int64(p.StepTime), Stall: p.Stall,
			Unreadable: p.Unreadable, Times: p.times(), NearsTimeout: p.NearsTimeout,
		}
		if !p.NoStepSince.IsZero() {
			one.NoStepNs = int64(max(1, time.Since(p.NoStepSince)))
		}
		if !p.Saved.IsZero() {
			one.SavedAgeNs = proto.Int64(int64(max(0, time.Since(p.Saved))))
		}
		if size >= maxProgress {
			reports, size = append(reports, &musterv1.ProgressReport{Host: host}), 0
		}
		last := reports[len(reports)-1]
		last.Ranks = append(last.Ranks, one)
		size += proto.Size(one) + 4
	}
	return reports, now, urgent
}

// sendProgress sends the progress of all ranks for which it has changed: at once if something is
// urgent, else when it is due.
func (s *session) sendProgress(due bool) {
	h := s.member.host
	if h == nil || s.leader == nil {
		return
	}
	reports, now, urgent := h.progressSince(s.progress)
	if len(reports) == 0 || !urgent && (!due || s.progressing) {
		return
	}
	s.progress, s.progressing = now, true
	for i, report := range reports {
		last := i == len(reports)-1
		s.sendAnswer(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Progress{Progress: report}}, func() { s.progressing = !last })
	}
}
