package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Each part of a record has a bound. So every record fits a frame of a state file, and sums of
// clocks, timeouts and numbers never overflow. Apply refuses or truncates a part before it stores
// the part. The loader and State.Check apply the same bounds to every state file.
//
//	kind of field       bound                                                predicate
//	name, text          MaxName, maxText or maxLines bytes
//	nested message      the bytes of its texts, and 256 more                 fits
//	drawn number        the last number that the state has drawn             areDrawn
//	time of an event    from -maxClock to the clock                          arePast
//	deadline            from -maxClock to the clock plus twice maxTimeout    isDeadline
//	duration            from 0 to a limit, mostly maxTimeout                 isSpanUpTo
//
// The functions check…Record list the bounds of one kind of record, field by field. store_check.go
// checks that the records agree with each other.
//
// These checks are part of the rules, because a restore runs them. A stricter bound could refuse a
// file that a released version has written. The text of an error becomes the stored refusal of the
// restore, so that text cannot change either. For this reason errBounds names no field.
//
// The tests in store_bounds_test.go build the largest records, and restore files with extreme
// values.

const (
	// MaxRequest limits the size of a client's request, in bytes. Requests are logged, and parts of
	// them are stored.
	MaxRequest = 128 << 10
	// MaxName limits keys, machines, request ids and other names, in bytes.
	MaxName = 256
	// MaxNamedWorlds limits the worlds that one request names. The answer about each is stored.
	MaxNamedWorlds = 1000

	maxText  = 1024 // bytes of a text for people
	maxLines = 4096 // bytes of a program's last lines

	maxTimeout = year
	// maxClock is 73 years of cluster time, in nanoseconds. It keeps sums and differences of times far
	// from overflow.
	maxClock = int64(1) << 61
	// maxSeed is the latest wall clock that seeds numbers, in Unix microseconds: the year 2255.
	maxSeed = uint64(1) << 53
	// maxNumber exceeds every number that seeds, state files and requests can lead to.
	maxNumber = uint64(1) << 62
)

var errBounds = errors.New("a number, time or text is out of its bounds")

// fits reports whether a part of a record has at most textBytes of text, and a few numbers. Unknown
// fields count too, since the fields of newer binaries are stored. A nil part fits.
func fits(part proto.Message, textBytes int) bool { return proto.Size(part) <= textBytes+256 }

// fitsWorldName reports whether a name is neither empty nor too long. It ignores the characters,
// because builds differ in which of them are letters, and all nodes must agree.
func fitsWorldName(name string) bool { return name != "" && len(name) <= MaxName }

// fitsLabels reports whether a record may have so many labels of such a size.
func fitsLabels(labels []*musterv1.Label) bool {
	const framing = 8 // bytes that a label may take besides its key and value
	size := 0
	for _, l := range labels {
		size += proto.Size(l)
	}
	return len(labels) <= id.MaxLabels && size <= id.MaxLabelBytes+framing*id.MaxLabels
}

// areDrawn reports whether the state can have drawn all these numbers; 0 is allowed.
func (s *State) areDrawn(numbers ...uint64) bool { return slices.Max(numbers) <= s.core.Number }

// arePast reports whether all these times can lie in the past. A time can be negative, since a
// restore moves the times of a file to a clock that may be younger.
func (s *State) arePast(times ...int64) bool {
	return slices.Min(times) >= -maxClock && slices.Max(times) <= s.core.ClockNs
}

// isDeadline reports whether a time can be the clock at some moment plus at most two timeouts.
func (s *State) isDeadline(ns int64) bool {
	return ns >= -maxClock && ns <= s.core.ClockNs+2*maxTimeout
}

// isSpanUpTo reports whether a duration lies between 0 and a limit.
func isSpanUpTo(ns, limitNs int64) bool { return ns >= 0 && ns <= limitNs }

// nonZero returns a time for a field in which 0 means none. It turns 0 into -1 rather than 1,
// because such a time may have to lie in the past.
func nonZero(ns int64) int64 { return cmp.Or(ns, -1) }

// The bounds of what arrives with an entry.

// seedNumber returns the number that a wall clock stands for, or 0 if the clock is out of range. A
// new cluster and a restored state count on from at least that number.
func seedNumber(unixMicros uint64) uint64 {
	if unixMicros > maxSeed {
		return 0
	}
	return unixMicros
}

// maxRestorableNumber returns the greatest number that a file may have if it is restored at a wall
// clock. The limit does not depend on earlier files, so no sequence of files exhausts the numbers.
// It grows faster than the state's number, so another cluster can restore a state that is saved
// later.
func (s *State) maxRestorableNumber(unixMicros uint64) uint64 {
	return max(s.core.Number, seedNumber(unixMicros)+maxSeed)
}

// checkRequestSize refuses a request that is too large to be stored. The refusal needs no record,
// since a retry is refused in the same way.
func checkRequestSize(requestID []byte, size int) *musterv1.Outcome {
	if len(requestID) > MaxName || size > MaxRequest {
		return refuseField(musterv1.Reason_REASON_INVALID, "request", "%d bytes, and %d of its id: at most %d and %d",
			size, len(requestID), MaxRequest, MaxName)
	}
	return nil
}

// checkJoinSize refuses a join with a part that is too large to be stored. It also refuses a join
// without a world, unless a host joins.
func checkJoinSize(j *musterv1.JoinRequest) *musterv1.Outcome {
	hasBadWorld := j.Role != musterv1.Role_ROLE_HOST && !fitsWorldName(j.World)
	longestName := max(len(j.Key), len(j.Machine), len(j.Address), len(j.Nonce))
	if hasBadWorld || longestName > MaxName || !fitsLabels(j.Labels) {
		return refuse(musterv1.Reason_REASON_INVALID,
			"the join names no world, or its world, key, machine, address, nonce or labels are too long: at most %d bytes each, and %d for all labels",
			MaxName, id.MaxLabelBytes)
	}
	return nil
}

// The bounds of records.

// checkCore checks the core record. All other records are checked against its number and its clock.
func (s *State) checkCore() error {
	c := s.core
	ok := c.Number <= maxNumber &&
		isSpanUpTo(c.ClockNs, maxClock) &&
		s.isDeadline(c.GraceUntilNs) &&
		s.arePast(c.Brake.GetSinceNs(), c.GraceBeganNs) &&
		s.areDrawn(c.Epoch, c.RestoreEpoch, c.Generation, c.SystemStop, c.Security.GetNumber()) &&
		s.areDrawn(c.LastWorldDropped, c.LastRequestDropped, c.EventsDropped, c.AuditDropped) &&
		s.areDrawn(c.LastDetachedRemoval, c.LastHostRemoval) &&
		fits(c, 7*MaxName+maxReceiverBytes+3*maxSettingListBytes)
	if !ok {
		return fmt.Errorf("the core record: %w", errBounds)
	}
	return nil
}

// checkWorldRecord checks the record of a living or ended world, which must have a condition.
func (s *State) checkWorldRecord(w *musterv1.WorldRecord) error {
	ok := fitsWorldTexts(w) &&
		s.fitsWorldNumbers(w) &&
		s.fitsWorldTimes(w) &&
		s.fitsWorldTrouble(w) &&
		s.fitsScheduling(w) &&
		s.fitsMove(w.Move) &&
		fits(w.Submitted, 0) &&
		s.hasValidUserFields(w) &&
		s.fitsLateHosts(w.LateHosts) &&
		s.fitsPauses(w) &&
		fitsDeferral(w.Deferral, w.Ended == 0 && w.Spec.GetExec() != nil) &&
		s.hasValidUpload(w) &&
		s.fitsElastic(w) &&
		s.fitsLedger(w.Ledger) &&
		fitsTotals(w.Totals)
	if !ok {
		return errBounds
	}
	if err := ValidateShape(w.Spec.GetShape()); err != nil {
		return err
	}
	return checkTimeouts(w.Timeouts)
}

// fitsPauses checks the predecessors of a world, and its last pause.
func (s *State) fitsPauses(w *musterv1.WorldRecord) bool {
	for _, p := range w.Predecessors {
		// A lease and a wait are a timeout each.
		isInRange := p.PausedByNs >= -maxClock && p.PausedByNs <= s.core.ClockNs+3*maxTimeout
		if !isInRange || !fits(p, 0) || !isSpanUpTo(p.LeaseNs, maxTimeout) {
			return false
		}
	}
	return len(w.Predecessors) <= maxPredecessors+1 && // a restore adds one
		s.arePast(w.ResumedNs) &&
		isSpanUpTo(w.PausedNs, maxClock) &&
		s.areDrawn(w.RestartedInPlace)
}

// fitsWorldTexts checks the sizes of a world's names, texts and spec.
func fitsWorldTexts(w *musterv1.WorldRecord) bool {
	return fitsWorldName(w.World) &&
		proto.Size(w.Spec) <= MaxRequest &&
		fitsLabels(w.Labels) &&
		fits(w.Condition, maxText) &&
		fits(w.End, maxText) &&
		fits(w.Replica, 2*MaxName) &&
		len(w.MasterAddress) <= MaxName &&
		len(w.Team) <= MaxName &&
		len(w.Owner) <= MaxName &&
		len(w.StoppedBy) <= MaxName &&
		len(w.UlimitsNote) <= maxText &&
		len(w.LogFileNote) <= maxText &&
		len(w.ProtoReflect().GetUnknown()) <= MaxName
}

// fitsWorldNumbers checks the drawn numbers and the generations in a world's record.
func (s *State) fitsWorldNumbers(w *musterv1.WorldRecord) bool {
	return w.Generation != 0 &&
		s.areDrawn(w.Generation, w.Created, w.Ended, w.AttemptNumber) &&
		s.areDrawn(w.LabelRevision, w.LastRemoval, w.Stop, w.MasterHost, w.Warned) &&
		w.Turn <= s.core.Generation
}

// fitsWorldTimes checks the times, deadlines and durations in a world's record.
func (s *State) fitsWorldTimes(w *musterv1.WorldRecord) bool {
	return s.arePast(w.AttemptSinceNs, w.Condition.SinceNs, w.LostSinceNs, w.StepNs, w.CompletedSinceNs) &&
		s.arePast(w.PlacedNs, w.ChargedNs, w.RunningSinceNs, w.SavedNs, w.IdleSinceNs, w.ImageWaitEndedNs) &&
		s.isDeadline(w.PausedUntilNs) &&
		s.isDeadline(w.LeaveByNs) &&
		s.isDeadline(w.GiveUpNs) &&
		s.isDeadline(w.StopDeadlineNs) &&
		isSpanUpTo(w.PauseNs, maxTimeout) &&
		isSpanUpTo(w.StepTimeNs, maxTimeout) &&
		isSpanUpTo(w.SaveIntervalNs, maxTimeout) &&
		isSpanUpTo(w.StartUsedNs, maxTimeout) &&
		isSpanUpTo(w.IdledNs, maxTimeout) &&
		isSpanUpTo(w.LostNs, maxClock) &&
		isSpanUpTo(w.RanNs, maxClock)
}

// fitsWorldTrouble checks the causes, the counted restarts, the stalled rank and the incidents of a
// world.
func (s *State) fitsWorldTrouble(w *musterv1.WorldRecord) bool {
	for _, c := range w.EarlierCauses {
		if !s.fitsStoredCause(c) {
			return false
		}
	}
	for _, r := range w.Counted {
		if !fits(r, 0) || !s.arePast(r.AtNs) {
			return false
		}
	}
	return len(w.EarlierCauses) <= maxEarlierCauses &&
		len(w.Counted) <= maxCounted &&
		s.fitsStoredCause(w.FirstCause) &&
		s.fitsStalled(w.Stalled) &&
		fitsOutbox(w.Outbox) &&
		fits(w.Slow, MaxName) && (w.Slow == nil || w.Stalled == nil) &&
		s.fitsGPUTrouble(w.GpuStrikes, w.GpuCause)
}

// fitsStoredCause checks a first or earlier cause, which may be nil.
func (s *State) fitsStoredCause(c *musterv1.Cause) bool {
	return fits(c, MaxName+2*maxText+maxLines) && s.arePast(c.GetAtNs()) && s.areDrawn(c.GetNumber())
}

// fitsStalled checks the stalled rank of a world, which may be nil.
func (s *State) fitsStalled(stalled *musterv1.Stalled) bool {
	if stalled == nil {
		return true
	}
	return fits(stalled, MaxName+maxPhaseName+maxLines) && s.arePast(stalled.SinceNs) && s.isDeadline(stalled.FirstNs)
}

// fitsGPUTrouble checks the faults of the incidents of a world or job, and WorldRecord.gpu_cause,
// which may be nil.
func (s *State) fitsGPUTrouble(faults []*musterv1.GPUFault, cause *musterv1.Cause) bool {
	for _, f := range faults {
		if !fits(f, 2*maxGPUText) || !s.arePast(f.AtNs) {
			return false
		}
	}
	return len(faults) <= maxIncidentFaults &&
		fits(cause, 3*MaxName) &&
		s.arePast(cause.GetAtNs()) &&
		s.areDrawn(cause.GetNumber())
}

// fitsScheduling checks the layout, the resources, the preemption and the claim of a world.
func (s *State) fitsScheduling(w *musterv1.WorldRecord) bool {
	return hasValidLayout(w) &&
		checkResources(w.Spec) == nil &&
		len(w.FormerHosts) <= maxFormerHosts &&
		len(w.Lenders) <= MaxLenders &&
		fits(w.Preemption, 0) &&
		s.arePast(w.Preemption.GetSinceNs()) &&
		s.isDeadline(w.Preemption.GetDeadlineNs()) &&
		fits(w.Claim, 7*MaxClaimed) &&
		len(w.Claim.GetHosts()) <= MaxClaimed &&
		len(w.Claim.GetHosts()) == len(w.Claim.GetFirstRanks())
}

// checkTimeouts checks the timeouts of a world or member. It ignores the grace, which may have
// changed since the timeouts were set.
func checkTimeouts(t *musterv1.Timeouts) error {
	if t == nil || !fits(t, 0) {
		return errBounds
	}
	return ValidateTimeouts(t, 0)
}

// checkMemberRecord checks the record of a member, except for its timeouts.
func (s *State) checkMemberRecord(rec *record, lastReportNs int64) error {
	x := rec.extras()
	for _, actor := range x.failedActors {
		if !fits(actor, MaxName+maxText) {
			return errBounds
		}
	}
	ok := len(rec.world()) <= MaxName &&
		len(rec.key()) <= MaxName &&
		len(rec.machine()) <= MaxName &&
		len(rec.address()) <= MaxName &&
		len(rec.nonce()) <= MaxName &&
		len(x.team) <= MaxName &&
		len(x.cause) <= maxText &&
		len(x.failedActors) <= maxFailedActors &&
		fitsLabels(x.labels) &&
		fits(x.exit, 2*maxText) &&
		s.fitsProgress(x.progress) &&
		s.areDrawn(rec.incarnation, rec.highestOrder(), rec.order, x.joinOrLeaveNumber) &&
		s.arePast(lastReportNs)
	if !ok {
		return errBounds
	}
	return nil
}

// checkHostRecord checks the record of a host, but not its member record.
func (s *State) checkHostRecord(rec *musterv1.HostRecord) error {
	for _, f := range rec.Failures {
		if !fits(f, maxText+MaxName) || !s.arePast(f.AtNs) {
			return errBounds
		}
	}
	ok := proto.Size(rec.Spec) <= MaxRequest/2 &&
		ValidateFeatures(rec.Spec.GetFeatures()) == nil &&
		rec.Spec.GetMilliCpus() <= MaxMilliCPUs &&
		rec.Spec.GetMemoryBytes() <= MaxMemory &&
		fits(rec.Scheduling, 2*(maxText+MaxName)) &&
		s.arePast(rec.Scheduling.GetSinceNs()) &&
		isSpanUpTo(rec.Scheduling.GetGraceNs(), maxClock) &&
		fitsDrainPlan(rec.Scheduling) &&
		len(rec.Failures) <= maxListedHostFailures &&
		s.fitsSlowJobs(rec.SlowJobs) &&
		len(rec.Owner) <= MaxName &&
		len(rec.Team) <= MaxName &&
		len(rec.Unwell) <= maxText &&
		len(fittingSurvivors(rec.Survivors)) == len(rec.Survivors) &&
		s.fitsGPUs(rec.Gpus) &&
		rec.ExpectedGpus <= maxDevices &&
		s.areDrawn(rec.PausesSince, rec.Extension) &&
		s.isDeadline(rec.FormerLeaseEndNs) &&
		len(rec.ProtoReflect().GetUnknown()) <= MaxName
	if !ok {
		return errBounds
	}
	return nil
}

// fitsGPUs checks the GPUs in the record of a host. No device may occur twice.
func (s *State) fitsGPUs(gpus []*musterv1.GPUState) bool {
	if len(gpus) > maxGPUs {
		return false
	}
	for i, g := range gpus {
		ok := g.Gpu != nil &&
			gpuIn(gpus[:i], g.Gpu.Device) == nil &&
			!isOversizedGPU(g.Gpu) &&
			len(g.NotedXids) <= maxNotedXids &&
			len(g.Out.GetDevice()) <= maxGPUText &&
			fits(g, 8*maxGPUText+maxGPUReason+MaxName) &&
			!slices.ContainsFunc(gpuTimes(g), func(t *int64) bool { return !s.arePast(*t) })
		if !ok {
			return false
		}
	}
	return true
}

// gpuTimes points to those times in the state of a GPU that are set.
func gpuTimes(g *musterv1.GPUState) []*int64 {
	times := []*int64{&g.FailedNs, &g.ReturnedNs, &g.NotedNs, &g.LeftNs}
	times = slices.DeleteFunc(times, func(t *int64) bool { return *t == 0 })
	if g.Out != nil {
		times = append(times, &g.Out.AtNs)
	}
	if g.Cordon != nil {
		times = append(times, &g.Cordon.SinceNs)
	}
	return times
}

// checkStopRecord checks the record of a stop operation.
func (s *State) checkStopRecord(op *musterv1.StopRecord) error {
	ok := op.Operation != 0 &&
		s.areDrawn(op.Operation) &&
		s.isDeadline(op.DeadlineNs) &&
		s.arePast(op.DoneNs) &&
		isSpanUpTo(op.ProcTimeoutNs, maxTimeout) &&
		fits(op, maxText)
	if !ok {
		return errBounds
	}
	return nil
}

// fitsStopTarget checks the record of a target of a stop operation.
func (s *State) fitsStopTarget(t *musterv1.StopTarget) bool {
	return s.areDrawn(t.Order, t.Unreported) &&
		s.arePast(t.DueNs) &&
		isSpanUpTo(t.ProcTimeoutNs, maxTimeout) &&
		fits(t, maxText+2*MaxName)
}

// checkJobRecord checks the record of a living or ended job. checkJobs compares it with the worlds.
func (s *State) checkJobRecord(rec *musterv1.JobRecord) error {
	if refusal := ValidateJob(rec.Spec); refusal != nil {
		return fmt.Errorf("%s: %s", refusal.Field, refusal.Message)
	}
	ok := s.follows(runsJobs) &&
		fitsJobTexts(rec) &&
		rec.Generation != 0 &&
		rec.Generation <= s.core.Generation &&
		s.fitsJobCondition(rec) &&
		s.fitsStoredCause(rec.FirstCause) &&
		fitsAwaited(rec) &&
		s.fitsJobRoles(rec) &&
		s.fitsJobRestarts(rec) &&
		fitsTaskHosts(rec.TaskHosts) &&
		fitsTerms(rec) &&
		fitsSubmittedLimits(rec) &&
		fitsDeferral(rec.Deferral, rec.Ended == 0) && !rec.Deferral.GetByArray() &&
		s.arePast(rec.TaskStartedNs) &&
		fitsTotals(rec.Totals)
	if !ok {
		return errBounds
	}
	return nil
}

// fitsJobTexts checks a job's names and texts, and the size of its spec.
func fitsJobTexts(rec *musterv1.JobRecord) bool {
	return proto.Size(rec.Spec) <= MaxRequest &&
		fits(rec.Condition, maxText) &&
		fits(rec.End, maxText) &&
		fitsOutbox(rec.Outbox) &&
		(rec.UnixUser == "" || IsUnixUser(rec.UnixUser)) &&
		len(rec.Team) <= MaxName &&
		len(rec.Owner) <= MaxName &&
		len(rec.FailedWorld) <= MaxName &&
		len(rec.LogFileNote) <= maxText &&
		len(rec.ProtoReflect().GetUnknown()) <= MaxName
}

// fitsJobCondition checks the condition of a job, which is final if and only if the job has ended.
// The condition with which the job will end must be final, too.
func (s *State) fitsJobCondition(rec *musterv1.JobRecord) bool {
	return rec.Condition != nil &&
		s.arePast(rec.Condition.SinceNs) &&
		s.areDrawn(rec.Ended) &&
		isFinal(rec.Condition.Status) == (rec.Ended != 0) &&
		(rec.End == nil || isFinal(rec.End.Status))
}

// fitsAwaited checks the dependencies that a job waits for. They follow the order of JobSpec.after,
// and no two of them mean the same whole job or world.
func fitsAwaited(rec *musterv1.JobRecord) bool {
	for i, a := range rec.Awaited {
		ascends := i == 0 || rec.Awaited[i-1].Index < a.Index
		isSame := func(earlier *musterv1.JobRecord_Awaited) bool { return isSameWhole(a, earlier) }
		ok := fits(a, 0) &&
			int(a.Index) < len(rec.Spec.After) &&
			ascends &&
			!slices.ContainsFunc(rec.Awaited[:i], isSame)
		if !ok {
			return false
		}
	}
	return true
}

// fitsJobRoles checks the spec and the progress of each role. fitsJobRestarts checks its past.
func (s *State) fitsJobRoles(rec *musterv1.JobRecord) bool {
	if len(rec.Roles) != len(rec.Spec.Roles) {
		return false
	}
	for i, spec := range rec.Spec.Roles {
		progress := rec.Roles[i]
		asWorld := &musterv1.WorldRecord{Team: rec.Team, Spec: spec.World} // hasValidUpload reads no other field
		ok := fits(progress, MaxName+proto.Size(progress.Past)) &&
			fitsLabels(spec.Labels) &&
			ValidateShape(spec.World.Shape) == nil &&
			s.hasValidUpload(asWorld)
		if !ok {
			return false
		}
	}
	return true
}

// fitsJobRestarts checks the parts of a job's record that concern its restarts.
func (s *State) fitsJobRestarts(rec *musterv1.JobRecord) bool {
	for _, f := range rec.Failures {
		ok := f.Cause != nil &&
			fits(f, 2*MaxName+2*maxText) &&
			s.arePast(f.Cause.AtNs) &&
			s.areDrawn(f.Cause.Number)
		if !ok {
			return false
		}
	}
	for _, r := range rec.Roles {
		if !s.fitsPastOfRole(r.Past, len(rec.Roles)) {
			return false
		}
	}
	return rec.Rules <= s.core.MachineVersion &&
		len(rec.Failures) <= maxEarlierCauses &&
		fitsJobEpisode(rec) &&
		s.fitsGPUTrouble(rec.GpuStrikes, nil)
}

// fitsPastOfRole checks the past of a role, which may be nil. Each of the job's roles has an equal
// share of maxCountedOfJob.
func (s *State) fitsPastOfRole(past *musterv1.JobRecord_Past, roles int) bool {
	for _, r := range past.GetCounted() {
		if !s.arePast(r.AtNs) {
			return false
		}
	}
	return proto.Size(past) <= 128+20*maxCountedOfJob/roles &&
		s.areDrawn(past.GetWarned()) &&
		isSpanUpTo(past.GetRanNs(), maxClock) &&
		isSpanUpTo(past.GetPauseNs(), maxTimeout) &&
		isSpanUpTo(past.GetTimeLimitNs(), year)
}

// fitsJobEpisode checks the episode of a job, if it has one. An episode needs a first cause.
func fitsJobEpisode(rec *musterv1.JobRecord) bool {
	e := rec.Episode
	if e == nil {
		return true
	}
	return fits(e, 0) &&
		int(e.Role) < len(rec.Roles) &&
		isSpanUpTo(e.PauseNs, 2*maxTimeout) &&
		rec.FirstCause != nil
}
