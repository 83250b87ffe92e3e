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

// Each part of a record has a limit, so every record can be written, and sums of clocks, timeouts
// and numbers never overflow. Apply refuses or truncates a part before it stores it. Check applies
// the same limits to every state, and so to every state file.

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

// seed returns the number for a wall clock, or 0 if the clock is out of range.
func seed(unixMicros uint64) uint64 {
	if unixMicros > maxSeed {
		return 0
	}
	return unixMicros
}

// mostRestored returns the greatest number of a file that can be restored at a wall clock. It does
// not depend on earlier files, so no sequence of files exhausts the numbers. It grows faster than
// the state's number, so a state that is saved later can be restored on another cluster.
func (s *State) mostRestored(unixMicros uint64) uint64 {
	return max(s.core.Number, seed(unixMicros)+maxSeed)
}

// checkRequest refuses a request that is too large to be stored. The refusal needs no record: a
// retry gets the same one.
func checkRequest(id []byte, size int) *musterv1.Outcome {
	if len(id) > MaxName || size > MaxRequest {
		return refuseField(musterv1.Reason_REASON_INVALID, "request", "%d bytes, and %d of its id: at most %d and %d", size, len(id), MaxRequest, MaxName)
	}
	return nil
}

// checkJoiner refuses a join with a part that is too large to be stored.
func checkJoiner(j *musterv1.JoinRequest) *musterv1.Outcome {
	if j.Role != musterv1.Role_ROLE_HOST && !fitsWorldName(j.World) || max(len(j.Key), len(j.Machine), len(j.Address), len(j.Nonce)) > MaxName || !fitLabels(j.Labels) {
		return refuse(musterv1.Reason_REASON_INVALID,
			"the join names no world, or its world, key, machine, address, nonce or labels are too long: at most %d bytes each, and %d for all labels",
			MaxName, id.MaxLabelBytes)
	}
	return nil
}

// fitsWorldName checks only the length: builds differ in what they take for a letter, and nodes
// must agree.
func fitsWorldName(name string) bool { return name != "" && len(name) <= MaxName }

// fits reports whether a part of a record has at most the given bytes of text, and a few numbers.
// Unknown fields count too, since the fields of newer binaries are stored.
func fits(part proto.Message, texts int) bool { return proto.Size(part) <= texts+256 }

func fitLabels(labels []*musterv1.Label) bool {
	size := 0
	for _, l := range labels {
		size += proto.Size(l)
	}
	return len(labels) <= id.MaxLabels && size <= id.MaxLabelBytes+8*id.MaxLabels // each label takes a few bytes besides its key and value
}

// areDrawn reports whether the state can have drawn all these numbers; 0 is allowed.
func (s *State) areDrawn(numbers ...uint64) bool { return slices.Max(numbers) <= s.core.Number }

// arePast reports whether all these times can lie in the past.
func (s *State) arePast(times ...int64) bool {
	return slices.Min(times) >= -maxClock && slices.Max(times) <= s.core.ClockNs
}

// isDeadline reports whether a time can be the clock at some moment plus at most two timeouts.
func (s *State) isDeadline(ns int64) bool {
	return ns >= -maxClock && ns <= s.core.ClockNs+2*maxTimeout
}

var errBounds = errors.New("a number, time or text is out of its bounds")

// checkCore checks the counters and clocks against which everything else is checked.
func (s *State) checkCore() error {
	c := s.core
	if c.Number > maxNumber || c.ClockNs < 0 || c.ClockNs > maxClock || !s.isDeadline(c.GraceUntilNs) || !s.arePast(c.Brake.GetSinceNs()) ||
		!s.areDrawn(c.Epoch, c.Generation, c.LastWorldDropped, c.LastRequestDropped, c.SystemStop, c.LastDetachedRemoval, c.LastHostRemoval, c.RestoreEpoch, c.EventsDropped) ||
		!s.areDrawn(c.AuditDropped, c.Security.GetNumber()) ||
		!fits(c, 7*MaxName+maxReceiver+3*maxList) {
		return fmt.Errorf("the core record: %w", errBounds)
	}
	return nil
}

// checkTimeouts checks the timeouts of a world or member. The grace may have changed since they
// were set, so it does not matter here.
func checkTimeouts(t *musterv1.Timeouts) error {
	if t == nil || !fits(t, 0) {
		return errBounds
	}
	return ValidateTimeouts(t, 0)
}

// checkWorldRecord checks the record of a living or ended world.
func (s *State) checkWorldRecord(w *musterv1.WorldRecord) error {
	ok := fitsWorldName(w.World) && w.Generation != 0 && proto.Size(w.Spec) <= MaxRequest && fitLabels(w.Labels) && fits(w.Condition, maxText) && fits(w.End, maxText) &&
		max(len(w.MasterAddress), len(w.Team), len(w.StoppedBy)) <= MaxName && len(w.EarlierCauses) <= maxEarlierCauses && len(w.ProtoReflect().GetUnknown()) <= MaxName &&
		s.areDrawn(w.Generation, w.Created, w.LabelRevision, w.LastRemoval, w.Stop, w.Ended, w.MasterHost, w.AttemptNumber) &&
		s.arePast(w.AttemptSinceNs, w.Condition.SinceNs, w.LostSinceNs, w.StepNs, w.CompletedSinceNs) && s.isDeadline(w.PausedUntilNs) &&
		min(w.PauseNs, w.StepTimeNs) >= 0 && max(w.PauseNs, w.StepTimeNs) <= maxTimeout &&
		min(w.LostNs, w.StartUsedNs) >= 0 && w.LostNs <= maxClock && w.StartUsedNs <= maxTimeout
	ok = ok && len(w.UlimitsNote) <= maxText && len(w.LogFileNote) <= maxText
	ok = ok && s.fitsMove(w.Move)
	ok = ok && len(w.Counted) <= maxCounted && s.fitsScheduling(w) && s.fitsUser(w) && s.hasArchiveOf(w) && fits(w.Replica, 2*MaxName)
	ok = ok && s.fitsElastic(w) && fitsTotals(w.Totals) && s.fitsGPUTrouble(w.GpuStrikes, w.GpuCause)
	ok = ok && s.isDeadline(w.LeaveByNs) && s.isDeadline(w.GiveUpNs) && s.arePast(w.IdleSinceNs) && w.IdledNs >= 0 && w.IdledNs <= maxTimeout
	for _, r := range w.Counted {
		ok = ok && fits(r, 0) && s.arePast(r.AtNs)
	}
	if w.Stalled != nil {
		ok = ok && fits(w.Stalled, MaxName+maxPhaseName+maxLines) && s.arePast(w.Stalled.SinceNs) && s.isDeadline(w.Stalled.FirstNs)
	}
	for _, c := range append(slices.Clone(w.EarlierCauses), w.FirstCause) {
		ok = ok && fits(c, MaxName+2*maxText+maxLines) && s.arePast(c.GetAtNs()) && s.areDrawn(c.GetNumber())
	}
	if !ok {
		return errBounds
	}
	if err := ValidateShape(w.Spec.GetShape()); err != nil {
		return err
	}
	return checkTimeouts(w.Timeouts)
}

// fitsScheduling checks the parts of a world's record that concern the scheduler.
func (s *State) fitsScheduling(w *musterv1.WorldRecord) bool {
	claim, p := w.Claim, w.Preemption
	return len(w.Owner) <= MaxName && hasValidLayout(w) && len(w.FormerHosts) <= maxFormerHosts && checkResources(w.Spec) == nil &&
		len(w.Lenders) <= MaxLenders &&
		s.arePast(w.PlacedNs, w.ChargedNs, w.RunningSinceNs, w.SavedNs, p.GetSinceNs()) && w.RanNs >= 0 && w.RanNs <= maxClock &&
		s.areDrawn(w.Warned) && w.Turn <= s.core.Generation && s.isDeadline(p.GetDeadlineNs()) && fits(p, 0) &&
		len(claim.GetHosts()) == len(claim.GetFirstRanks()) && len(claim.GetHosts()) <= MaxClaimed && fits(claim, 7*MaxClaimed)
}

// checkMemberRecord checks the record of a member, except for its timeouts.
func (s *State) checkMemberRecord(rec *record, lastReport int64) error {
	x := rec.extras()
	if max(len(rec.world()), len(rec.key()), len(rec.machine()), len(rec.address()), len(rec.nonce()), len(x.team)) > MaxName || len(x.cause) > maxText ||
		!fitLabels(x.labels) || len(x.failedActors) > maxFailedActors || !fits(x.exit, 2*maxText) || !s.fitsProgress(x.progress) ||
		slices.ContainsFunc(x.failedActors, func(f *musterv1.FailedActor) bool { return !fits(f, MaxName+maxText) }) ||
		!s.areDrawn(rec.incarnation, rec.highestOrder(), rec.order, x.claimNumber) || !s.arePast(lastReport) {
		return errBounds
	}
	return nil
}

// checkHostRecord checks the record of a host, except for its member record.
func (s *State) checkHostRecord(rec *musterv1.HostRecord) error {
	ok := fits(rec.Scheduling, maxText+MaxName) && s.arePast(rec.Scheduling.GetSinceNs()) && len(rec.Failures) <= maxFailures && proto.Size(rec.Spec) <= MaxRequest/2 &&
		max(len(rec.ProtoReflect().GetUnknown()), len(rec.Owner), len(rec.Team)) <= MaxName
	ok = ok && ValidateFeatures(rec.Spec.GetFeatures()) == nil && len(rec.Unwell) <= maxText && s.fitsGPUs(rec.Gpus)
	ok = ok && rec.Spec.GetMilliCpus() <= MaxMilliCPUs && rec.Spec.GetMemoryBytes() <= MaxMemory
	ok = ok && rec.Scheduling.GetGraceNs() >= 0 && rec.Scheduling.GetGraceNs() <= maxClock && fitsDrainPlan(rec.Scheduling)
	ok = ok && len(fittingSurvivors(rec.Survivors)) == len(rec.Survivors)
	for _, f := range rec.Failures {
		ok = ok && fits(f, maxText+MaxName) && s.arePast(f.AtNs)
	}
	if !ok {
		return errBounds
	}
	return nil
}

// checkStopRecord checks the record of a stop operation.
func (s *State) checkStopRecord(op *musterv1.StopRecord) error {
	if op.Operation == 0 || !s.areDrawn(op.Operation) || !s.isDeadline(op.DeadlineNs) || !s.arePast(op.DoneNs) || !fits(op, maxText) ||
		op.ProcTimeoutNs < 0 || op.ProcTimeoutNs > maxTimeout {
		return errBounds
	}
	return nil
}

// nonZero returns a time for a field in which 0 means none. It turns 0 into -1, since such times
// must not be in the future.
func nonZero(ns int64) int64 { return cmp.Or(ns, -1) }

// checkJobRecord checks the record of a living or ended job by itself.
func (s *State) checkJobRecord(rec *musterv1.JobRecord) error {
	if refusal := ValidateJob(rec.Spec); refusal != nil {
		return fmt.Errorf("%s: %s", refusal.Field, refusal.Message)
	}
	cause := rec.FirstCause
	ok := s.follows(runsJobs) && rec.Condition != nil && len(rec.Roles) == len(rec.Spec.Roles) && proto.Size(rec.Spec) <= MaxRequest &&
		rec.Generation != 0 && rec.Generation <= s.core.Generation && s.areDrawn(rec.Ended, cause.GetNumber()) &&
		s.arePast(rec.Condition.SinceNs, cause.GetAtNs()) && isFinal(rec.Condition.Status) == (rec.Ended != 0) &&
		(rec.End == nil || isFinal(rec.End.Status)) && fits(rec.Condition, maxText) && fits(rec.End, maxText) &&
		fits(cause, MaxName+2*maxText+maxLines) && (rec.UnixUser == "" || IsUnixUser(rec.UnixUser)) &&
		len(rec.LogFileNote) <= maxText &&
		max(len(rec.Team), len(rec.Owner), len(rec.FailedWorld), len(rec.ProtoReflect().GetUnknown())) <= MaxName
	for i, a := range rec.Awaited {
		ok = ok && fits(a, 0) && int(a.Index) < len(rec.Spec.After) && (i == 0 || rec.Awaited[i-1].Index < a.Index) &&
			!slices.ContainsFunc(rec.Awaited[:i], func(other *musterv1.JobRecord_Awaited) bool { return isSameWhole(a, other) })
	}
	for i, role := range rec.Spec.Roles {
		ok = ok && fits(rec.Roles[i], MaxName+proto.Size(rec.Roles[i].Past)) &&
			fitLabels(role.Labels) && ValidateShape(role.World.Shape) == nil &&
			s.hasArchiveOf(&musterv1.WorldRecord{Team: rec.Team, Spec: role.World})
	}
	if !ok || !s.fitsRestarts(rec) || !fitsTaskHosts(rec.TaskHosts) || !fitsTotals(rec.Totals) {
		return errBounds
	}
	return nil
}

// fitsRestarts checks the parts of a job's record that concern its restarts.
func (s *State) fitsRestarts(rec *musterv1.JobRecord) bool {
	isSpan := func(ns, most int64) bool { return ns >= 0 && ns <= most }
	ok := rec.Rules <= s.core.MachineVersion && len(rec.Failures) <= maxEarlierCauses && s.fitsGPUTrouble(rec.GpuStrikes, nil)
	if e := rec.Episode; e != nil {
		ok = ok && fits(e, 0) && int(e.Role) < len(rec.Roles) && isSpan(e.PauseNs, 2*maxTimeout) && rec.FirstCause != nil
	}
	for _, f := range rec.Failures {
		ok = ok && f.Cause != nil && fits(f, 2*MaxName+2*maxText) && s.arePast(f.Cause.AtNs) && s.areDrawn(f.Cause.Number)
	}
	for _, r := range rec.Roles {
		p := r.Past
		ok = ok && proto.Size(p) <= 128+20*maxCountedOfJob/len(rec.Roles) && s.areDrawn(p.GetWarned()) &&
			isSpan(p.GetRanNs(), maxClock) && isSpan(p.GetPauseNs(), maxTimeout) && isSpan(p.GetTimeLimitNs(), year)
		for _, c := range p.GetCounted() {
			ok = ok && s.arePast(c.AtNs)
		}
	}
	return ok
}

// gpuTimes returns the times in the state of a GPU that are set.
func gpuTimes(g *musterv1.GPUState) []*int64 {
	times := slices.DeleteFunc([]*int64{&g.FailedNs, &g.ReturnedNs, &g.NotedNs, &g.LeftNs}, func(t *int64) bool { return *t == 0 })
	if g.Out != nil {
		times = append(times, &g.Out.AtNs)
	}
	if g.Cordon != nil {
		times = append(times, &g.Cordon.SinceNs)
	}
	return times
}

// fitsGPUs checks the GPUs in the record of a host.
func (s *State) fitsGPUs(gpus []*musterv1.GPUState) bool {
	ok := len(gpus) <= maxGPUs
	for i, g := range gpus {
		ok = ok && g.Gpu != nil && gpuIn(gpus[:i], g.Gpu.Device) == nil && !isOversized(g.Gpu) && len(g.NotedXids) <= maxNotedXids &&
			len(g.Out.GetDevice()) <= maxGPUText && fits(g, 7*maxGPUText+maxGPUReason+MaxName) &&
			!slices.ContainsFunc(gpuTimes(g), func(t *int64) bool { return !s.arePast(*t) })
	}
	return ok
}

// fitsGPUTrouble checks the strikes of a world or job, and WorldRecord.gpu_cause, which may be nil.
func (s *State) fitsGPUTrouble(strikes []*musterv1.GPUFault, c *musterv1.Cause) bool {
	return len(strikes) <= maxStrikes && fits(c, 3*MaxName) && s.arePast(c.GetAtNs()) && s.areDrawn(c.GetNumber()) &&
		!slices.ContainsFunc(strikes, func(f *musterv1.GPUFault) bool { return !fits(f, 2*maxGPUText) || !s.arePast(f.AtNs) })
}
