package fsm

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// stagedTimeout is how long a staged restore waits for its next chunk, in cluster time.
const stagedTimeout = int64(10 * time.Second)

// staged is a restore in progress. It is part of the state but of no snapshot, so no snapshot is
// taken until it ends.
type staged struct {
	begin  *musterv1.RestoreBegin
	seq    uint64 // of the last chunk
	lastNs int64  // clock at the last chunk
	file   *chunkReader
}

// applyWhileStaged decides which commands apply during a restore: ticks, reports, hellos,
// revocations and the steps of the restore. Expiries and other timeouts have no effect, and
// everything else is refused.
func (s *State) applyWhileStaged(c *musterv1.Command) (out *musterv1.Outcome, handled bool) {
	switch c.Body.(type) {
	case *musterv1.Command_Tick, *musterv1.Command_Report, *musterv1.Command_Hello, *musterv1.Command_Revoke,
		*musterv1.Command_RestoreBegin, *musterv1.Command_RestoreChunk,
		*musterv1.Command_RestoreCommit, *musterv1.Command_RestoreAbort:
		return nil, false
	case *musterv1.Command_Expire, *musterv1.Command_Due, *musterv1.Command_Undeliverable, *musterv1.Command_Brake:
		return &musterv1.Outcome{}, true
	case *musterv1.Command_NodeStart, *musterv1.Command_Answers, *musterv1.Command_Notified, *musterv1.Command_Reseal,
		*musterv1.Command_Place, *musterv1.Command_PlaceGang, *musterv1.Command_Preempt, *musterv1.Command_Postpone,
		*musterv1.Command_Grow, *musterv1.Command_GpuFindings:
	default:
		s.draw() // every client request draws a number
	}
	return refuse(musterv1.Reason_REASON_RESTORING, "a restore is in progress: try again in a moment"), true
}

// dropStalledRestore ends a restore whose next chunk is late.
func (s *State) dropStalledRestore() {
	if s.staged != nil && s.core.ClockNs > s.staged.lastNs+stagedTimeout {
		s.staged = nil
	}
}

func (s *State) applyRestoreBegin(b *musterv1.RestoreBegin) *musterv1.Outcome {
	s.draw()
	if r := s.requests.byID[string(b.GetMeta().GetId())]; r != nil {
		return s.repeated(r, restoreSum(b)) // only committed restores are remembered
	}
	if out := s.refuseOld(b.GetMeta()); out != nil {
		return out
	}
	if out := checkRequest(b.GetMeta().GetId(), proto.Size(b)); out != nil {
		return out
	}
	h := b.GetHeader()
	if h.GetFormat() != fileFormat {
		return refuseFile("the file has format %d, this cluster reads %d", h.GetFormat(), fileFormat)
	}
	if h.GetClusterId() != s.core.ClusterId && s.core.Generation > 0 && !b.GetAdopt() {
		return refuseFile("the file is from cluster %s, but this cluster, %s, has had worlds of its own: set `adopt` to replace its state anyway",
			h.GetClusterId(), s.core.ClusterId)
	}
	if most := s.mostRestored(b.GetUnixMicros()); h.GetNumber() > most {
		return refuseFile("the file has number %d, and at most %d can be restored now: the file was altered, or the leader's wall clock is wrong",
			h.GetNumber(), most)
	}
	// The limit is the version in force, not this binary's: nodes that are not upgraded yet must
	// decide the same.
	s.staged = &staged{begin: b, lastNs: s.core.ClockNs, file: newChunkReader(s.core.MachineVersion)}
	s.entry.digest.message(b)
	return &musterv1.Outcome{}
}

func refuseFile(format string, args ...any) *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_BAD_STATE_FILE, format, args...)
}

// restoreSum identifies the file of a restore. Attempts with the same file have the same sum.
func restoreSum(b *musterv1.RestoreBegin) []byte {
	return bodySum(&musterv1.RestoreBegin{Header: b.GetHeader(), Adopt: b.GetAdopt()})
}

func (s *State) applyRestoreChunk(c *musterv1.RestoreChunk) *musterv1.Outcome {
	if !s.isStaged(c.GetRestoreId()) {
		return refuseEnded()
	}
	t := s.staged
	if c.GetSeq() != t.seq+1 {
		s.staged = nil
		return refuseFile("chunk %d of the restore arrived after chunk %d: start the restore again", c.GetSeq(), t.seq)
	}
	t.seq, t.lastNs = c.GetSeq(), s.core.ClockNs
	s.entry.digest.message(c)
	if err := t.file.add(c.GetPacked()); err != nil {
		s.staged = nil
		return refuseFile("%v", err)
	}
	return &musterv1.Outcome{}
}

func (s *State) applyRestoreAbort(a *musterv1.RestoreAbort) *musterv1.Outcome {
	if s.isStaged(a.GetRestoreId()) {
		s.staged = nil
	}
	return &musterv1.Outcome{}
}

func (s *State) isStaged(restore []byte) bool {
	return s.staged != nil && bytes.Equal(s.staged.begin.RestoreId, restore)
}

func refuseEnded() *musterv1.Outcome {
	return refuseFile("this restore is no longer in progress: a leader change, another restore or a pause of %v ends it; start it again",
		nanoseconds(stagedTimeout))
}

// applyRestoreCommit replaces the state by the staged one, if that is complete.
func (s *State) applyRestoreCommit(c *musterv1.RestoreCommit) *musterv1.Outcome {
	if !s.isStaged(c.GetRestoreId()) {
		return refuseEnded()
	}
	t := s.staged
	s.staged = nil
	file, err := t.file.finish(t.begin.GetHeader(), c.GetTrailer())
	if err != nil {
		return refuseFile("%v", err)
	}
	var identities []string
	if s.Unused() && s.core.Security.GetSecured() && s.core.Security.Fingerprint == file.core.Security.GetFingerprint() {
		identities = s.restoreAccess(file)
	}
	s.adopt(file, t.begin.UnixMicros)
	s.entry.digest.sum.Write(c.GetTrailer().GetSum())
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_RESTORED, Text: "the state was restored from a file"})
	s.reviewAllowances()
	s.removeRevokedHosts()
	out := &musterv1.Outcome{Body: &musterv1.Outcome_Restore{Restore: &musterv1.RestoreStateResponse{
		Number: s.core.Epoch, Worlds: uint32(len(s.worlds)), Procs: uint32(s.recs.len() - len(s.free) - len(s.pool.hosts)),
		Identities: uint32(len(identities)), IdentityNames: identities[:min(len(identities), maxNotes)],
	}}}
	s.remember(t.begin.Meta.GetId(), restoreSum(t.begin), out, s.core.Number)
	s.entry.effects.Restored = true
	return out
}

// adopt replaces the state by that of a file. The cluster keeps its id, its nodes, its identities,
// the requests that it has answered, and its clock. All times of the file move to that clock. adopt
// does not visit every member.
func (s *State) adopt(file *State, unixMicros uint64) {
	shift := s.core.ClockNs - file.core.ClockNs
	upgrades := s.follows(LeaderSchedules) && !file.follows(LeaderSchedules)
	core := file.core
	core.ClusterId = s.core.ClusterId
	core.ClockNs, core.WallMs = s.core.ClockNs, s.core.WallMs
	core.Number = max(file.core.Number, s.core.Number, seed(unixMicros)) + 1
	core.Epoch = core.Number
	core.Generation = max(file.core.Generation, s.core.Generation)
	core.MachineVersion = max(file.core.MachineVersion, s.core.MachineVersion)
	core.LastRequestDropped = core.Epoch
	core.RestoreEpoch = core.Epoch
	core.LastWorldDropped = max(file.core.LastWorldDropped, s.core.LastWorldDropped)
	core.LastHostRemoval = max(file.core.LastHostRemoval, s.core.LastHostRemoval)
	core.GraceUntilNs = core.ClockNs + core.Settings.GetGraceNs()
	core.BareTermStarts = 0
	core.Security, core.AuditDropped = s.core.Security, s.core.AuditDropped
	file.access, file.audit = s.access, s.audit
	core.Brake = nil // every member has a new lease, so none is silent
	nodes, requests, entry, digest := s.nodes, s.requests, s.entry, s.digest
	*s = *file
	s.nodes, s.requests, s.entry, s.digest = nodes, requests, entry, digest
	s.shiftTimes(shift)
	s.lastReport.fill(s.core.ClockNs) // a new lease for every member; a file has no free slots
	if upgrades {
		s.leaveVersion1()
	}
}

// shiftTimes adds ns to every time in a state that was just loaded, but results in no time before
// -maxClock. It changes records in place, since nothing has read them yet. Members get a new lease
// instead, so spawn orders become due now.
func (s *State) shiftTimes(ns int64) {
	shift := func(t *int64) { *t = shifted(*t, ns) }
	for _, w := range s.worldsFrom("") {
		shiftWorld(w.rec, ns)
	}
	for _, rec := range s.ended {
		shiftWorld(rec, ns)
	}
	for _, j := range s.jobs.byName.Values() {
		shift(&j.rec.Condition.SinceNs)
		shiftGPUTrouble(j.rec.GpuStrikes, nil, ns)
		if j.rec.FirstCause != nil {
			shift(&j.rec.FirstCause.AtNs)
		}
		for _, f := range j.rec.Failures {
			shift(&f.Cause.AtNs)
		}
		for _, r := range j.rec.Roles {
			for _, c := range r.Past.GetCounted() {
				shift(&c.AtNs)
			}
		}
	}
	for p := range s.history.byEnd.Scan {
		shift(&p.endedNs)
	}
	for _, op := range sorted(s.stops) {
		shift(&op.rec.DeadlineNs)
		if op.rec.Done {
			shift(&op.rec.DoneNs)
		}
		for _, t := range op.targets {
			if t.DueNs != 0 {
				shift(&t.DueNs)
			}
		}
	}
	for _, h := range unsorted(nil, s.pool.hosts) {
		shiftGPUs(h.rec.Gpus, ns)
		if h.rec.Scheduling != nil {
			shift(&h.rec.Scheduling.SinceNs)
		}
		for _, f := range h.rec.Failures {
			shift(&f.AtNs)
		}
	}
	for _, waiting := range unsorted(nil, s.pending) {
		for i := range waiting {
			if waiting[i].kind == orderSpawn {
				waiting[i].dueNs = s.core.ClockNs
			} else if waiting[i].dueNs != 0 {
				shift(&waiting[i].dueNs)
			}
		}
	}
	for _, e := range s.events.all() {
		shift(&e.ClockNs)
	}
	for _, a := range s.archives.Values() {
		shift(&a.UsedNs)
	}
	for _, b := range s.backlogs {
		for _, e := range b.Events {
			shift(&e.ClockNs)
		}
	}
}

func shifted(atNs, byNs int64) int64 { return max(atNs+byNs, -maxClock) }

// shiftWorld adds ns to the times of a world's timers and causes.
func shiftWorld(rec *musterv1.WorldRecord, ns int64) {
	done := make([]*int64, 0, 32) // several timers may count from one time, which must move only once
	for i := range worldTimers {
		for _, t := range worldTimers[i].shift(rec) {
			if t != nil && !slices.Contains(done, t) {
				done = append(done, t)
				*t = shifted(*t, ns)
			}
		}
	}
	move := cmp.Or(rec.Move, &musterv1.PlannedMove{})
	for _, t := range []*int64{
		ifSet(&rec.PlacedNs), ifSet(&rec.ChargedNs), ifSet(&rec.SavedNs), ifSet(&move.DeadlineNs), ifSet(&move.NoticeNs),
	} {
		if t != nil {
			*t = nonZero(shifted(*t, ns))
		}
	}
	shiftCause(rec.FirstCause, ns)
	shiftGPUTrouble(rec.GpuStrikes, rec.GpuCause, ns)
	for _, r := range rec.Counted {
		r.AtNs = shifted(r.AtNs, ns)
	}
	for _, c := range rec.EarlierCauses {
		shiftCause(c, ns)
	}
}

// shiftCause adds ns to the times of a cause, which may be nil.
func shiftCause(c *musterv1.Cause, ns int64) {
	if c == nil {
		return
	}
	if c.AtNs = shifted(c.AtNs, ns); c.Gpu.GetAtNs() != 0 {
		c.Gpu.AtNs = shifted(c.Gpu.AtNs, ns)
	}
}

// shiftGPUs adds ns to the times of the GPUs of a host.
func shiftGPUs(gpus []*musterv1.GPUState, ns int64) {
	for _, g := range gpus {
		for _, t := range gpuTimes(g) {
			*t = nonZero(shifted(*t, ns))
		}
	}
}

// shiftGPUTrouble adds ns to the times that fitsGPUTrouble checks.
func shiftGPUTrouble(strikes []*musterv1.GPUFault, c *musterv1.Cause, ns int64) {
	for _, f := range strikes {
		f.AtNs = nonZero(shifted(f.AtNs, ns))
	}
	shiftCause(c, ns)
}
