package gpu

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"muster/cmd/internal/host/machine"
)

const (
	smiProgram = "nvidia-smi"
	// smiLostCode is the exit code of nvidia-smi if a GPU has become inaccessible.
	smiLostCode = 15
	// smiNoneCode is its exit code if it finds no GPU at all.
	smiNoneCode = 6

	errorsField  = "ecc.errors.uncorrected.volatile.total"
	pendingField = "remapped_rows.pending"
	failureField = "remapped_rows.failure"
	verdictField = "gpu_recovery_action"
	migField     = "mig.mode.current"

	fabricStateField  = "fabric.state"
	fabricStatusField = "fabric.status"
)

var (
	// Every driver supports basicFields. A driver refuses a whole query if it lacks one of the fields.
	basicFields = []string{"index", "uuid", "pci.bus_id", "name", "utilization.gpu", "memory.used", "memory.total"}
	allFields   = append(slices.Clip(basicFields), errorsField, pendingField, failureField, verdictField, migField,
		fabricStateField, fabricStatusField)

	matchRefused = pattern(`"([\w.]+)" is not a valid field`)
	matchLost    = pattern(`^Unable to determine the device handle for (?i:GPU) ?(?:(\d{1,3}): )?(?:` + addressExpr +
		`: )?(?:Unknown Error|GPU is lost)`)
)

// smi runs nvidia-smi. Only kill is safe for concurrent use.
type smi struct {
	timeout time.Duration
	refused []string     // the fields that this driver does not have
	pid     atomic.Int64 // of the running nvidia-smi; 0 if none runs
}

// run returns the output of a query. It waits for a process that outlives SIGKILL, so that no
// second one is started.
func (s *smi) run(ctx context.Context, query string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	var out machine.ToolOutput
	cmd := exec.CommandContext(ctx, smiProgram, query, "--format=csv,noheader,nounits")
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.WaitDelay = time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = s.kill
	if err := cmd.Start(); err != nil {
		return "", err
	}
	s.pid.Store(int64(cmd.Process.Pid))
	defer s.pid.Store(0)
	err := cmd.Wait()
	if ctx.Err() != nil {
		return "", fmt.Errorf("it did not end within %v", s.timeout)
	}
	return string(out), err
}

func (s *smi) kill() error {
	if pid := s.pid.Load(); pid != 0 {
		return syscall.Kill(-int(pid), syscall.SIGKILL)
	}
	return nil
}

// read queries all GPUs. It retries without a field that the driver refuses, and with basicFields
// if the answer is empty for no known reason. The answer may have readings despite an error.
func (s *smi) read(ctx context.Context, fields []string) (answer, error) {
	fields = slices.DeleteFunc(slices.Clone(fields), func(f string) bool { return slices.Contains(s.refused, f) })
	out, err := s.run(ctx, "--query-gpu="+strings.Join(fields, ","))
	if found := matchRefused(out); found != nil && slices.Contains(fields, found[1]) {
		s.refused = append(s.refused, found[1])
		return s.read(ctx, fields)
	}
	a := parseAnswer(out, fields)
	exit, exited := errors.AsType[*exec.ExitError](err)
	reportsLost := exited && exit.ExitCode() == smiLostCode
	a.lacksOne = a.complete && reportsLost // some GPU is lost, and the list may stop at it
	a.complete = a.complete && err == nil  // only then is each unlisted GPU known to be lost
	if exited && len(a.readings) == 0 {
		a.driver = driverTroubleOf(exit.ExitCode(), out)
		a.findsNone = exit.ExitCode() == smiNoneCode
	}
	hasAnswered := err == nil || exited
	isUnexplained := hasAnswered && len(a.readings) == 0 && !reportsLost
	switch {
	case a.driver != driverWorks:
		err = fmt.Errorf("%w: %.200q", err, out) // Fewer fields would not help.
	case isUnexplained && len(fields) > len(basicFields):
		a, err = s.read(ctx, basicFields)
		a.isBasic = true
	case exited:
		err = fmt.Errorf("%w: %.200q", err, out)
	case err == nil && !a.complete:
		err = fmt.Errorf("unexpected output %.200q", out)
	}
	return a, err
}

// parseAnswer reads the output of a query for some fields, and skips lines that it cannot read.
func parseAnswer(out string, fields []string) (a answer) {
	garbled := false
	for line := range strings.Lines(out) {
		if r, ok := parseReading(line, fields); ok && len(a.readings) < maxCards {
			a.readings = append(a.readings, r)
		} else if strings.TrimSpace(line) != "" && !strings.HasPrefix(line, "WARNING:") {
			garbled = true
		}
	}
	a.complete = !garbled && len(a.readings) > 0 && strings.HasSuffix(out, "\n")
	return a
}

// parseReading parses the line of one GPU. ok is false unless it has an address or a fatal state.
func parseReading(line string, fields []string) (r reading, ok bool) {
	if found := matchLost(line); found != nil {
		return lostReading(identity{Index: int(number(found[1])), Address: parseAddress(found[2])}), true
	}
	values := strings.SplitN(line, ",", len(fields)+1)
	if len(values) != len(fields) {
		return r, false
	}
	v := map[string]string{} // by field
	for i, field := range fields {
		v[field] = strings.TrimSpace(values[i])
	}
	r.identity = identity{
		Index: int(number(v["index"])), Address: parseAddress(v["pci.bus_id"]),
		UUID: cleanName(v["uuid"]), Model: cleanName(v["name"]),
	}
	if strings.Contains(line, "GPU is lost") {
		return lostReading(r.identity), true
	}
	r.Busy = percent(v["utilization.gpu"])
	r.MemoryUsed = mebibytes(v["memory.used"])
	r.MemoryTotal = mebibytes(v["memory.total"])
	r.errors = number(v[errorsField])
	r.signs = signs{listing: sound}
	r.split = v[migField] == "Enabled"
	r.awaitsFabric = awaitsFabric(v[fabricStateField], v[fabricStatusField])
	if strings.Contains(line, "GPU requires reset") {
		r.signs[listing] = needsReset
	}
	if verdict, known := parseVerdict(v[verdictField]); known {
		r.signs[verdictField] = verdict
	}
	for field, k := range (signs{pendingField: advisesReset, failureField: needsRepair}) {
		switch v[field] {
		case "Yes", "1":
			r.signs[field] = k
		case "No", "0":
			r.signs[field] = sound
		}
	}
	return r, r.Address != "" || r.signs[listing] != sound
}

// awaitsFabric reads the fields fabric.state and fabric.status of a GPU. Both are empty for an
// older driver, and have a placeholder for a GPU without a fabric or with its own fault.
func awaitsFabric(state, status string) bool {
	switch state {
	case "Not Started", "In Progress":
		return true
	case "Completed": // the registration has ended, and the status is its result
		return !slices.Contains([]string{"Success", "", "N/A", "Not Supported", "GPU requires reset"}, strings.Trim(status, "[]"))
	}
	return false
}

// number returns the number before an optional unit, or Unknown.
func number(text string) int64 {
	digits, _, _ := strings.Cut(text, " ")
	if n, err := strconv.ParseUint(digits, 10, 63); err == nil {
		return int64(n)
	}
	return Unknown
}

func percent(text string) int64 {
	if n := number(text); n <= 100 {
		return n
	}
	return Unknown
}

// mebibytes converts a number of MiB to bytes. It returns Unknown for an implausible value.
func mebibytes(text string) int64 {
	if n := number(text); n >= 0 && n < 1<<30 {
		return n << 20
	}
	return Unknown
}
