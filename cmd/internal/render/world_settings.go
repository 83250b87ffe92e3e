package render

import (
	"encoding/hex"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

// optionalPairs describes the settings of a world that get a line only if they are set.
func optionalPairs(spec *musterv1.WorldSpec) [][2]string {
	if spec == nil {
		return nil
	}
	var pairs [][2]string
	add := func(isSet bool, name, value string) {
		if isSet {
			pairs = append(pairs, [2]string{name, value})
		}
	}
	exec, hang := spec.GetExec(), spec.GetHang()
	if exec == nil { // For a world with a program, programPairs writes these lines.
		add(len(spec.On) > 0, "On", LabelsText(spec.On))
		add(spec.Same != "", "Same", spec.Same)
		add(spec.Priority != 0, "Priority", strconv.Itoa(int(spec.Priority)))
	}
	if r := spec.Resources; r != nil {
		add(r.Gpus != nil || r.HasDefaultGpus, "GPUs per proc", strconv.Itoa(int(r.GetGpus()))+textIf(r.HasDefaultGpus, " (no host had any at its submission)"))
		add(r.MilliCpus != 0 || r.HasDefaultCpus, "CPUs per proc", CPUsText(uint64(r.MilliCpus))+textIf(r.HasDefaultCpus, " (the team's default)"))
		add(r.MemoryBytes != 0 || r.HasDefaultMemory, "Memory per proc", MemoryText(r.MemoryBytes)+textIf(r.HasDefaultMemory, " (the team's default)"))
		add(r.AllMemory, "Memory per proc", "all of its host")
		add(r.DefaultMemoryWithoutGpus != nil, "Memory without GPUs", MemoryText(r.GetDefaultMemoryWithoutGpus()))
		add(r.NodeRates != nil, "Rates per node", nodeRatesText(r.NodeRates))
		add(r.MaxProcesses != 0, "Max processes", strconv.Itoa(int(r.MaxProcesses)))
	}
	add(spec.TimeLimitNs != 0, "Time limit", LimitText(spec.TimeLimitNs))
	add(spec.RequeueAtLimit != 0, "Requeue at limit", "up to "+Plural(spec.RequeueAtLimit, "time"))
	add(spec.Requeue, "Requeue", "after a lost host or a preemption, and on request")
	if lease := spec.Lease; lease != nil {
		add(true, "Caller's lease", hex.EncodeToString(lease.Id))
		add(lease.UntilStarted, "Needs its caller", "only until it has started")
		add(lease.PatienceNs != 0, "Caller waits", time.Duration(lease.PatienceNs).String())
	}
	add(spec.Warn != nil, "Warn", fsm.SignalName(spec.Warn.GetSignal())+", "+LimitText(spec.Warn.GetBeforeNs())+" before the limit")
	add(spec.Elastic != nil, "Grow after", time.Duration(fsm.GrowAfterNs(spec.Elastic)).String())
	add(spec.Preemptible, "Preemptible", "yes")
	add(spec.DistinctHosts, "Distinct hosts", "yes")
	add(spec.WholeHosts, "Whole hosts", "yes")
	add(len(spec.Hosts) > 0, "Named hosts", strings.Join(spec.Hosts, ","))
	add(len(spec.AvoidHosts) > 0, "Avoid hosts", strings.Join(spec.AvoidHosts, ","))
	add(exec.GetMasterPort() != 0, "Master port", strconv.Itoa(int(exec.GetMasterPort())))
	add(exec.GetMpi(), "MPI", "yes")
	add(exec != nil && exec.Mpi != nil && !*exec.Mpi, "MPI", "no")
	add(exec.GetStopSignal() != 0, "Stop signal", fsm.SignalName(exec.GetStopSignal()))
	add(exec.GetSignalTo() != 0, "Signal to", strings.ToLower(strings.TrimPrefix(exec.GetSignalTo().String(), "SIGNAL_TO_")))
	add(exec.GetMpirun(), "Mpirun", "only rank 0 runs the program")
	add(exec.GetSteps(), "Steps", "only rank 0 runs the program, which starts tasks on all hosts")
	add(exec.GetScript() != "", "Stored script", exec.GetScript())
	pin := exec.GetPinnedScript()
	add(pin != nil, "Script", fmt.Sprintf("%s as submitted (%d stored bytes from offset %d)", pin.GetWord(), pin.GetSize(), pin.GetOffset()))
	add(exec.GetJax(), "JAX", "yes")
	add(exec.GetNoTorchrun(), "No torchrun", "the program starts its own workers")
	add(exec.GetStandby(), "Standby", "yes")
	add(exec.GetWatchCollectives(), "Collectives", "watched")
	add(spec.FinishWithinNs != 0, "Finish within", time.Duration(spec.FinishWithinNs).String())
	add(hang != nil, "Hang after", hangAfterText(hang))
	add(hang != nil, "On hang", onHangText(hang))
	add(spec.ReplaceAfterNs != nil, "Replace after", time.Duration(spec.GetReplaceAfterNs()).String())
	add(spec.ReservedOnly, "Hosts", "only those reserved for it")
	add(len(spec.Needs) > 0, "Needs", strings.Join(spec.Needs, ", "))
	add(spec.Notify != "", "Notify", receiverText(spec.Notify))
	add(spec.Mail != nil, "Mail", mailText(spec.Mail))
	add(spec.Upload != nil, "Upload", fmt.Sprintf("archive %.6x", spec.Upload.GetHash()))
	if image := exec.GetImage(); image != nil {
		add(true, "Image", image.Name)
		add(image.Digest != "", "Image digest", image.Digest)
		for _, mount := range image.Mounts {
			add(true, "Mount", mountText(mount))
		}
		add(image.Writable, "Writable", "yes")
	}
	add(spec.Private, "Private", "yes")
	add(spec.LogFile != "", "Log file", spec.LogFile)
	add(spec.ErrorFile != "", "Error file", spec.ErrorFile)
	add(spec.Ulimits != nil, "Ulimits", fsm.PrintUlimits(spec.Ulimits))
	add(spec.Environment != nil, "Environment", "the submitter's, encrypted")
	for _, v := range exec.GetSecrets() {
		add(v.GetIsPlain(), "Encrypted variable", v.GetName())
		add(!v.GetIsPlain() && !isImageLogin(exec, v), "Secret variable", v.GetName())
	}
	return pairs
}

// mailText returns, for example: on end, fail, to ann@example.org.
func mailText(mail *musterv1.Mail) string {
	var occasions []string
	for _, occasion := range mail.GetOccasions() {
		occasions = append(occasions, strings.ToLower(EnumText(occasion, "OCCASION_")))
	}
	return "on " + strings.Join(occasions, ", ") + textIf(len(mail.GetTo()) > 0, ", to "+strings.Join(mail.GetTo(), ", "))
}

// isImageLogin reports whether a secret variable of a program is the login for a registry, which
// the user has not given and the program does not get.
func isImageLogin(exec *musterv1.Exec, v *musterv1.SecretVariable) bool {
	mayPull := exec.GetImage() != nil || exec.GetSteps()
	return mayPull && v.GetName() == environ.ImageCredentials
}

// mountText returns a mount as --mount accepts it.
func mountText(mount *musterv1.Mount) string {
	text := mount.GetSource()
	if mount.GetTarget() != "" {
		text += ":" + mount.GetTarget()
	}
	if mount.GetReadOnly() {
		text += ":ro"
	}
	return text
}

// hangAfterText returns the limits of a hang policy as --hang-after accepts them.
func hangAfterText(hang *musterv1.HangPolicy) string {
	var limits []string
	switch after := hang.GetAfterNs(); {
	case after < 0:
		limits = append(limits, "auto")
	case after > 0:
		limits = append(limits, time.Duration(after).String())
	}
	for _, p := range hang.GetPhases() {
		limits = append(limits, p.GetPhase()+"="+time.Duration(p.GetAfterNs()).String())
	}
	return strings.Join(limits, ",")
}

func onHangText(hang *musterv1.HangPolicy) string {
	if hang.GetRestart() {
		return "restart"
	}
	return "report"
}

// receiverText returns only the scheme and the host of a URL, since any other part may be a token.
// The servers hide the whole URL from callers other than operators.
func receiverText(address string) string {
	parsed, err := url.Parse(address)
	if err != nil || parsed.Host == "" {
		return "(hidden)"
	}
	return parsed.Scheme + "://" + parsed.Host + "/…"
}

// nodeRatesText describes how the CPUs and the memory of a batch job follow from its options.
func nodeRatesText(r *musterv1.NodeRates) string {
	var parts []string
	add := func(isSet bool, format string, args ...any) {
		if isSet {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(r.GetLeastCpus() != 0, "at least %s", Plural(r.GetLeastCpus(), "CPU"))
	add(r.GetCpusPerGpu() != 0, "%s per GPU", Plural(r.GetCpusPerGpu(), "CPU"))
	add(r.GetMibPerGpu() != 0, "%d MiB per GPU", r.GetMibPerGpu())
	add(r.GetMibPerCpu() != 0, "%d MiB per CPU", r.GetMibPerCpu())
	add(r.GetTakesDefaultCpus(), "CPUs by the team's default")
	add(r.GetTakesDefaultMemory(), "memory by the team's default")
	return strings.Join(parts, ", ")
}
