package form

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Limits of a program. The kernel takes more; these leave room in maxRequest for the rest of the
// world.
const (
	maxDims       = 16
	maxPath       = 4096
	maxCommand    = 64 << 10 // arguments and variables together
	argumentBytes = 2        // of each argument, beyond its text
	maxDevices    = 1024
)

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

func upsert(q *musterv1.UpsertWorldRequest) error {
	spec := q.GetSpec()
	if err := cmp.Or(numbered(q), afterNumber(spec.GetWorld(), q.Numbered, q.AfterNumber), environment(spec.GetEnvironment())); err != nil {
		return err
	}
	if q.GetAgain() {
		// Omits 35 fields.
		if !proto.Equal(spec, &musterv1.WorldSpec{World: spec.GetWorld()}) || len(q.Labels) > 0 || q.LabelRevision != 0 || q.LabelsOnly || q.Deferral != nil {
			return Invalid("again", "the world runs again unchanged: set only spec.world")
		}
		return cmp.Or(write(q, q.GetMeta()), world("spec.world", spec.GetWorld()))
	}
	if q.GetLabelsOnly() {
		// Omits 35 fields.
		if !proto.Equal(spec, &musterv1.WorldSpec{World: spec.GetWorld()}) || q.ReplaceEnded || q.Deferral != nil {
			return Invalid("labels_only", "the world stays as it is: set only spec.world, labels and label_revision")
		}
		return cmp.Or(write(q, q.GetMeta()), world("spec.world", spec.GetWorld()), labels("labels", q.GetLabels()))
	}
	if _, known := musterv1.FailurePolicy_name[int32(spec.GetOnFailure())]; !known {
		return Invalid("spec.on_failure", "%d: no such policy", spec.GetOnFailure())
	}
	if ranks := spec.GetRestart().GetRanks(); ranks < 0 { // The state refuses the other unknown values.
		return Invalid("spec.restart.ranks", "%d: no such choice; give RANKS_ALL or RANKS_FAILED", ranks)
	}
	return cmp.Or(
		write(q, q.GetMeta()), world("spec.world", spec.GetWorld()), shape(spec), labels("labels", q.GetLabels()),
		timeouts(spec.GetTimeouts()), exec(spec), address("spec.address", spec.GetAddress()), upload(spec), ulimits(spec),
		labels("spec.on", spec.GetOn()), text("spec.same", spec.GetSame(), maxName), logFile(spec),
		receiver("spec.notify", spec.GetNotify()), wrap("spec.needs", fsm.ValidateFeatures(spec.GetNeeds())),
		hostLists(spec), callerLease(spec.GetLease()), wrap("spec.mail", fsm.ValidateMail(spec.GetMail())),
		hold("deferral.hold", q.GetDeferral().GetHold()),
	)
}

// hostLists sorts the hosts that a spec names or avoids, and drops repeated names. The state bounds
// the lists, and refuses a name that is in both.
func hostLists(spec *musterv1.WorldSpec) error {
	if spec == nil {
		return nil
	}
	spec.Hosts = slices.Compact(slices.Sorted(slices.Values(spec.Hosts)))
	spec.AvoidHosts = slices.Compact(slices.Sorted(slices.Values(spec.AvoidHosts)))
	return cmp.Or(hostNames("spec.hosts", spec.Hosts), hostNames("spec.avoid_hosts", spec.AvoidHosts))
}

// hostNames refuses control characters, since the reasons in the queue quote these names.
func hostNames(field string, names []string) error {
	for _, name := range names {
		if strings.ContainsFunc(name, unicode.IsControl) {
			return Invalid(field, "%.80q has a control character: give a name as `muster hosts` lists it", name)
		}
	}
	return nil
}

// receiver checks the URL of a receiver of events, which may be empty.
func receiver(field, text string) error {
	if err := fsm.ValidateReceiver(text); err != nil || text == "" {
		return wrap(field, err)
	}
	if u, err := url.Parse(text); err != nil || u.Hostname() == "" {
		return Invalid(field, "%.80q: is not a URL with a host, such as http://10.0.0.9:8000/muster", text)
	}
	return nil
}

func shape(spec *musterv1.WorldSpec) error {
	shape := spec.GetShape()
	switch {
	case shape == nil:
		return Invalid("spec.shape", "is missing: give dimensions, or open")
	case shape.GetOpen() && len(shape.GetDims()) > 0:
		return Invalid("spec.shape", "open and dimensions are mutually exclusive")
	case shape.GetOpen():
		return nil
	case len(shape.GetDims()) > maxDims:
		return Invalid("spec.shape", "%d dimensions: at most %d", len(shape.GetDims()), maxDims)
	}
	return wrap("spec.shape", fsm.ValidateShape(shape))
}

func timeouts(t *musterv1.Timeouts) error {
	for _, f := range []struct {
		name string
		ns   int64
	}{
		{"report_interval_ns", t.GetReportIntervalNs()}, {"lease_ns", t.GetLeaseNs()}, {"start_ns", t.GetStartNs()},
		{"delivery_ns", t.GetDeliveryNs()}, {"proc_timeout_ns", t.GetProcTimeoutNs()},
	} {
		if f.ns < 0 {
			return Invalid("spec.timeouts."+f.name, "%v: must not be negative", time.Duration(f.ns))
		}
	}
	return nil
}

func exec(spec *musterv1.WorldSpec) error {
	exec := spec.GetExec()
	if exec == nil {
		return nil
	}
	program, dir := exec.GetProgram(), exec.GetWorkingDirectory()
	switch {
	case spec.GetShape().GetOpen():
		return Invalid("spec.shape", "open: hosts start a fixed number of procs, so a program needs dimensions")
	case program == "" && exec.Image == nil:
		return Invalid("spec.exec.program", "is empty: name the program that hosts start")
	case dir != "" && !strings.HasPrefix(dir, "/"):
		return Invalid("spec.exec.working_directory", "%.80q: specify an absolute path, since each host has its own working directory", dir)
	}
	if _, known := musterv1.Exec_SignalTo_name[int32(exec.GetSignalTo())]; !known {
		return Invalid("spec.exec.signal_to", "%d: no such receiver of signals", exec.GetSignalTo())
	}
	size := 0
	for i, arg := range exec.GetArgs() {
		if hasNUL(arg) {
			return Invalid("spec.exec.args", "argument %d has a NUL byte", i+1)
		}
		size += len(arg) + argumentBytes
	}
	for _, v := range exec.GetVariables() {
		size += len(v.GetKey()) + len(v.GetValue())
	}
	if size > maxCommand {
		return Invalid("spec.exec.args", "%d bytes with the variables: at most %d; "+
			"put larger input in a file that the program reads", size, maxCommand)
	}
	return cmp.Or(
		path("spec.exec.program", program), path("spec.exec.working_directory", dir),
		atMost("spec.exec.devices_per_proc", exec.GetDevicesPerProc(), maxDevices), atMost("spec.exec.master_port", exec.GetMasterPort(), maxPort),
		atMost("spec.exec.stop_signal", exec.GetStopSignal(), maxSignal),
		variables(exec.GetVariables()), secrets(exec.GetSecrets()), image(exec.Image),
	)
}

func path(field, p string) error {
	if hasNUL(p) {
		return Invalid(field, "has a NUL byte")
	}
	return maxBytes(field, len(p), maxPath)
}

func hasNUL(text string) bool { return strings.ContainsRune(text, 0) }

const maxSecrets, maxSecretBytes = fsm.MaxSecrets, 16 << 10

// secrets sorts secret variables. Its errors contain no value.
func secrets(vs []*musterv1.SecretVariable) error {
	const field = "spec.exec.secrets"
	slices.SortFunc(vs, func(a, b *musterv1.SecretVariable) int { return strings.Compare(a.GetName(), b.GetName()) })
	for i, v := range vs {
		switch {
		case !variableName.MatchString(v.GetName()) || i > 0 && vs[i-1].GetName() == v.GetName():
			return Invalid(field, "name %.80q: specify each name once, and use a letter or _, then letters, digits and _", v.GetName())
		case v.GetIsPlain() && v.Value != nil:
			return Invalid(field, "%.80s has is_plain, which only the cluster sets: put it among the variables", v.GetName())
		case len(v.GetValue()) > maxSecretBytes || hasNUL(string(v.GetValue())):
			return Invalid(field, "%.80s has a NUL byte, or more than %d bytes", v.GetName(), maxSecretBytes)
		}
	}
	return atMost(field, fsm.CountSecrets(vs), maxSecrets)
}

func variables(vs []*musterv1.Label) error {
	for _, v := range vs {
		if !variableName.MatchString(v.GetKey()) {
			return Invalid("spec.exec.variables", "name %.80q: use a letter or _, then letters, digits and _", v.GetKey())
		}
		if hasNUL(v.GetValue()) {
			return Invalid("spec.exec.variables", "%.80s has a NUL byte", v.GetKey())
		}
	}
	return sorted("spec.exec.variables", vs)
}

func labels(field string, ls []*musterv1.Label) error {
	if len(ls) > id.MaxLabels {
		return Invalid(field, "%d labels: at most %d", len(ls), id.MaxLabels)
	}
	size := 0
	for _, l := range ls {
		if err := id.ValidateLabel(l.GetKey(), l.GetValue()); err != nil {
			return wrap(field, err)
		}
		size += len(l.GetKey()) + len(l.GetValue())
	}
	if size > id.MaxLabelBytes {
		return Invalid(field, "%d bytes of keys and values: at most %d", size, id.MaxLabelBytes)
	}
	return sorted(field, ls)
}

// sorted sorts by key, and refuses a key that is given twice.
func sorted(field string, ls []*musterv1.Label) error {
	slices.SortFunc(ls, func(a, b *musterv1.Label) int { return strings.Compare(a.GetKey(), b.GetKey()) })
	for i := 1; i < len(ls); i++ {
		if ls[i-1].GetKey() == ls[i].GetKey() {
			return Invalid(field, "%.80q is given twice", ls[i].GetKey())
		}
	}
	return nil
}
