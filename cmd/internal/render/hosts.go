package render

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

func HostTable(t *Buffer, answer *musterv1.HostsResponse) {
	if age := StalenessText(answer.GetStaleness()); age != "" {
		t.Line("(%s)", age)
	}
	var rows [][]string
	for _, h := range answer.GetHosts() {
		devices := ""
		if n := len(h.GetSpec().GetDevices()); n > 0 {
			devices = fmt.Sprintf("%d/%d", len(h.GetUsedDevices()), n) + gpusOutText(h)
		}
		slots := fmt.Sprintf("%d/%d", h.GetUsedSlots(), h.GetSpec().GetSlots())
		if n := h.GetUsedAllowance(); n > 0 { // ranks without GPUs, which run beside the slots
			slots += fmt.Sprintf("+%d/%d", n, h.GetAllowance())
		}
		state := hostState(h)
		if h.GetTeam() != "" {
			state += " (team " + h.GetTeam() + ")"
		}
		rows = append(rows, []string{
			h.GetName(), state, slots, devices, LabelsText(h.GetLabels()),
			HostWorlds(h), strconv.Itoa(len(h.GetFailures())), agoText(answer.GetNowUnixMs(), h.GetReportUnixMs(), h.GetReportAgeNs()),
			appendGPUTroubles(hostReason(h), h, answer),
			shareText(h.GetUsedMilliCpus(), uint64(h.GetSpec().GetMilliCpus()), CPUsText),
			shareText(h.GetUsedMemoryBytes(), h.GetSpec().GetMemoryBytes(), MemoryText), hostOwners(h), limitsText(h),
			imagesText(h), fenceText(h),
		})
	}
	const header = "HOST STATE SLOTS-USED GPUS-USED LABELS JOBS FAILURES LAST-REPORT REASON CPUS-USED MEMORY-USED OWNERS LIMITS IMAGES FENCE"
	titles := strings.Fields(header)
	var notes []string
	for _, title := range []string{"LIMITS", "IMAGES", "FENCE"} {
		notes = append(notes, takeRepeatedAdvice(rows, titles, title)...)
	}
	t.Table(header, rows)
	for _, note := range notes {
		t.Line("note: %s", OneLine(note))
	}
}

// takeRepeatedAdvice shortens the cells of a column that have the form "word: advice", if several
// rows have the same one. It returns each advice once, with the names of its hosts.
func takeRepeatedAdvice(rows [][]string, titles []string, title string) (notes []string) {
	const maxNamed = 3
	column := slices.Index(titles, title)
	hostsOf := map[string][]string{}
	for _, row := range rows {
		hostsOf[row[column]] = append(hostsOf[row[column]], row[0])
	}
	for _, row := range rows {
		hosts := hostsOf[row[column]]
		word, advice, hasAdvice := strings.Cut(row[column], ": ")
		if !hasAdvice || len(hosts) == 1 {
			continue
		}
		row[column] = word
		if hosts[0] == row[0] {
			names := strings.Join(hosts[:min(len(hosts), maxNamed)], ", ") + textIf(len(hosts) > maxNamed, fmt.Sprint(" and ", len(hosts)-maxNamed, " more"))
			notes = append(notes, fmt.Sprintf("%s of %s: %s", title, names, advice))
		}
	}
	return notes
}

// hostState returns, for example: alive, lost or cordoned.
func hostState(h *musterv1.HostView) string {
	var states []string
	switch h.GetHealth() {
	case musterv1.Health_HEALTH_ALIVE:
	case musterv1.Health_HEALTH_STOPPED:
		states = append(states, "left")
	default:
		states = append(states, "lost")
	}
	isDrainPlanned := h.GetScheduling().GetDrainByNs() != 0
	state := h.GetScheduling().GetState()
	drains := isDrainPlanned || state == musterv1.Scheduling_STATE_DRAINING
	switch {
	case h.GetScheduling().GetBackfill():
		states = append(states, "backfill, drain in "+ageText(h.GetDrainInNs()))
	case drains && !RunsJobs(h):
		states = append(states, "drained")
	case isDrainPlanned:
		states = append(states, fsm.SchedulingName(state)+", drain in "+ageText(h.GetDrainInNs()))
	case state != musterv1.Scheduling_STATE_UNSPECIFIED:
		states = append(states, fsm.SchedulingName(state))
	}
	if h.GetUnwell() != "" && h.GetHealth() == musterv1.Health_HEALTH_ALIVE {
		states = append(states, "set aside")
	}
	if len(states) == 0 {
		return "alive"
	}
	return strings.Join(states, ", ")
}

// RunsJobs reports whether a host has any job. Its places list only those that the caller may see,
// but its used slots count all, and also the processes that have survived their jobs.
func RunsJobs(h *musterv1.HostView) bool {
	used := int(h.GetUsedSlots() + h.GetUsedAllowance())
	return len(h.GetPlaces()) > 0 || used > len(h.GetSurvivors())
}

// hostReason returns why a host has expired, or else its troubles, separated by "; ". The calls of
// Trim remove the separator if reason was empty.
func hostReason(h *musterv1.HostView) string {
	if h.GetHealth() == musterv1.Health_HEALTH_EXPIRED {
		return h.GetCause()
	}
	reason := closureText(h.GetScheduling())
	if len(h.GetSurvivors()) > 0 {
		reason = strings.TrimSuffix(survivorsText(h.Survivors)+"; "+reason, "; ")
	}
	if h.GetUnwell() != "" {
		reason = strings.TrimSuffix(h.GetUnwell()+"; "+reason, "; ")
	}
	if arrays := h.GetAvoidedBy(); len(arrays) > 0 {
		reason = strings.TrimPrefix(reason+"; avoided by "+strings.Join(arrays, ", ")+", whose tasks only fail here", "; ")
	}
	slow := fmt.Sprintf("was the slow host of %d jobs within a week", h.GetSlowJobs())
	fewerGPUs := fmt.Sprintf("has fewer GPUs than before: %d of %d", len(h.GetSpec().GetDevices()), h.GetExpectedGpus())
	return joinGiven("; ", reason, textIf(h.GetExpectedGpus() > 0, fewerGPUs), textIf(h.GetSlowJobs() > 0, slow))
}

// closureText returns why a host is cordoned or drained, and by whom. The caller that has opened a
// host is left out.
func closureText(c *musterv1.Scheduling) string {
	if c.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED {
		return c.GetReason()
	}
	withCaller := func(reason, caller string) string {
		return joinGiven(" ", reason, textIf(caller != "", "(by "+caller+")"))
	}
	text := withCaller(c.Reason, c.Caller)
	if c.Cordon != nil {
		text += "; cordoned: " + withCaller(c.Cordon.Reason, c.Cordon.Caller)
	}
	return text
}

// imagesText returns whether a host runs images, and why not.
func imagesText(h *musterv1.HostView) string {
	switch {
	case slices.Contains(h.GetSpec().GetFeatures(), "image"):
		return "yes"
	case h.GetNoImages() != "":
		return "no: " + h.GetNoImages()
	}
	return "no"
}

// fenceText returns whether a host with GPUs fences them, and why not.
func fenceText(h *musterv1.HostView) string {
	switch {
	case len(h.GetSpec().GetDevices()) == 0:
		return ""
	case slices.Contains(h.GetSpec().GetFeatures(), "gpu-fence"):
		return "yes"
	case h.GetNoFence() != "":
		return "no: " + h.GetNoFence()
	}
	return "no"
}

// hostOwners lists the owners of the worlds that a host runs, each once.
func hostOwners(h *musterv1.HostView) string {
	var owners []string
	for _, p := range h.GetPlaces() {
		if p.GetOwner() != "" && !slices.Contains(owners, p.GetOwner()) {
			owners = append(owners, p.GetOwner())
		}
	}
	return strings.Join(owners, ",")
}

// HostWorlds lists what a host runs, or is reserved for.
func HostWorlds(h *musterv1.HostView) string {
	var worlds []string
	for _, p := range h.GetPlaces() {
		name := JobName(p.GetWorld(), p.GetJobGeneration())
		worlds = append(worlds, name+"["+id.FormatRun(p.GetFirstRank(), p.GetFirstRank()+p.GetRanks())+"]")
	}
	if len(worlds) == 0 {
		for _, w := range h.GetSpec().GetWorlds() {
			worlds = append(worlds, "only "+w.GetWorld())
		}
	}
	return strings.Join(worlds, ",")
}
