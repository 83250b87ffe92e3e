package fsm

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// The history gets the summary of a job when the state forgets the job itself. So each job is in
// one place, and an array that can still be retried has no record yet. Records hold no names: a new
// job may take them.

const (
	// defaultHistoryNs applies while the setting history is unset, as after an upgrade.
	defaultHistoryNs = 90 * day
	// MaxHistory bounds the records of the history.
	MaxHistory = 200_000
	// maxExpired is how many records one entry drops for their age. Readers skip the others.
	maxExpired = 256
	// maxPastVisits bounds the records that a search by name or number visits.
	maxPastVisits = 4096

	// These bound the texts of a record, in bytes. The command also gets what the others leave.
	maxPastReason, maxPastHosts, maxPastLabels, maxPastTexts = 160, 48, 112, 400
	// maxPastBytes bounds a whole summary, with the longest names and numbers.
	maxPastBytes = maxPastTexts + 3*MaxName + 256
)

// isSubmitted reports whether a world is a job of its own.
func isSubmitted(rec *musterv1.WorldRecord) bool { return rec.Spec != nil && rec.Replica == nil }

// keepsHistoryOf reports whether an ended job is recent enough for the history.
func (s *State) keepsHistoryOf(h jobHead) bool {
	return s.follows(jobsLeaveHistory) && s.core.ClockNs-h.endedNs < cmp.Or(s.core.Settings.GetHistoryNs(), defaultHistoryNs)
}

// recordWorld adds an ended world to the history, unless it is part of a job.
func (s *State) recordWorld(rec *musterv1.WorldRecord, deleted bool) {
	if h := headOfWorld(rec); isSubmitted(rec) && s.keepsHistoryOf(h) {
		s.putPast(h, s.summarizeWorld(rec), rec, deleted)
	}
}

// recordJob adds an ended job to the history.
func (s *State) recordJob(j *job, deleted bool) {
	if s.keepsHistoryOf(j.head()) {
		s.putPast(j.head(), s.summarizeJob(j), j.asWorld(), deleted)
	}
}

func (s *State) putPast(h jobHead, v *musterv1.JobSummary, signed *musterv1.WorldRecord, deleted bool) {
	shorten(v)
	v.Deleted = deleted
	encoded, err := deterministic.Marshal(v)
	p := &pastJob{h, encoded, nil}
	if v.Private {
		p.private = &ownerProof{signed.UnixUser, signed.OwnerSerial}
	}
	if err != nil || !s.fitsPast(p) || !s.history.add(p) { // only an altered state file leads here
		return
	}
	s.entry.digest.message(p.record())
	if s.history.byEnd.Len() > MaxHistory {
		s.dropPast(s.history.surplus())
	}
}

// shorten cuts a summary to the size of a record. It keeps or omits each label as a whole, since a
// cut value would match the wrong selections.
func shorten(v *musterv1.JobSummary) {
	labels, size := v.Labels, 0
	v.Labels, v.Reason, v.Hosts = nil, cutText(v.Reason, maxPastReason), cutText(v.Hosts, maxPastHosts)
	for _, l := range labels {
		if grown := size + proto.Size(l) + 2; grown <= maxPastLabels {
			v.Labels, size = append(v.Labels, l), grown
		}
	}
	v.Command = cutText(v.Command, maxPastTexts-size-len(v.Reason)-len(v.Hosts))
	v.OnlyHistory, v.LabelsCut = true, len(v.Labels) < len(labels)
}

func (s *State) dropPast(p *pastJob) {
	s.history.remove(p)
	s.entry.digest.dropped("past job", &musterv1.PastJob{Ended: p.ended})
}

// dropOldHistory drops some records that are too old. It runs before the commands of an entry.
func (s *State) dropOldHistory() {
	for range maxExpired {
		p, ok := s.history.byEnd.Min()
		if !ok || s.keepsHistoryOf(p.jobHead) {
			return
		}
		s.dropPast(p)
	}
}

// seesPast reports whether a caller may read a record, which may be nil.
func (s *State) seesPast(r Rights, p *pastJob) bool {
	return p != nil && s.keepsHistoryOf(p.jobHead) && r.seesJob(p.team, p.generation)
}

// findPast returns a record that the caller may read, or nil. Generation 0 means the latest,
// unless that was deleted.
func (s *State) findPast(r Rights, name string, generation uint64) *pastJob {
	if p := s.history.byGeneration[generation]; s.seesPast(r, p) && p.name == name {
		return p
	}
	visited := 0
	for p := range s.history.named(name) {
		if visited++; generation != 0 || visited > maxPastVisits {
			break
		}
		if !s.seesPast(r, p) {
			continue
		}
		if p.summary().Deleted {
			break
		}
		return p
	}
	return nil
}

func (p *pastJob) condition() *musterv1.Condition {
	return &musterv1.Condition{Status: p.status, Reason: p.summary().Reason, SinceNs: p.endedNs, SinceUnixMs: p.endedMs}
}

func (s *State) fitsPast(p *pastJob) bool {
	return fitsWorldName(p.name) && len(p.encoded) <= maxPastBytes && isFinal(p.status) && min(p.ended, p.generation) > 0 &&
		s.areDrawn(p.ended, p.generation) && s.arePast(p.endedNs) && (p.private == nil || s.fitsUser(p.asWorld()))
}

// loadPast adds a record of a file.
func (s *State) loadPast(rec *musterv1.PastJob) error {
	v := &musterv1.JobSummary{}
	err := proto.Unmarshal(rec.Summary, v)
	p := &pastJob{jobHead{v.Job, v.Owner, v.Team, v.Generation, rec.Ended, rec.EndedNs, v.EndedUnixMs, v.Kind, v.Status}, rec.Summary, nil}
	if v.Private {
		p.private = &ownerProof{rec.UnixUser, rec.OwnerSerial}
	}
	fit := err == nil && len(rec.ProtoReflect().GetUnknown()) <= MaxName && s.fitsPast(p)
	if !fit || !s.follows(jobsLeaveHistory) || s.history.byEnd.Len() == MaxHistory || !s.history.add(p) {
		return fmt.Errorf("%w: a record of the history: %w", ErrStateFile, errBounds)
	}
	return nil
}
