package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A world keeps the first cause of its present trouble, however much follows from it, and those of
// its earlier troubles.

const (
	maxEarlierCauses = 16
	// maxEarlierLines bounds the last lines in an earlier cause, in bytes.
	maxEarlierLines = 1 << 10
)

// noteCause stores what began w's trouble, unless a cause is known. The first rank that fails or is
// lost is the cause of an episode, whatever went wrong before.
func (s *State) noteCause(w *world, rec *record, exit *musterv1.Exit, text string) {
	began := w.failed+w.lost == 1 && !rec.isAlive() && w.rec.Stop == 0 && stopsOnFailure(w.rec.Spec)
	if rec.role() != musterv1.Role_ROLE_WORKER || w.rec.FirstCause != nil && !began {
		return
	}
	fault := musterv1.Cause_FAULT_UNSPECIFIED
	switch {
	case exit.GetLost() || rec.isHosted() && isLost(rec) && !rec.claimed:
		fault = musterv1.Cause_FAULT_HOST
	case w.isOfEpisode(rec):
		fault = musterv1.Cause_FAULT_EARLIER
	}
	s.cordonOffender(w)
	if h := s.hostOf(w, rec.rank); rec.isHosted() && h != nil && fault != musterv1.Cause_FAULT_EARLIER {
		s.noteFailure(h, w, text)
	}
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) {
		keepCause(wrec, wrec.FirstCause)
		wrec.FirstCause = &musterv1.Cause{
			Rank: rec.rank, Machine: rec.machine(), Exit: exit, Text: clip(text), AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs,
			Number: s.core.Number, Fault: fault,
		}
	})
}

// endTrouble moves the first cause of a world that is Live again to the earlier ones.
func endTrouble(rec *musterv1.WorldRecord, was *musterv1.Condition) {
	cause := rec.FirstCause
	rec.FirstCause = nil
	if cause == nil && was.WasLive { // if not, the world was only starting
		cause = &musterv1.Cause{Text: was.Reason, AtNs: was.SinceNs, AtUnixMs: was.SinceUnixMs}
	}
	keepCause(rec, cause)
}

// keepCause adds a cause, which may be nil, to the earlier ones of rec.
func keepCause(rec *musterv1.WorldRecord, cause *musterv1.Cause) {
	if cause == nil {
		return
	}
	cause = proto.CloneOf(cause)
	if exit := cause.GetExit(); exit != nil {
		exit.LastLines = clipLines(exit.LastLines, maxEarlierLines)
	}
	kept := rec.EarlierCauses
	rec.EarlierCauses = append(slices.Clone(kept[max(0, len(kept)-maxEarlierCauses+1):]), cause)
}
