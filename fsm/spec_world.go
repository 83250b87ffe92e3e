package fsm

import (
	"cmp"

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
