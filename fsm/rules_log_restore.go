package fsm

import (
	"bytes"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A restore replaces the state of a running cluster by that of a state file. The leader sends the
// file through the log, so all nodes replace their states at the same entry, or none does.
//
//	RestoreBegin     checks the header, and stages an empty state beside the present one
//	RestoreChunk     loads records into the staged state; an empty chunk checks a part of that state
//	RestoreCommit    completes the check, and replaces the present state by the staged one
//	RestoreAbort     drops the staged state
//
// The staged state is also dropped after a bad or missing chunk, at a leader change, when another
// restore begins, and after stagedTimeout without a chunk. Until the restore ends, most other
// commands are refused, see applyWhileStaged.
//
// A restore does not turn everything back:
//
//   - The cluster keeps its id, its nodes, its identities and security, its audit events, the
//     requests that it has answered, and its clock.
//   - A GPU that has failed or returned since the save stays so (rules_failure_gpu_memory.go).
//   - A job that has ended since the save stays ended (rules_log_restore_ends.go). One that may
//     have run since then is held (rules_log_restore_holds.go).
//   - Numbers, generations and the version of the rules never decrease. A new epoch begins, and
//     the generations leave a gap (rules_log_restore_numbers.go).
//   - The times of the file move to the cluster's clock, so a timer has as much time left as when
//     the file was saved. Every member gets a new lease.
//
// The scripts hosts_restore.txt, hosts_restore_restarted.txt, drain_by_restore.txt and
// join_generation.txt show what follows a restore. rules_log_restore_test.go tests the commands.

// applyRestoreBegin stages a restore, unless the header shows that the file cannot be restored.
func (s *State) applyRestoreBegin(b *musterv1.RestoreBegin) *musterv1.Outcome {
	s.draw()
	if r := s.requests.byID[string(b.GetMeta().GetId())]; r != nil {
		return s.answerKnownRequest(r, restoreSum(b)) // only committed restores are remembered
	}
	if out := s.refuseOldRequest(b.GetMeta()); out != nil {
		return out
	}
	if out := checkRequestSize(b.GetMeta().GetId(), proto.Size(b)); out != nil {
		return out
	}
	h := b.GetHeader()
	if h.GetFormat() != fileFormat {
		return refuseFile("the file has format %d, this cluster reads %d", h.GetFormat(), fileFormat)
	}
	isOfOtherCluster := h.GetClusterId() != s.core.ClusterId
	hasHadWorlds := s.core.Generation > 0
	if isOfOtherCluster && hasHadWorlds && !b.GetAdopt() {
		return refuseFile("the file is from cluster %s, but this cluster, %s, has had worlds of its own: set `adopt` to replace its state anyway",
			h.GetClusterId(), s.core.ClusterId)
	}
	if most := s.maxRestorableNumber(b.GetUnixMicros()); h.GetNumber() > most {
		return refuseFile("the file has number %d, and at most %d can be restored now: the file was altered, or the leader's wall clock is wrong",
			h.GetNumber(), most)
	}
	// The file may follow the version in force, but not every version that this binary knows. Nodes
	// that are not upgraded yet must reach the same decision.
	s.putStagedRestore(b, s.core.MachineVersion)
	return &musterv1.Outcome{}
}

// restoreSum identifies the file of a restore. Attempts with the same file have the same sum.
func restoreSum(b *musterv1.RestoreBegin) []byte {
	// Omits Meta, RestoreId, UnixMicros: they differ between attempts.
	return bodySum(&musterv1.RestoreBegin{Header: b.GetHeader(), Adopt: b.GetAdopt()})
}

func refuseFile(format string, args ...any) *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_BAD_STATE_FILE, format, args...)
}

// applyRestoreChunk loads the next chunk. A chunk that is out of sequence or cannot be loaded ends
// the restore.
func (s *State) applyRestoreChunk(c *musterv1.RestoreChunk) *musterv1.Outcome {
	if !s.isStaged(c.GetRestoreId()) {
		return refuseEndedRestore()
	}
	if lastSeq := s.staged.seq; c.GetSeq() != lastSeq+1 {
		s.staged = nil
		return refuseFile("chunk %d of the restore arrived after chunk %d: start the restore again",
			c.GetSeq(), lastSeq)
	}
	if err := s.putRestoreChunk(c); err != nil {
		s.staged = nil
		return refuseFile("%v", err)
	}
	return &musterv1.Outcome{}
}

// isStaged reports whether the restore with this id is in progress.
func (s *State) isStaged(restoreID []byte) bool {
	return s.staged != nil && bytes.Equal(s.staged.begin.RestoreId, restoreID)
}

func refuseEndedRestore() *musterv1.Outcome {
	return refuseFile("this restore is no longer in progress: a leader change, another restore or a pause of %v ends it; start it again",
		nanoseconds(stagedTimeout))
}

// applyRestoreAbort ends a restore without effect. It succeeds also if the restore has ended.
func (s *State) applyRestoreAbort(a *musterv1.RestoreAbort) *musterv1.Outcome {
	if s.isStaged(a.GetRestoreId()) {
		s.staged = nil
	}
	return &musterv1.Outcome{}
}

// stagedTimeout is how long a staged restore waits for its next chunk, in cluster time.
const stagedTimeout = int64(10 * time.Second)

// dropStalledRestore ends a restore whose next chunk is late.
func (s *State) dropStalledRestore() {
	if s.staged != nil && s.core.ClockNs > s.staged.lastNs+stagedTimeout {
		s.staged = nil
	}
}

// applyWhileStaged decides what a command does during a restore. handled is false for the commands
// that apply as usual: ticks, reports, hellos, revocations and the steps of the restore. Expiries
// and other timeouts have no effect, and all other commands are refused.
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
		*musterv1.Command_Grow, *musterv1.Command_GpuFindings, *musterv1.Command_CollectiveFinding:
		return refuseDuringRestore(), true // these are no client requests, so they draw no number
	default:
		s.draw() // every client request draws a number
		return refuseDuringRestore(), true
	}
}

func refuseDuringRestore() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_RESTORING, "a restore is in progress: try again in a moment")
}

// applyRestoreCommit replaces the state by the staged state, if that is complete and valid. The
// restore ends in either case.
func (s *State) applyRestoreCommit(c *musterv1.RestoreCommit) *musterv1.Outcome {
	if !s.isStaged(c.GetRestoreId()) {
		return refuseEndedRestore()
	}
	begin, reader := s.staged.begin, s.staged.file
	s.staged = nil
	file, err := reader.finish(begin.GetHeader(), c.GetTrailer())
	if err != nil {
		return refuseFile("%v", err)
	}

	var identities []string
	if s.isBeingRebuiltFrom(file) {
		identities = s.restoreAccess(file)
	}
	seen := s.asWitness(file)
	s.replaceByFile(file, begin.UnixMicros)
	s.hashRestoredFile(c.GetTrailer())
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_RESTORED, Text: "the state was restored from a file"})
	answer := &musterv1.RestoreStateResponse{
		Number:        s.core.Epoch,
		Identities:    uint32(len(identities)),
		IdentityNames: identities[:min(len(identities), maxNotes)],
	}
	s.awaitForgottenRuns(seen)
	s.reviewRestoredJobs(seen, answer)
	s.reviewAllowances()   // the file may have followed older rules
	s.removeRevokedHosts() // the file may have hosts whose identities were revoked later
	s.holdJobsOf(s.revokedOwners())
	s.keepGPUVerdicts(seen.pool.byName)
	s.expireAllowances()
	if s.follows(RestoresHoldJobs) {
		s.settleRestoredJobs(seen, answer)
	} else {
		answer.Worlds, answer.Procs = s.countWorldsAndProcs()
	}

	out := &musterv1.Outcome{Body: &musterv1.Outcome_Restore{Restore: answer}}
	s.rememberRequest(begin.Meta.GetId(), restoreSum(begin), out, s.core.Number)
	s.entry.effects.Restored = true
	return out
}

func (s *State) countWorldsAndProcs() (worlds, procs uint32) {
	members := s.recs.len() - len(s.free)
	return uint32(len(s.worlds)), uint32(members - len(s.pool.hosts))
}

// isBeingRebuiltFrom reports whether this cluster is unused, and secured with the same secret as
// the cluster of a file. Only such a cluster adds the file's identities to its own.
func (s *State) isBeingRebuiltFrom(file *State) bool {
	security := s.core.Security
	return s.Unused() && security.GetSecured() && security.Fingerprint == file.core.Security.GetFingerprint()
}

// replaceByFile replaces the state by that of a file, except for the parts that the cluster keeps.
// unixMicros is the leader's wall clock. replaceByFile does not visit every member.
func (s *State) replaceByFile(file *State, unixMicros uint64) {
	// continueCore overwrites the clocks and the version of the file, so those are read first.
	shiftNs := s.core.ClockNs - file.core.ClockNs
	savedMs := file.core.WallMs
	leavesVersion1 := s.follows(LeaderSchedules) && !file.follows(LeaderSchedules)
	isUpgrade := s.core.MachineVersion > file.core.MachineVersion

	s.skipGenerations(file.core, unixMicros) // before continueCore overwrites the file's wall clock
	continueCore(file.core, s.core, unixMicros)
	file.nodes = s.nodes
	file.access, file.audit = s.access, s.audit
	file.requests = s.requests
	file.entry, file.digest = s.entry, s.digest
	*s = *file

	s.beginGrace()
	s.shiftTimes(shiftNs)
	s.lastReport.setAll(s.core.ClockNs) // a new lease for every member; a loaded state has no free slots
	if leavesVersion1 {
		s.leaveVersion1()
	}
	s.openOlderLedgers()
	s.keepUsageDates(savedMs)
	if isUpgrade && s.follows(execsKeepHistory) {
		s.resizeEvents()
	}
}

// continueCore changes the core record of a file so that it can succeed the present core record.
func continueCore(core, present *musterv1.CoreRecord, unixMicros uint64) {
	// The cluster keeps these fields.
	core.ClusterId = present.ClusterId
	core.ClockNs, core.WallMs = present.ClockNs, present.WallMs
	core.Security, core.AuditDropped = present.Security, present.AuditDropped

	// These fields never decrease.
	core.Generation = max(core.Generation, present.Generation)
	core.MachineVersion = max(core.MachineVersion, present.MachineVersion)
	core.LastWorldDropped = max(core.LastWorldDropped, present.LastWorldDropped)
	core.LastHostRemoval = max(core.LastHostRemoval, present.LastHostRemoval)

	// The new epoch begins above all numbers of both states. A request that was first sent earlier is
	// refused as too old, unless the cluster remembers its answer.
	core.Number = max(core.Number, present.Number, seedNumber(unixMicros)) + 1
	core.Epoch = core.Number
	core.RestoreEpoch = core.Epoch
	core.LastRequestDropped = core.Epoch

	core.BareTermStarts = 0
	core.Brake = nil // every member has a new lease, so none is silent
}

// shiftTimes moves the times of a state that was just loaded by ns. It changes records in place,
// since no caller has read them yet. It omits the members, which get a new lease instead.
func (s *State) shiftTimes(ns int64) {
	for _, w := range s.worldsFrom("") {
		shiftWorld(w.rec, ns)
	}
	for _, rec := range s.ended {
		shiftWorld(rec, ns)
	}
	for _, j := range s.jobs.byName.Values() {
		shiftJob(j.rec, ns)
	}
	for p := range s.history.byEnd.Scan {
		shiftTime(&p.endedNs, ns)
	}
	for _, op := range sorted(s.stops) {
		shiftStop(op, ns)
	}
	for _, h := range unsorted(nil, s.pool.hosts) {
		shiftHost(h.rec, ns)
	}
	for _, orders := range unsorted(nil, s.pending) {
		s.shiftPendingOrders(orders, ns)
	}
	for _, e := range s.events.all() {
		shiftTime(&e.ClockNs, ns)
	}
	for _, a := range s.archives.Values() {
		shiftTime(&a.UsedNs, ns)
	}
	for _, b := range s.backlogs {
		for _, e := range b.Events {
			shiftTime(&e.ClockNs, ns)
		}
	}
}

// shiftTime adds ns to a time. The result is at least -maxClock, so that it stays within bounds.
func shiftTime(t *int64, ns int64) { *t = max(*t+ns, -maxClock) }

// shiftNonZero shifts a time that must not become 0, since 0 would mean none.
func shiftNonZero(t *int64, ns int64) {
	shiftTime(t, ns)
	*t = nonZero(*t)
}

// shiftIfSet shifts a time for which 0 means none.
func shiftIfSet(t *int64, ns int64) {
	if *t != 0 {
		shiftNonZero(t, ns)
	}
}

// shiftWorld shifts the times of a world: first those that its timers read, then the others.
func shiftWorld(rec *musterv1.WorldRecord, ns int64) {
	done := make([]*int64, 0, 32) // several timers may count from one time, which must move only once
	for i := range worldTimers {
		for _, t := range worldTimers[i].shift(rec) {
			if t != nil && !slices.Contains(done, t) {
				done = append(done, t)
				shiftTime(t, ns)
			}
		}
	}
	shiftIfSet(&rec.PlacedNs, ns)
	shiftIfSet(&rec.ChargedNs, ns)
	shiftIfSet(&rec.SavedNs, ns)
	shiftIfSet(&rec.ResumedNs, ns)
	if rec.Totals != nil {
		shiftIfSet(&rec.Totals.BilledNs, ns)
	}
	if rec.Ledger != nil {
		shiftTime(&rec.Ledger.BookedNs, ns)
		shiftIfSet(&rec.Ledger.StopNs, ns)
	}
	if rec.Move != nil {
		shiftIfSet(&rec.Move.DeadlineNs, ns)
		shiftIfSet(&rec.Move.NoticeNs, ns)
	}
	shiftCause(rec.FirstCause, ns)
	shiftGPUTrouble(rec.GpuStrikes, rec.GpuCause, ns)
	for _, r := range rec.Counted {
		shiftTime(&r.AtNs, ns)
	}
	for _, c := range rec.EarlierCauses {
		shiftCause(c, ns)
	}
}

// shiftCause shifts the times of a world's cause, which may be nil.
func shiftCause(c *musterv1.Cause, ns int64) {
	if c == nil {
		return
	}
	shiftTime(&c.AtNs, ns)
	if c.Gpu.GetAtNs() != 0 {
		shiftTime(&c.Gpu.AtNs, ns)
	}
}

// shiftGPUTrouble shifts the times that fitsGPUTrouble checks.
func shiftGPUTrouble(faults []*musterv1.GPUFault, cause *musterv1.Cause, ns int64) {
	for _, f := range faults {
		shiftNonZero(&f.AtNs, ns)
	}
	shiftCause(cause, ns)
}

func shiftJob(rec *musterv1.JobRecord, ns int64) {
	shiftTime(&rec.Condition.SinceNs, ns)
	shiftIfSet(&rec.TaskStartedNs, ns)
	shiftGPUTrouble(rec.GpuStrikes, nil, ns)
	if rec.FirstCause != nil {
		shiftTime(&rec.FirstCause.AtNs, ns)
	}
	for _, f := range rec.Failures {
		shiftTime(&f.Cause.AtNs, ns)
	}
	for _, r := range rec.Roles {
		for _, restart := range r.Past.GetCounted() {
			shiftTime(&restart.AtNs, ns)
		}
	}
}

func shiftStop(op *stop, ns int64) {
	shiftTime(&op.rec.DeadlineNs, ns)
	if op.rec.Done {
		shiftTime(&op.rec.DoneNs, ns)
	}
	for _, t := range op.targets {
		if t.DueNs != 0 {
			shiftTime(&t.DueNs, ns)
		}
	}
}

func shiftHost(rec *musterv1.HostRecord, ns int64) {
	shiftIfSet(&rec.FormerLeaseEndNs, ns)
	for _, g := range rec.Gpus {
		for _, t := range gpuTimes(g) {
			shiftNonZero(t, ns)
		}
	}
	if rec.Scheduling != nil {
		shiftTime(&rec.Scheduling.SinceNs, ns)
	}
	for _, f := range rec.Failures {
		shiftTime(&f.AtNs, ns)
	}
	for _, j := range rec.SlowJobs {
		shiftTime(&j.AtNs, ns)
	}
}

// shiftPendingOrders keeps the index of pending orders in line with the records. An order to stop
// moves with its target. A spawn order is due since the last report of its rank, which a restore
// sets to the present.
func (s *State) shiftPendingOrders(orders []pendingOrder, ns int64) {
	for i := range orders {
		order := &orders[i]
		switch {
		case order.kind == orderSpawn:
			order.dueNs = s.core.ClockNs
		case order.dueNs != 0:
			shiftTime(&order.dueNs, ns)
		}
	}
}
