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
	// A program whose host has lost it so often within that time is the reason itself, for example
	// because it kills its keeper.
	mostLosses, lossesNs = 10, 600 * second
)

// noteCause stores what began w's trouble, unless a cause is known. The first rank that fails or is
// lost is the cause of an episode, whatever went wrong before.
func (s *State) noteCause(w *world, rec *record, exit *musterv1.Exit, text string) {
	began := w.failed+w.lost == 1 && !rec.isAlive() && w.rec.Stop == 0 && stopsOnFailure(w.rec.Spec)
	if rec.role() != musterv1.Role_ROLE_WORKER || w.rec.FirstCause != nil && !began {
		return
	}
	fault := s.faultOf(w, rec, exit)
	if fault == musterv1.Cause_FAULT_UNSPECIFIED && began && s.triesElsewhere(w, rec.rank, exit) {
		fault = musterv1.Cause_FAULT_HOST
	}
	s.cordonOffender(w)
	cause := s.newCause(fault, text)
	cause.Rank, cause.Machine, cause.Exit = rec.rank, rec.machine(), exit
	countsForHost := fault != musterv1.Cause_FAULT_EARLIER && !exit.GetOrdered() && !s.missesPeers(w, exit) && !isMissing(cause)
	if h := s.hostOf(w, rec.rank); rec.isHosted() && h != nil && countsForHost {
		s.noteFailure(h, w, cause)
	}
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) {
		keepCause(wrec, wrec.FirstCause)
		wrec.FirstCause = cause
	})
	s.blameGPU(w)
}

// faultOf decides whose fault it is that a rank has ended or is lost. It relies on what the host
// knows, and never on an exit code. exit may be nil.
func (s *State) faultOf(w *world, rec *record, exit *musterv1.Exit) musterv1.Cause_Fault {
	switch {
	case exit.GetOrdered():
		return musterv1.Cause_FAULT_REQUEST
	case exit.GetLost() && !s.isLostTooOften(w, exit), rec.isHosted() && isLost(rec) && !rec.claimed, s.missesPeers(w, exit):
		return musterv1.Cause_FAULT_HOST
	case w.isOfEpisode(rec) && len(Lacking(w.rec)) == 0: // that episode was not counted, and had no pause
		return musterv1.Cause_FAULT_EARLIER
	}
	return musterv1.Cause_FAULT_UNSPECIFIED
}

// isLostTooOften reports whether w keeps losing programs that ran and then failed. Without this
// bound it would start again for ever, and without a pause.
func (s *State) isLostTooOften(w *world, exit *musterv1.Exit) bool {
	failed := func(e *musterv1.Exit) bool { return e.GetLost() && exitCode(e) != 0 && !wasNotStarted(e) }
	if !s.follows(repeatedLossesCount) || !failed(exit) {
		return false
	}
	n, causes := 0, slices.Clip(w.rec.EarlierCauses)
	if r := s.sharingRole(w.rec); r != nil { // its worlds may take turns
		for _, f := range r.job.rec.Failures {
			if f.World != w.rec.World {
				causes = append(causes, f.Cause)
			}
		}
	}
	for _, c := range causes {
		if failed(c.Exit) && s.core.ClockNs-c.AtNs < lossesNs {
			n++
		}
	}
	return n >= mostLosses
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
