package fsm

import (
	"cmp"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file defines which specs of worlds are valid. The answer depends only on the spec and on the
// cluster's settings. A valid world that fits no host of the pool waits. rules_world_create.go
// checks the rest: that the name is free, and that the team and the state's tables have room.
//
// checkSpec tests a spec in this order, and the first refusal is the answer:
//
//	checkSpec            name, shape, timeouts, labels and features of hosts, receiver of events
//	checkRestartPolicy   restarts, hangs, and the waits for silent hosts and for late ranks
//	checkResources       GPUs, processors, memory, processes, the time limit and its warning
//	checkMpirun          settings that exclude --mpirun
//	checkSteps           settings that exclude steps
//	checkRequeue         the policy that --requeue needs
//	checkElastic         the range of sizes
//	checkHostChoice      whole hosts, and the hosts that it names or avoids
//	checkStandby         settings that exclude --standby
//	checkMPI             settings that exclude --mpi
//	checkSpec            requeues without a time limit
//	checkProcsPerHost    the size and the number of places, if the world has a program
//
// A refusal names its field. As a rule, its reason is INVALID for a value outside its range, and
// CONTRADICTS for fields that exclude each other. No check writes anything. So cmp.Or may run
// several of them, and returns the first refusal.
//
// The end of the file has the functions that read a spec for other rules.
//
// Scripts in testdata: world_out_of_shape.txt, elastic_start.txt, restart_standby.txt,
// restart_window.txt, hosts_mpi.txt and time_limit.txt.

// checkSpec refuses a spec that no world can have.
func (s *State) checkSpec(spec *musterv1.WorldSpec) *musterv1.Outcome {
	return checkSpecUnder(spec, s.core.Settings.GetTimeouts(), s.core.Settings.GetGraceNs())
}

// checkSpecUnder is checkSpec with given values of the settings for timeouts and the grace.
func checkSpecUnder(spec *musterv1.WorldSpec, defaults *musterv1.Timeouts, graceNs int64) *musterv1.Outcome {
	const invalid, contradicts = musterv1.Reason_REASON_INVALID, musterv1.Reason_REASON_CONTRADICTS
	if name := spec.GetWorld(); !fitsWorldName(name) {
		return refuseField(invalid, "spec.world", "%d bytes: must be 1 to %d", len(name), MaxName)
	}
	if err := ValidateShape(spec.GetShape()); err != nil {
		return refuseField(invalid, "spec.shape", "%v", err)
	}
	if err := ValidateTimeouts(resolveTimeouts(spec.GetTimeouts(), defaults), graceNs); err != nil {
		return refuseField(invalid, "spec.timeouts", "%v", err)
	}
	if len(spec.GetOn()) > id.MaxLabels || !fitsLabels(spec.GetOn()) || len(spec.GetSame()) > MaxName {
		return refuseField(invalid, "spec.on",
			"too many labels, or too long: at most %d of %d bytes", id.MaxLabels, id.MaxLabelBytes)
	}
	if err := ValidateFeatures(spec.GetNeeds()); err != nil {
		return refuseField(invalid, "spec.needs", "%v", err)
	}
	if err := ValidateReceiver(spec.GetNotify()); err != nil {
		return refuseField(invalid, "spec.notify", "%v", err)
	}
	if err := ValidateMail(spec.GetMail()); err != nil {
		return refuseField(invalid, "spec.mail", "%v", err)
	}
	if out := cmp.Or(checkRestartPolicy(spec), checkResources(spec), checkMpirun(spec), checkElastic(spec)); out != nil {
		return out
	}
	if out := cmp.Or(checkSteps(spec), checkRequeue(spec), checkHostChoice(spec)); out != nil {
		return out
	}
	exec, policy := spec.GetExec(), spec.GetRestart()
	if out := cmp.Or(checkStandby(exec, policy), checkMPI(exec, policy)); out != nil {
		return out
	}
	if spec.GetRequeueAtLimit() > 0 && spec.TimeLimitNs == 0 {
		return refuseField(contradicts, "spec.requeue_at_limit", "there is no time limit to requeue at: add --time")
	}
	if exec != nil {
		return checkProcsPerHost(spec)
	}
	return nil
}

// ValidateShape refuses a dimension of 0, and a product that exceeds the greatest number of procs
// in a world.
func ValidateShape(shape *musterv1.Shape) error {
	procs := uint64(1)
	for _, dim := range shape.GetDims() {
		if dim == 0 {
			return errors.New("a dimension is 0: each must be at least 1")
		}
		procs *= uint64(dim)
		if procs > id.MaxProcs {
			return fmt.Errorf("more than %d procs: the product of the dimensions must not exceed that", id.MaxProcs)
		}
	}
	return nil
}

// checkRestartPolicy refuses settings for the recovery from failures that cannot take effect, or
// that are outside their ranges.
func checkRestartPolicy(spec *musterv1.WorldSpec) *musterv1.Outcome {
	policy, hang := spec.GetRestart(), spec.GetHang()
	hasPolicy := policy != nil || hang != nil
	hasTimeout := spec.ReplaceAfterNs != nil || spec.GetFinishWithinNs() != 0
	setsRecovery := hasPolicy || hasTimeout
	canRestart := spec.GetExec() != nil && spec.GetOnFailure() != musterv1.FailurePolicy_FAILURE_POLICY_KEEP
	if setsRecovery && !canRestart {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.restart",
			"only a world with a program can be restarted, and none that keeps its other ranks when one fails")
	}
	if out := checkRestartRanges(policy); out != nil {
		return out
	}
	if !isSpecTimeout(spec.GetReplaceAfterNs()) {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.replace_after_ns",
			"%v: must be 0 to %v", nanoseconds(spec.GetReplaceAfterNs()), nanoseconds(maxTimeout))
	}
	if !isSpecTimeout(spec.GetFinishWithinNs()) {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.finish_within_ns",
			"%v: must be 0 to %v", nanoseconds(spec.GetFinishWithinNs()), nanoseconds(maxTimeout))
	}
	return checkHangRanges(hang)
}

// isSpecTimeout reports whether a duration is in the range that a spec allows for its timeouts.
func isSpecTimeout(ns int64) bool { return ns >= 0 && ns <= maxTimeout }

// maxGiveUpOn bounds the exit codes in RestartPolicy.give_up_on.
const maxGiveUpOn = 256

// checkRestartRanges refuses a restart policy with a value outside its range. policy may be nil.
func checkRestartRanges(policy *musterv1.RestartPolicy) *musterv1.Outcome {
	if policy == nil {
		return nil
	}
	namesRanks := policy.Ranks != musterv1.RestartPolicy_RANKS_UNSPECIFIED &&
		policy.Ranks <= musterv1.RestartPolicy_RANKS_FAILED
	pausesFit := isSpecTimeout(policy.PauseNs) && isSpecTimeout(policy.MaxPauseNs) && policy.PauseNs <= policy.MaxPauseNs
	if !namesRanks || !pausesFit || len(policy.GiveUpOn) > maxGiveUpOn {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.restart",
			"ranks %v, pauses of %v to %v, %d exit codes: the first pause must not exceed the greatest, and that not %v",
			policy.Ranks, nanoseconds(policy.PauseNs), nanoseconds(policy.MaxPauseNs),
			len(policy.GiveUpOn), nanoseconds(maxTimeout))
	}
	// With a window, the world's record must list each restart that counts.
	tooManyToList := policy.WindowNs > 0 && policy.MaxRestarts > maxCounted
	if !isSpecTimeout(policy.WindowNs) || tooManyToList {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.restart.window_ns",
			"%d restarts within %v: at most %d within at most %v",
			policy.MaxRestarts, nanoseconds(policy.WindowNs), maxCounted, nanoseconds(maxTimeout))
	}
	return nil
}

const (
	// maxPhases bounds the phases in a hang policy.
	maxPhases = 16
	// maxPhaseName bounds the name of a phase, in bytes.
	maxPhaseName = 64
)

// checkHangRanges refuses a hang policy with a value outside its range. hang may be nil.
func checkHangRanges(hang *musterv1.HangPolicy) *musterv1.Outcome {
	if hang == nil {
		return nil
	}
	// With -1, the timeout follows from the steps of the program.
	if hang.AfterNs < -1 || hang.AfterNs > maxTimeout || len(hang.Phases) > maxPhases {
		return refuseField(musterv1.Reason_REASON_INVALID, "spec.hang", "%v, %d phases: at most %v and %d",
			nanoseconds(hang.AfterNs), len(hang.Phases), nanoseconds(maxTimeout), maxPhases)
	}
	for _, p := range hang.Phases {
		if p.GetPhase() == "" || len(p.Phase) > maxPhaseName || !isSpecTimeout(p.AfterNs) {
			return refuseField(musterv1.Reason_REASON_INVALID, "spec.hang.phases",
				"phase %.80q may take %v: at most %v, and %d bytes for its name",
				p.GetPhase(), nanoseconds(p.GetAfterNs()), nanoseconds(maxTimeout), maxPhaseName)
		}
	}
	return nil
}

const (
	// maxSignal is the greatest number of a signal.
	maxSignal = 64
	// tooManyResources is the refusal of a rank or a host beyond MaxMilliCPUs or MaxMemory.
	tooManyResources = "more than 16,384 processors or 64 TiB of memory: no host has that"
)

// checkResources refuses room or time that no world can have.
func checkResources(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const invalid, contradicts = musterv1.Reason_REASON_INVALID, musterv1.Reason_REASON_CONTRADICTS
	resources, warn, limit := spec.GetResources(), spec.GetWarn(), spec.GetTimeLimitNs()
	setsRoom := resources != nil || spec.GetPreemptible() || spec.GetDistinctHosts()
	setsTime := warn != nil || limit != 0
	needsProgram := setsRoom || setsTime
	switch {
	case needsProgram && spec.GetExec() == nil:
		return refuseField(contradicts, "spec.exec",
			"only a world with a program can ask for GPUs, processors, memory, time or distinct hosts, or be preemptible")
	case resources != nil && resources.Gpus != nil && spec.Exec.DevicesPerProc > 0:
		return refuseField(contradicts, "spec.resources.gpus",
			"it excludes devices_per_proc: use gpus if a rank must see all GPUs of its place, as under torchrun")
	case resources.GetGpus() > maxDevices:
		return refuseField(invalid, "spec.resources.gpus", "%d: at most %d", resources.GetGpus(), maxDevices)
	case resources.GetMilliCpus() > MaxMilliCPUs || resources.GetMemoryBytes() > MaxMemory:
		return refuseField(invalid, "spec.resources", "%s", tooManyResources)
	case resources.GetAllMemory() && (resources.MemoryBytes != 0 || spec.WholeHosts || !spec.Exec.Steps):
		return refuseField(contradicts, "spec.resources.all_memory",
			"it is only for batch jobs, and excludes memory_bytes and whole_hosts: remove it")
	case resources.GetAllMemory() && (resources.NodeRates.GetTakesDefaultMemory() || resources.NodeRates.GetMibPerCpu() != 0):
		return refuseField(contradicts, "spec.resources.node_rates", "a rate of memory excludes all_memory: remove one of them")
	case resources.GetMaxProcesses() > MaxProcesses:
		return refuseField(invalid, "spec.resources.max_processes",
			"%d: at most %d", resources.GetMaxProcesses(), MaxProcesses)
	}
	if warn != nil {
		if warn.Signal == 0 || warn.Signal > maxSignal || warn.BeforeNs <= 0 {
			return refuseField(invalid, "spec.warn",
				"signal %d, %v before the limit: give a signal of 1 to %d, and a time above 0",
				warn.Signal, nanoseconds(warn.BeforeNs), maxSignal)
		}
		if limit == 0 {
			return refuseField(contradicts, "spec.warn", "there is no time limit to warn of: add --time")
		}
	}
	if limit != 0 {
		return checkTimeLimit("spec.time_limit_ns", limit, warn)
	}
	return nil
}

// checkMpirun refuses --mpirun together with a setting that needs a program in each rank.
func checkMpirun(spec *musterv1.WorldSpec) *musterv1.Outcome {
	exec := spec.GetExec()
	if !exec.GetMpirun() {
		return nil
	}
	var why string
	switch {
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

// checkSteps refuses Exec.steps unless each rank holds one host, and all start and end together.
func checkSteps(spec *musterv1.WorldSpec) *musterv1.Outcome {
	exec := spec.GetExec()
	if !exec.GetSteps() {
		return nil
	}
	var why string
	switch {
	case spec.ProcsPerHost != 1 || spec.Elastic != nil:
		why = "a batch script has a fixed number of hosts, with one rank on each"
	case spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED:
		why = "a batch script cannot replace single hosts: use --restart all"
	case spec.OnFailure == musterv1.FailurePolicy_FAILURE_POLICY_KEEP:
		why = "the other hosts would outlive a failed batch script: omit --on-failure keep"
	case exec.ReadyJoin || exec.Standby || exec.Mpirun || exec.GetMpi() || exec.Jax:
		why = "a batch script starts its own tasks: omit --ready, --standby, --mpirun, --mpi and --jax"
	case exec.DevicesPerProc > 0:
		why = "the tasks on a host share its GPUs: omit --devices"
	default:
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.steps", "%s", why)
}

// checkElastic refuses a range of sizes that no world can have.
func checkElastic(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const invalid, contradicts = musterv1.Reason_REASON_INVALID, musterv1.Reason_REASON_CONTRADICTS
	e, perHost := spec.GetElastic(), spec.GetProcsPerHost()
	switch {
	case e == nil:
		return nil
	case e.MinProcs == 0 || e.MinProcs >= e.MaxProcs || e.MaxProcs > id.MaxProcs:
		return refuseField(invalid, "spec.elastic",
			"%d to %d procs: the minimum must be at least 1, and the maximum above it and at most %d",
			e.MinProcs, e.MaxProcs, id.MaxProcs)
	case !isSpecTimeout(e.GrowAfterNs):
		return refuseField(invalid, "spec.elastic.grow_after_ns",
			"%v: must be 0 to %v", nanoseconds(e.GrowAfterNs), nanoseconds(maxTimeout))
	case spec.Exec == nil || spec.Restart.GetRanks() != musterv1.RestartPolicy_RANKS_ALL:
		return refuseField(contradicts, "spec.elastic",
			"all ranks start again when the size changes: give a program and --restart all")
	case perHost == 0 || e.MinProcs%perHost != 0 || e.MaxProcs%perHost != 0:
		return refuseField(contradicts, "spec.procs_per_host",
			"the size changes by whole places: give a number that divides %d and %d", e.MinProcs, e.MaxProcs)
	case e.MaxProcs/perHost > maxPlaces:
		return refuseField(invalid, "spec.elastic",
			"%d places: at most %d, so put more procs on a host", e.MaxProcs/perHost, maxPlaces)
	case len(spec.Shape.GetDims()) != 1 || !isElasticSize(spec, uint64(Size(spec))):
		return refuseField(contradicts, "spec.shape",
			"an elastic world needs one dimension within its range, such as %d", e.MinProcs)
	}
	return nil
}

// checkStandby refuses --standby together with a setting under which no parked process could become
// a rank.
func checkStandby(exec *musterv1.Exec, policy *musterv1.RestartPolicy) *musterv1.Outcome {
	if !exec.GetStandby() {
		return nil
	}
	var why string
	switch {
	case policy == nil:
		why = "the ranks never start again: add --restart all or --restart rank"
	case exec.GetMpi() || exec.GetMpirun():
		why = "an MPI process belongs to one attempt from its start: omit --standby with --mpi and --mpirun"
	default:
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.standby", "%s", why)
}

// checkMPI refuses --mpi together with a setting that excludes PMI.
func checkMPI(exec *musterv1.Exec, policy *musterv1.RestartPolicy) *musterv1.Outcome {
	if !exec.GetMpi() {
		return nil
	}
	var why string
	switch {
	case policy.GetRanks() == musterv1.RestartPolicy_RANKS_FAILED:
		why = "a rank of an MPI program cannot start again alone: use --restart all"
	case exec.GetMpirun():
		why = "it excludes mpirun: use --mpi for MPICH, and --mpirun for Open MPI"
	default:
		return nil
	}
	return refuseField(musterv1.Reason_REASON_CONTRADICTS, "spec.exec.mpi", "%s", why)
}

// checkProcsPerHost refuses a spec whose places are too large for any host, or too many.
func checkProcsPerHost(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const invalid = musterv1.Reason_REASON_INVALID
	size, definite := wantedSize(spec)
	if largestPlace := min(size, spec.GetProcsPerHost()); definite && largestPlace > maxPerHost {
		return refuseField(invalid, "spec.procs_per_host",
			"a host of world %s would run %d procs: at most %d", spec.GetWorld(), largestPlace, maxPerHost)
	}
	if places := equalPlaces(spec); spec.GetExec() != nil && places > maxPlaces {
		return refuseField(invalid, "spec.procs_per_host",
			"world %s would have %d places with %d procs each: at most %d, so put more procs on a host",
			spec.GetWorld(), places, spec.GetProcsPerHost(), maxPlaces)
	}
	if devices := spec.GetExec().GetDevicesPerProc(); devices > maxDevices {
		return refuseField(invalid, "spec.exec.devices_per_proc", "%d: at most %d", devices, maxDevices)
	}
	return nil
}

// wantedSize returns how many ranks a spec asks for. definite is false if the world is open, or has
// no spec because it awaits its creation.
func wantedSize(spec *musterv1.WorldSpec) (n uint32, definite bool) {
	if spec == nil || spec.GetShape().GetOpen() {
		return 0, false
	}
	n = 1
	for _, dim := range spec.GetShape().GetDims() {
		n *= dim
	}
	return n, true
}

// namesGPUs reports whether a spec states how many GPUs it wants, even if that number is 0.
func namesGPUs(spec *musterv1.WorldSpec) bool {
	if spec.GetExec().GetDevicesPerProc() > 0 {
		return true
	}
	return spec.GetResources() != nil && spec.Resources.Gpus != nil
}

// firstDifferingField returns the name of the first field in which two specs differ. The name is
// empty if they are equal.
func firstDifferingField(have, want *musterv1.WorldSpec) string {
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
	return "spec" // They differ in a field that this binary does not know.
}
