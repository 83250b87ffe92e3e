package render

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// restartText describes a restart policy, such as: all ranks, 1 of 3 used, pauses of 1s to 5m0s.
func restartText(world *musterv1.WorldView) string {
	p := world.GetSpec().GetRestart()
	if p == nil {
		return "never"
	}
	ranks := "all ranks"
	if p.GetRanks() == musterv1.RestartPolicy_RANKS_FAILED {
		ranks = "failed ranks"
	}
	return fmt.Sprintf("%s, %d of %d used, %s", ranks, world.GetRestarts(), p.GetMaxRestarts(), pausesText(p))
}

// pausesText describes the pauses of a restart policy, how long a restart counts against the
// budget, and the exit codes that prevent a restart. It returns "" for nil.
func pausesText(p *musterv1.RestartPolicy) string {
	if p == nil {
		return ""
	}
	text := fmt.Sprintf("pauses of %v to %v", time.Duration(p.GetPauseNs()), time.Duration(p.GetMaxPauseNs()))
	if p.GetFirstAtOnce() {
		text += " from the second on"
	}
	if window := time.Duration(p.GetWindowNs()); window > 0 {
		text += fmt.Sprintf(", each counts for %v", window)
	}
	if len(p.GetGiveUpOn()) > 0 {
		text += ", not after exit codes " + strings.Trim(fmt.Sprint(p.GetGiveUpOn()), "[]")
	}
	return text
}

func WorldTable(t *Buffer, view *musterv1.ViewResponse) {
	var rows [][]string
	for _, world := range view.GetWorlds() {
		rows = append(rows, []string{
			world.GetWorld(), StatusText(world), presentShapeText(world.GetSpec()),
			outOf(world.GetJoined(), world.GetWanted()), outOf(world.GetHealthy(), world.GetWanted()),
			sinceText(view, world.GetCondition()),
			strconv.FormatUint(world.GetGeneration(), 10), world.GetCondition().GetReason(), world.GetOwner(), world.GetTeam(),
		})
	}
	t.Table("WORLD STATUS SHAPE JOINED HEALTHY SINCE GENERATION REASON OWNER TEAM", rows)
}

// statusPairs describes the status of a world, and to whom it belongs.
func statusPairs(view *musterv1.ViewResponse, world *musterv1.WorldView) [][2]string {
	condition := world.GetCondition()
	since := fmt.Sprintf("%s ago", sinceText(view, condition))
	if condition.GetSinceUnixMs() > 0 {
		since += UTCText(condition.GetSinceUnixMs(), " (2006-01-02 15:04:05 UTC)")
	}
	pairs := [][2]string{
		{"World", world.GetWorld()},
		{"Generation", strconv.FormatUint(world.GetGeneration(), 10)},
		{"Status", StatusText(world)},
		{"Since", since},
		{"Reason", condition.GetReason()},
	}
	pairs = append(pairs, deferralPairs(world.GetDeferral())...)
	if world.GetReplica() != nil {
		pairs = append(pairs, [2]string{"Job", replicaText(world.GetReplica())})
	}
	if world.GetOwner() != "" {
		pairs = append(pairs, [2]string{"Owner", world.GetOwner()})
	}
	if world.GetUnixUser() != "" {
		pairs = append(pairs, [2]string{"Unix user", world.GetUnixUser()})
	}
	if world.GetTeam() != "" {
		pairs = append(pairs, [2]string{"Team", world.GetTeam()})
	}
	if world.GetStoppedBy() != "" {
		pairs = append(pairs, [2]string{"Stopped by", world.GetStoppedBy()})
	}
	if world.GetLostNs() > 0 {
		pairs = append(pairs, [2]string{"Lost to failures", ageText(world.GetLostNs())})
	}
	if world.GetFirstCause() != nil {
		pairs = append(pairs, [2]string{"First cause", CauseSentence(world.GetFirstCause())})
	}
	return pairs
}

// WorldDetails describes one world with its status, settings and timeouts.
func WorldDetails(t *Buffer, view *musterv1.ViewResponse, world *musterv1.WorldView) {
	spec, timeouts := world.GetSpec(), world.GetTimeouts()
	perHost, onFailure := "", ""
	if spec != nil {
		perHost = strconv.FormatUint(uint64(spec.GetProcsPerHost()), 10)
		onFailure = onFailureText(spec)
	}
	isPending := world.GetCondition().GetStatus() == musterv1.Status_STATUS_PENDING
	if world.GetProcsPerHostChosen() && len(world.GetPlaces()) == 0 && isPending {
		perHost = "not chosen yet"
	}
	pairs := statusPairs(view, world)
	pairs = append(pairs,
		[2]string{"Shape", presentShapeText(spec)},
		[2]string{"Address", spec.GetAddress()},
		[2]string{"Procs per host", perHost},
		[2]string{"On failure", onFailure},
	)
	if n := world.GetGrowsTo(); n != 0 {
		pairs = append(pairs, [2]string{"Grows to", strconv.FormatUint(uint64(n), 10)})
	}
	pairs = append(pairs, programPairs(world)...)
	pairs = append(pairs, optionalPairs(spec)...)
	pairs = append(pairs, holdingPairs(view, world)...) // hosts, GPUs and time used
	pairs = append(pairs,
		[2]string{"Joined", outOf(world.GetJoined(), world.GetWanted())},
		[2]string{"Healthy", outOf(world.GetHealthy(), world.GetWanted())},
		[2]string{"Missing", strings.Join(missingRanks(world), ", ")},
		[2]string{"Labels", LabelsText(world.GetLabels())},
		[2]string{"Label revision", strconv.FormatUint(world.GetLabelRevision(), 10)},
		[2]string{"Report interval", TimeoutText(timeouts.GetReportIntervalNs())},
		[2]string{"Lease", TimeoutText(timeouts.GetLeaseNs())},
		[2]string{"Start timeout", TimeoutText(timeouts.GetStartNs())},
		[2]string{"Eviction", TimeoutText(timeouts.GetEvictionNs())},
		[2]string{"Delivery timeout", TimeoutText(timeouts.GetDeliveryNs())},
		[2]string{"Proc timeout", TimeoutText(timeouts.GetProcTimeoutNs())},
	)
	t.Pairs(pairs...)
	lastOutput(t, "rank ", world.GetFirstCause())
}

// programPairs describes the program that hosts run, if there is one.
func programPairs(world *musterv1.WorldView) [][2]string {
	exec := world.GetSpec().GetExec()
	if exec == nil {
		return nil
	}
	ready := "when started"
	if exec.GetReadyJoin() {
		ready = "when joined"
	}
	master := ""
	if world.GetMasterAddress() != "" {
		master = fmt.Sprintf("%s, port %d", world.GetMasterAddress(), world.GetMasterPort())
	}
	return [][2]string{
		{"Program", commandText(exec)},
		{"Variables", LabelsText(exec.GetVariables())},
		{"Directory", exec.GetWorkingDirectory()},
		{"Ready", ready},
		{"Restart", restartText(world)},
		{"Devices per proc", strconv.FormatUint(uint64(exec.GetDevicesPerProc()), 10)},
		{"On", LabelsText(world.GetSpec().GetOn())},
		{"Same", world.GetSpec().GetSame()},
		{"Priority", strconv.Itoa(int(world.GetSpec().GetPriority()))},
		{"Master", master},
	}
}

// commandText returns a command line, with arguments quoted where a shell would split or expand
// them.
func commandText(exec *musterv1.Exec) string {
	if exec.GetImage() != nil && exec.GetProgram() == "" {
		return "(the entry point of its image)"
	}
	words := append([]string{exec.GetProgram()}, exec.GetArgs()...)
	for i, word := range words {
		if word == "" || strings.ContainsAny(word, " \t\n\"'\\$`*?") {
			words[i] = strconv.Quote(word)
		}
	}
	return strings.Join(words, " ")
}

// History lists the generations of a world, each with its resolved problems and its events.
func History(t *Buffer, answer *musterv1.HistoryResponse) {
	if age := StalenessText(answer.GetStaleness()); age != "" {
		t.Line("(%s)", age)
	}
	const layout = "2006-01-02 15:04:05"
	for i, g := range answer.GetGenerations() {
		if i > 0 {
			t.Line("")
		}
		w := g.GetWorld()
		why := ""
		if reason := w.GetCondition().GetReason(); reason != "" {
			why = ": " + OneLine(reason)
		}
		t.Line("generation %d: %s%s", w.GetGeneration(), StatusText(w), why)
		if w.GetOwner() != "" {
			t.Line("  owner: %s", OneLine(w.GetOwner()))
		}
		for _, cause := range w.GetEarlierCauses() {
			t.Line("  %s resolved problem: %s", UTCText(cause.GetAtUnixMs(), layout), OneLine(cause.GetText()))
		}
		for _, e := range g.GetEvents() {
			t.Line("  %s %s", UTCText(e.GetWallMs(), layout), EventText(e))
		}
	}
}
