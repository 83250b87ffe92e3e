package fsm

import (
	"cmp"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const (
	maxGiveUpOn  = 256 // exit codes
	maxPhases    = 16
	maxSignal    = 64
	maxPhaseName = 64 // bytes
)

// checkSpec refuses a spec that no world can have.
func (s *State) checkSpec(spec *musterv1.WorldSpec) *musterv1.Outcome {
	if name := spec.GetWorld(); !fitsWorldName(name) {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.world", "%d bytes: must be 1 to %d", len(name), MaxName)
	}
	if err := ValidateShape(spec.GetShape()); err != nil {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.shape", "%v", err)
	}
	if err := ValidateTimeouts(resolve(spec.GetTimeouts(), s.core.Settings.GetTimeouts()), s.core.Settings.GetGraceNs()); err != nil {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.timeouts", "%v", err)
	}
	if len(spec.GetOn()) > id.MaxLabels || !fitLabels(spec.GetOn()) || len(spec.GetSame()) > MaxName {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.on", "too many labels, or too long: at most %d of %d bytes", id.MaxLabels, id.MaxLabelBytes)
	}
	if err := ValidateFeatures(spec.GetNeeds()); err != nil {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.needs", "%v", err)
	}
	if err := ValidateReceiver(spec.GetNotify()); err != nil {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.notify", "%v", err)
	}
	if out := cmp.Or(checkRestartPolicy(spec), checkResources(spec), checkMpirun(spec), checkElastic(spec)); out != nil {
		return out
	}
	if out := cmp.Or(checkStandby(spec.GetExec(), spec.GetRestart()), checkMPI(spec.GetExec(), spec.GetRestart())); out != nil {
		return out
	}
	if spec.GetRequeueAtLimit() > 0 && spec.TimeLimitNs == 0 {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.requeue_at_limit", "there is no time limit to requeue at: add --time")
	}
	if spec.GetExec() != nil {
		return checkProcsPerHost(spec)
	}
	return nil
}

// checkRestartPolicy refuses restarts that cannot happen.
func checkRestartPolicy(spec *musterv1.WorldSpec) *musterv1.Outcome {
	policy, hang := spec.GetRestart(), spec.GetHang()
	isTimeout := func(ns int64) bool { return ns >= 0 && ns <= maxTimeout }
	switch {
	case (policy != nil || hang != nil || spec.ReplaceAfterNs != nil || spec.GetFinishWithinNs() != 0) && (spec.GetExec() == nil || spec.GetOnFailure() == musterv1.FailurePolicy_FAILURE_POLICY_KEEP):
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.restart", "only a world with a program can be restarted, and none that keeps its other ranks when one fails")
	case policy != nil && (policy.Ranks == 0 || policy.Ranks > musterv1.RestartPolicy_RANKS_FAILED || !isTimeout(policy.PauseNs) ||
		!isTimeout(policy.MaxPauseNs) || policy.PauseNs > policy.MaxPauseNs || len(policy.GiveUpOn) > maxGiveUpOn):
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.restart", "ranks %v, pauses of %v to %v, %d exit codes: the first pause must not exceed the greatest, and that not %v",
			policy.Ranks, nanoseconds(policy.PauseNs), nanoseconds(policy.MaxPauseNs), len(policy.GiveUpOn), nanoseconds(maxTimeout))
	case !isTimeout(policy.GetWindowNs()) || policy.GetWindowNs() > 0 && policy.MaxRestarts > maxCounted:
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.restart.window_ns", "%d restarts within %v: at most %d within at most %v",
			policy.MaxRestarts, nanoseconds(policy.WindowNs), maxCounted, nanoseconds(maxTimeout))
	case !isTimeout(spec.GetReplaceAfterNs()):
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.replace_after_ns", "%v: must be 0 to %v", nanoseconds(spec.GetReplaceAfterNs()), nanoseconds(maxTimeout))
	case !isTimeout(spec.GetFinishWithinNs()):
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.finish_within_ns", "%v: must be 0 to %v", nanoseconds(spec.GetFinishWithinNs()), nanoseconds(maxTimeout))
	case hang != nil && (hang.AfterNs < -1 || hang.AfterNs > maxTimeout || len(hang.Phases) > maxPhases):
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.hang", "%v, %d phases: at most %v and %d", nanoseconds(hang.AfterNs), len(hang.Phases), nanoseconds(maxTimeout), maxPhases)
	}
	for _, p := range hang.GetPhases() {
		if p.GetPhase() == "" || len(p.Phase) > maxPhaseName || !isTimeout(p.AfterNs) {
			return refuseField(musterv1.Reason_REASON_INVALID, "spec.hang.phases", "phase %.80q may take %v: at most %v, and %d bytes for its name",
				p.GetPhase(), nanoseconds(p.GetAfterNs()), nanoseconds(maxTimeout), maxPhaseName)
		}
	}
	return nil
}

const tooManyResources = "more than 16,384 processors or 64 TiB of memory: no host has that"

// namesGPUs reports whether a spec says how many GPUs it wants, even if none.
func namesGPUs(spec *musterv1.WorldSpec) bool {
	return spec.GetExec().GetDevicesPerProc() > 0 || spec.GetResources() != nil && spec.Resources.Gpus != nil
}

// checkResources refuses room or time that no world can have.
func checkResources(spec *musterv1.WorldSpec) *musterv1.Outcome {
	r, warn, limit := spec.GetResources(), spec.GetWarn(), spec.GetTimeLimitNs()
	switch {
	case spec.GetExec() == nil && (r != nil || warn != nil || limit != 0 || spec.GetPreemptible() || spec.GetDistinctHosts()):
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec",
			"only a world with a program can ask for GPUs, processors, memory, time or distinct hosts, or be preemptible")
	case r != nil && r.Gpus != nil && spec.Exec.DevicesPerProc > 0:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.resources.gpus",
			"it excludes devices_per_proc: use gpus if a rank must see all GPUs of its place, as under torchrun")
	case r.GetGpus() > maxDevices:
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.resources.gpus", "%d: at most %d", r.GetGpus(), maxDevices)
	case r.GetMilliCpus() > MaxMilliCPUs || r.GetMemoryBytes() > MaxMemory:
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.resources", "%s", tooManyResources)
	case r.GetMaxProcesses() > MaxProcesses:
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.resources.max_processes", "%d: at most %d", r.GetMaxProcesses(), MaxProcesses)
	case warn != nil && (warn.Signal == 0 || warn.Signal > maxSignal || warn.BeforeNs <= 0):
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.warn", "signal %d, %v before the limit: give a signal of 1 to %d, and a time above 0",
			warn.Signal, nanoseconds(warn.BeforeNs), maxSignal)
	case warn != nil && limit == 0:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.warn", "there is no time limit to warn of: add --time")
	case limit != 0:
		return checkTimeLimit("spec.time_limit_ns", limit, warn)
	}
	return nil
}

// specDiffers returns the name of the first field that differs; empty if none does.
func specDiffers(have, want *musterv1.WorldSpec) string {
	if proto.Equal(have, want) {
		return ""
	}
	a, b := have.ProtoReflect(), want.ProtoReflect()
	fields := a.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if a.Has(f) != b.Has(f) || !a.Get(f).Equal(b.Get(f)) {
			return string(f.Name())
		}
	}
	return "spec"
}

// wanted returns how many processes a spec asks for. definite is false if the world is open or has
// not been created yet.
func wanted(spec *musterv1.WorldSpec) (n uint32, definite bool) {
	if spec == nil || spec.GetShape().GetOpen() {
		return 0, false
	}
	n = 1
	for _, d := range spec.GetShape().GetDims() {
		n *= d
	}
	return n, true
}

// ValidateShape refuses a dimension of 0, and a product that exceeds the greatest number of procs
// in a world.
func ValidateShape(shape *musterv1.Shape) error {
	n := uint64(1)
	for _, d := range shape.GetDims() {
		if d == 0 {
			return errors.New("a dimension is 0: each must be at least 1")
		}
		if n *= uint64(d); n > id.MaxProcs {
			return fmt.Errorf("more than %d procs: the product of the dimensions must not exceed that", id.MaxProcs)
		}
	}
	return nil
}

// checkElastic refuses a range of sizes that no world can have.
func checkElastic(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const invalid, contradicts = musterv1.Reason_REASON_INVALID, musterv1.Reason_REASON_CONTRADICTS
	e, each := spec.GetElastic(), spec.GetProcsPerHost()
	switch {
	case e == nil:
		return nil
	case e.MinProcs == 0 || e.MinProcs >= e.MaxProcs || e.MaxProcs > id.MaxProcs:
		return refuseField(invalid, "spec.elastic",
			"%d to %d procs: the minimum must be at least 1, and the maximum above it and at most %d", e.MinProcs, e.MaxProcs, id.MaxProcs)
	case e.GrowAfterNs < 0 || e.GrowAfterNs > maxTimeout:
		return refuseField(invalid, "spec.elastic.grow_after_ns", "%v: must be 0 to %v", nanoseconds(e.GrowAfterNs), nanoseconds(maxTimeout))
	case spec.Exec == nil || spec.Restart.GetRanks() != musterv1.RestartPolicy_RANKS_ALL:
		return refuseField(contradicts, "spec.elastic", "all ranks start again when the size changes: give a program and --restart all")
	case each == 0 || e.MinProcs%each != 0 || e.MaxProcs%each != 0:
		return refuseField(contradicts, "spec.procs_per_host", "the size changes by whole places: give a number that divides %d and %d",
			e.MinProcs, e.MaxProcs)
	case e.MaxProcs/each > maxPlaces:
		return refuseField(invalid, "spec.elastic", "%d places: at most %d, so put more procs on a host", e.MaxProcs/each, maxPlaces)
	case len(spec.Shape.GetDims()) != 1 || !isInRange(spec, uint64(Size(spec))):
		return refuseField(contradicts, "spec.shape", "an elastic world needs one dimension within its range, such as %d", e.MinProcs)
	}
	return nil
}

// checkProcsPerHost refuses a spec whose places are too large for any host, or too many.
func checkProcsPerHost(spec *musterv1.WorldSpec) *musterv1.Outcome {
	if n, definite := wanted(spec); definite && min(n, spec.GetProcsPerHost()) > maxPerHost {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.procs_per_host",
			"a host of world %s would run %d procs: at most %d", spec.GetWorld(), min(n, spec.GetProcsPerHost()), maxPerHost)
	}
	if n := equalPlaces(spec); spec.GetExec() != nil && n > maxPlaces {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.procs_per_host",
			"world %s would have %d places with %d procs each: at most %d, so put more procs on a host", spec.GetWorld(), n, spec.GetProcsPerHost(), maxPlaces)
	}
	if n := spec.GetExec().GetDevicesPerProc(); n > maxDevices {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.exec.devices_per_proc", "%d: at most %d", n, maxDevices)
	}
	return nil
}

// checkStandby refuses the settings with which no parked process could become a rank.
func checkStandby(exec *musterv1.Exec, policy *musterv1.RestartPolicy) *musterv1.Outcome {
	why := ""
	switch {
	case !exec.GetStandby():
		return nil
	case policy == nil:
		why = "the ranks never start again: add --restart all or --restart rank"
	case exec.GetMpi() || exec.GetMpirun():
		why = "an MPI process belongs to one attempt from its start: omit --standby with --mpi and --mpirun"
	default:
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.standby", "%s", why)
}

// checkMPI refuses the settings that exclude PMI.
func checkMPI(exec *musterv1.Exec, policy *musterv1.RestartPolicy) *musterv1.Outcome {
	switch {
	case exec.GetMpi() && policy.GetRanks() == musterv1.RestartPolicy_RANKS_FAILED:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.mpi", "a rank of an MPI program cannot start again alone: use --restart all")
	case exec.GetMpi() && exec.GetMpirun():
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.mpi", "it excludes mpirun: use --mpi for MPICH, and --mpirun for Open MPI")
	}
	return nil
}

// checkMpirun refuses the settings that need a program in each rank.
func checkMpirun(spec *musterv1.WorldSpec) *musterv1.Outcome {
	why := ""
	switch exec := spec.GetExec(); {
	case !exec.GetMpirun():
		return nil
	case spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED:
		why = "mpirun cannot replace single processes: use --restart all"
	case spec.GetOnFailure() == musterv1.FailurePolicy_FAILURE_POLICY_KEEP:
		why = "the held ranks would outlive a failed mpirun: omit --on-failure keep"
	case exec.ReadyJoin:
		why = "the held ranks never join: omit --ready join"
	case exec.DevicesPerProc > 0:
		why = "the processes of a place share its GPUs: use --gpus in place of --devices"
	default:
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.mpirun", "%s", why)
}
