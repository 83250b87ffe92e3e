package render

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// EnumText formats an enum value without its prefix: STATUS_AWAITING_CREATION becomes
// AwaitingCreation. An unspecified value is empty.
func EnumText(value fmt.Stringer, prefix string) string {
	var text strings.Builder
	for part := range strings.SplitSeq(strings.TrimPrefix(value.String(), prefix), "_") {
		if part != "" {
			text.WriteString(part[:1] + strings.ToLower(part[1:]))
		}
	}
	if text.String() == "Unspecified" {
		return ""
	}
	return text.String()
}

// StatusText returns the status of a world.
func StatusText(world *musterv1.WorldView) string {
	attempt := ""
	if world.GetAttempt() > 1 {
		attempt = fmt.Sprintf("attempt %d, ", world.GetAttempt())
	}
	status := world.GetCondition().GetStatus()
	switch status {
	case musterv1.Status_STATUS_RESTARTING:
		return "Restarting (" + attempt + restartingText(world) + ")"
	case musterv1.Status_STATUS_STARTING:
		return "Starting (" + attempt + outOf(world.GetJoined(), world.GetWanted()) + " joined)"
	case musterv1.Status_STATUS_AWAITING_CREATION:
		return "AwaitingCreation " + joinedText(world)
	}
	return EnumText(status, "STATUS_")
}

// restartingText returns the reason of a planned restart, or else how many restarts are used.
func restartingText(world *musterv1.WorldView) string {
	switch world.GetFirstCause().GetFault() {
	case musterv1.Cause_FAULT_PREEMPTION:
		return "making room for another job"
	case musterv1.Cause_FAULT_GROWTH:
		return "growing"
	case musterv1.Cause_FAULT_TIME_LIMIT:
		return "requeued at its time limit"
	}
	return fmt.Sprintf("%d of %d restarts used", world.GetRestarts(), world.GetSpec().GetRestart().GetMaxRestarts())
}

// noun returns what users call a world. It is "world" only if its members join by themselves.
func noun(world *musterv1.WorldView) string {
	switch replica := world.GetReplica(); {
	case replica.GetIsTask():
		return "task"
	case replica != nil:
		return "replica"
	case hasProgram(world):
		return "job"
	}
	return "world"
}

func hasProgram(world *musterv1.WorldView) bool { return world.GetSpec().GetExec() != nil }

func joinedText(world *musterv1.WorldView) string {
	return "(" + outOf(world.GetJoined(), world.GetWanted()) + " joined)"
}

// Plural returns a count with its noun: 1 world, 2 worlds.
func Plural(n uint32, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

// outOf returns "5/6", or "5" if the world accepts any number.
func outOf(count, wanted uint32) string {
	if wanted == 0 {
		return strconv.FormatUint(uint64(count), 10)
	}
	return fmt.Sprintf("%d/%d", count, wanted)
}

// presentShapeText returns the shape of a world, after its current size if it is elastic: 6 (4:8).
func presentShapeText(spec *musterv1.WorldSpec) string {
	if spec.GetElastic() == nil {
		return shapeText(spec)
	}
	return fmt.Sprintf("%d (%s)", fsm.Size(spec), shapeText(spec))
}

func shapeText(spec *musterv1.WorldSpec) string {
	switch {
	case spec == nil:
		return ""
	case spec.GetShape().GetOpen():
		return "open"
	case spec.Elastic != nil:
		return fmt.Sprintf("%d:%d", spec.Elastic.MinProcs, spec.Elastic.MaxProcs)
	case len(spec.GetShape().GetDims()) == 0:
		return "1"
	}
	var dims []string
	for _, dim := range spec.GetShape().GetDims() {
		dims = append(dims, strconv.FormatUint(uint64(dim), 10))
	}
	return strings.Join(dims, ",")
}

// onFailureText returns the failure policy. Its default depends on whether hosts run a program.
func onFailureText(spec *musterv1.WorldSpec) string {
	switch {
	case spec.GetOnFailure() != musterv1.FailurePolicy_FAILURE_POLICY_UNSPECIFIED:
		return strings.ToLower(EnumText(spec.GetOnFailure(), "FAILURE_POLICY_"))
	case spec.GetExec() != nil:
		return "stop"
	}
	return "keep"
}

// longAge is the age from which texts count days.
const longAge = 2 * day

// SpanText returns a duration in whole seconds, or a long one in days and hours: 1h5m3s, 401d2h.
func SpanText(d time.Duration) string {
	if d >= longAge {
		return RoughText(int64(d))
	}
	return d.Round(time.Second).String()
}

// ageText rounds a duration in nanoseconds for people.
func ageText(ns int64) string {
	age := time.Duration(ns)
	switch {
	case age < 0:
		return "0s"
	case age < 10*time.Second:
		return age.Round(100 * time.Millisecond).String()
	case age < time.Hour:
		return age.Round(time.Second).String()
	case age >= longAge:
		return RoughText(ns)
	}
	return strings.TrimSuffix(age.Round(time.Minute).String(), "0s") // 1h5m0s becomes 1h5m.
}

// agoText returns the age of a moment by the wall clock, so that it agrees with printed dates. If a
// wall time is unknown, it uses the age in cluster time, which omits times without a leader.
func agoText(nowUnixMs, thenUnixMs, clusterNs int64) string {
	if nowUnixMs <= 0 || thenUnixMs <= 0 {
		return ageText(clusterNs)
	}
	return ageText((nowUnixMs - thenUnixMs) * int64(time.Millisecond))
}

// sinceText returns for how long a world has had its status.
func sinceText(view *musterv1.ViewResponse, c *musterv1.Condition) string {
	return agoText(view.GetNowUnixMs(), c.GetSinceUnixMs(), view.GetClockNs()-c.GetSinceNs())
}

// UTCText formats a time in Unix milliseconds with a layout of package time.
func UTCText(unixMs int64, layout string) string {
	return time.UnixMilli(unixMs).UTC().Format(layout)
}

// TimeoutText returns a timeout in nanoseconds as text; -1 is never.
func TimeoutText(ns int64) string {
	if ns == -1 {
		return "never"
	}
	return time.Duration(ns).String()
}

func LabelsText(labels []*musterv1.Label) string {
	var pairs []string
	for _, label := range labels {
		pairs = append(pairs, label.GetKey()+"="+label.GetValue())
	}
	return strings.Join(pairs, ",")
}

// procText returns the full name of a proc, such as train[3].
func procText(proc *musterv1.ProcRef) string { return id.SeatOf(proc).String() }

// HealthText returns the health of a member with its exit code or failed actors. Before the first
// report it is the state of the assignment: Assigned, Accepted or Started.
func HealthText(proc *musterv1.ProcView) string {
	health := EnumText(proc.GetHealth(), "HEALTH_")
	switch proc.GetHealth() {
	case musterv1.Health_HEALTH_UNSPECIFIED:
		health = EnumText(proc.GetAssignment().GetState(), "STATE_")
	case musterv1.Health_HEALTH_FAILED, musterv1.Health_HEALTH_EXPIRED, musterv1.Health_HEALTH_CONNECTION_FAILURE:
		if code := codeText(proc.GetAssignment().GetExit()); code != "" {
			health += " (" + code + ")"
		}
	}
	if n := proc.GetFailedActorCount(); n > 0 {
		health += fmt.Sprintf(" (%s failed)", Plural(n, "actor"))
	}
	return health
}

// codeText returns the signal that killed a program or its exit code; empty for 0.
func codeText(exit *musterv1.Exit) string {
	switch {
	case exit.GetSignal() != 0:
		return fsm.SignalName(exit.GetSignal())
	case exit.GetCode() != 0:
		return strconv.FormatUint(uint64(exit.GetCode()), 10)
	}
	return ""
}

// HasEnded reports whether a world has ended.
func HasEnded(world *musterv1.WorldView) bool {
	switch world.GetCondition().GetStatus() {
	case musterv1.Status_STATUS_COMPLETED, musterv1.Status_STATUS_FAILED, musterv1.Status_STATUS_STOPPED:
		return true
	}
	return false
}

// missingRanks returns the wanted ranks that have not joined or started, as ranges such as "5-7".
func missingRanks(world *musterv1.WorldView) []string {
	if HasEnded(world) {
		return nil
	}
	return ranksWithout(world, func(proc *musterv1.ProcView) bool {
		return proc.GetHealth() != musterv1.Health_HEALTH_UNSPECIFIED || proc.GetAssignment() == nil
	})
}

// unlistedRanks returns the wanted ranks that are not among the members, as ranges.
func unlistedRanks(world *musterv1.WorldView) []string {
	return ranksWithout(world, func(*musterv1.ProcView) bool { return true })
}

// ranksWithout returns the wanted ranks for which no proc is present.
func ranksWithout(world *musterv1.WorldView, present func(*musterv1.ProcView) bool) []string {
	var ranks []uint32
	for _, proc := range world.GetProcs() {
		if present(proc) {
			ranks = append(ranks, proc.GetProc().GetRank())
		}
	}
	slices.Sort(ranks)
	var runs []string
	next := uint32(0)
	// Each gap before a present rank is a range. The world's size is appended to end the last gap.
	for _, rank := range append(ranks, world.GetWanted()) {
		if rank > world.GetWanted() {
			break
		}
		if rank > next {
			runs = append(runs, id.FormatRun(next, rank))
		}
		next = rank + 1
	}
	return runs
}

// StalenessText returns the origin and possible age of an answer that the leader did not confirm;
// empty if it did.
func StalenessText(s *musterv1.Staleness) string {
	if s == nil {
		return ""
	}
	text := "according to node " + OneLine(s.GetNode())
	switch {
	case s.GetAgeNs() < 0:
		return text + ", which has not heard from a leader since it started"
	case s.GetAgeNs() == 0:
		return text + ", which is the leader"
	}
	return text + ", which last heard from the leader " + ageText(s.GetAgeNs()) + " ago"
}

// textIf returns text if applies is true, and otherwise "".
func textIf(applies bool, text string) string {
	if applies {
		return text
	}
	return ""
}

// joinGiven joins the texts that are not empty.
func joinGiven(separator string, texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(text string) bool { return text == "" }), separator)
}
