package render

import (
	"fmt"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// explanation writes the sections of an Explanation.
type explanation struct {
	*Buffer
	r *musterv1.ExplainResponse
}

// Explanation writes the answer to an explain request. Empty sections are left out.
func Explanation(t *Buffer, req *musterv1.ExplainRequest, r *musterv1.ExplainResponse) {
	e := explanation{t, r}
	if req.GetOneRank() {
		e.member(id.Worker(req.GetWorld(), req.GetRank()).Ref(0)) // The incarnation, 0, is not shown.
		e.world()
		if reason := e.reason(); reason != "" {
			e.Line("  why: %s", OneLine(reason))
		}
	} else {
		e.world()
		e.why()
		forecastLine(t, "", WithBegin(r.GetForecast(), r.GetWorld().GetDeferral().GetBeginUnixMs()), r.GetNowUnixMs())
		if slow := r.GetWorld().GetSlow(); slow != nil {
			e.Line("slow: %s", OneLine(slow.Text))
		}
		e.missing()
		e.unhealthy()
		restarts := max(r.GetWorld().GetAttempt(), 1) - 1
		accountLine(t, r.GetWorld().GetAccount(), restarts, "")
	}
	e.orders()
	for _, next := range r.GetNext() {
		when := "now"
		if next.GetAtNs() > r.GetClockNs() {
			when = "in " + ageText(next.GetAtNs()-r.GetClockNs())
		}
		e.Line("next: %s: %s", when, OneLine(next.GetWhat()))
	}
	if age := StalenessText(r.GetStaleness()); age != "" {
		e.Line("note: %s", age)
	}
	for _, note := range r.GetNotes() {
		e.Line("note: %s", OneLine(note))
	}
	e.earlier()
	e.recentEvents()
}

func (e explanation) recentEvents() {
	events := MergeEvents(e.r.GetEvents())
	if len(events) > 0 {
		e.Line("recent events:")
	}
	for _, event := range events[max(0, len(events)-maxRecent):] {
		text := strings.TrimPrefix(EventText(event), "world ") // the first line has named the subject
		e.Line("  %s ago: %s", e.ago(event.GetWallMs(), event.GetClockNs()), text)
	}
}

// ago returns the age of a moment, given by the wall clock and by the cluster clock.
func (e explanation) ago(unixMs, clockNs int64) string {
	return agoText(e.r.GetNowUnixMs(), unixMs, e.r.GetClockNs()-clockNs)
}

// world writes, for example: job train, generation 7: Failed since … (41s ago).
func (e explanation) world() {
	world := e.r.GetWorld()
	condition := world.GetCondition()
	age := e.ago(condition.GetSinceUnixMs(), condition.GetSinceNs())
	if world.GetGeneration() == 0 { // a task or replica without a world has no time of its status
		e.Line("%s: %s", world.GetWorld(), StatusText(world))
		return
	}
	since := "for " + age
	if condition.GetSinceUnixMs() > 0 {
		since = UTCText(condition.GetSinceUnixMs(), "since 2006-01-02 15:04:05 UTC") + " (" + age + " ago)"
	}
	e.Line("%s %s, generation %d: %s %s%s", noun(world), world.GetWorld(), world.GetGeneration(), StatusText(world), since,
		troubleSuffix(world.GetTrouble()))
}

func (e explanation) reason() string {
	return reasonOrLimit(e.r.GetWorld().GetCondition(), e.r.GetWorld().GetTrouble(), e.r)
}

// reasonOrLimit is reasonOrTrouble, unless a limit of the team holds a world back. The state has
// one reason for all of the queue, and only the scheduler knows the limit.
func reasonOrLimit(c *musterv1.Condition, trouble *musterv1.Trouble, worlds ...*musterv1.ExplainResponse) string {
	if c.GetStatus() != musterv1.Status_STATUS_PENDING || trouble != nil {
		return reasonOrTrouble(c, trouble)
	}
	for _, world := range worlds {
		if limit := world.GetTeamLimit(); limit != "" {
			return "waits for a limit of its team: " + limit
		}
	}
	return c.Reason
}

// why writes the reason of the status, the first cause, and the program's last lines. It omits a
// reason that begins with the cause.
func (e explanation) why() {
	reason, cause := e.reason(), e.r.GetWorld().GetFirstCause()
	if slow := e.r.GetWorld().GetSlow(); slow != nil && slow.Text == reason {
		reason = "its ranks are waiting for a slow rank" // the next line has the finding
	}
	switch {
	case cause == nil && reason != "":
		e.Line("why: %s", OneLine(reason))
	case cause != nil && (reason == "" || strings.HasPrefix(reason, CauseSentence(cause))):
		e.Line("why: %s", CauseSentence(cause))
	case cause != nil:
		e.Line("why: %s", OneLine(reason))
		e.Line("first cause: %s", CauseSentence(cause))
	}
	e.WriteString(LastLines(cause.GetExit()))
	if advice := readOnlyAdvice(e.r.GetWorld().GetSpec(), cause.GetExit()); advice != "" {
		e.Line("note: %s", advice)
	}
}

// maxRecent is the number of recent events that are listed.
const maxRecent = 12

// maxEarlier is the number of earlier troubles that are listed.
const maxEarlier = 5

// earlier lists earlier troubles, which the world has survived.
func (e explanation) earlier() {
	causes := e.r.GetWorld().GetEarlierCauses()
	if len(causes) > 0 {
		e.Line("earlier trouble:")
	}
	for _, cause := range causes[max(0, len(causes)-maxEarlier):] {
		when := fmt.Sprintf("  %s ago: ", e.ago(cause.GetAtUnixMs(), cause.GetAtNs()))
		// The place where a rank was stuck gets a line of its own.
		sentence, where, wasStuck := cutStuckPlace(earlierSentence(cause))
		if wasStuck {
			e.Line("%s%s", when, sentence)
			when = strings.Repeat(" ", len(when))
			sentence = where
		}
		e.Line("%s%s", when, sentence)
	}
}

func (e explanation) missing() {
	count := e.r.GetMissingCount()
	if count == 0 {
		return
	}
	word := "ranks"
	if count == 1 {
		word = "rank"
	}
	e.Line("missing: %s %s (%d of %d)", word, id.FormatRuns(e.r.GetMissing()), count, e.r.GetWorld().GetWanted())
}

func (e explanation) unhealthy() {
	if len(e.r.GetProcs()) > 0 {
		e.Line("unhealthy:")
	}
	for _, proc := range e.r.GetProcs() {
		e.Line("  %s", e.procLine(proc))
	}
}

// procLine returns, for example:
// train[3] on node-b: Failed (17), last heard 41s ago: exited with code 17.
func (e explanation) procLine(proc *musterv1.ProcView) string {
	text := procText(proc.GetProc())
	if proc.GetMachine() != "" {
		text += " on " + OneLine(proc.GetMachine())
	}
	text += ": " + OneLine(HealthText(proc))
	if !hasProgram(e.r.GetWorld()) {
		text += fmt.Sprintf(", incarnation %d", proc.GetProc().GetIncarnation())
	}
	if since := proc.GetSinceUnixMs(); since > 0 && (HasEnded(e.r.GetWorld()) || proc.GetAssignment().GetExit() != nil) {
		text += ", ended " + agoText(e.r.GetNowUnixMs(), since, 0) + " ago"
	} else if proc.GetHealth() != musterv1.Health_HEALTH_UNSPECIFIED {
		text += ", last heard " + agoText(e.r.GetNowUnixMs(), proc.GetReportUnixMs(), proc.GetReportAgeNs()) + " ago"
	}
	if cause := causeText(proc); cause != "" {
		text += ": " + OneLine(cause)
	}
	return text
}

// member explains the one member that was asked for.
func (e explanation) member(ref *musterv1.ProcRef) {
	if len(e.r.GetProcs()) == 0 {
		e.absent(ref)
		return
	}
	proc := e.r.GetProcs()[0]
	e.Line("%s", e.procLine(proc))
	for _, actor := range proc.GetFailedActors() {
		e.Line("  failed: %s[%d]: %s", OneLine(actor.GetActor()), actor.GetPid(), OneLine(actor.GetCause()))
	}
	assignment := proc.GetAssignment()
	if assignment == nil {
		return
	}
	exit := assignment.GetExit()
	cause := e.r.GetWorld().GetFirstCause()
	if HasEnded(e.r.GetWorld()) && cause.GetExit() != nil && mayBeOfRank(cause, ref) {
		exit = cause.GetExit() // the cause keeps more lines of output than the assignment
	}
	e.WriteString(LastLines(exit))
	text := "assignment: " + EnumText(assignment.GetState(), "STATE_")
	if assignment.GetOrder() == 0 {
		text += ", not ordered yet"
	} else {
		text += fmt.Sprintf(", order %d", assignment.GetOrder())
	}
	if assignment.GetClaimed() {
		text += ", the program has its own session"
	}
	e.Line("%s", text)
}

func (e explanation) absent(ref *musterv1.ProcRef) {
	cause := e.r.GetWorld().GetFirstCause()
	switch {
	case !HasEnded(e.r.GetWorld()):
		e.Line("%s: has not joined", procText(ref))
	case cause != nil && mayBeOfRank(cause, ref):
		e.Line("%s: %s", procText(ref), CauseSentence(cause))
		e.WriteString(LastLines(cause.GetExit()))
	default:
		e.Line("%s: its job has ended", procText(ref))
	}
}

// orders lists orders that their receivers have not confirmed.
func (e explanation) orders() {
	for _, order := range e.r.GetOrders() {
		to := procText(order.GetTo())
		if order.GetHost() != "" {
			to = "host " + OneLine(order.GetHost())
		}
		e.Line("pending: %s on %s, order %d, for %s", OneLine(order.GetWhat()), to, order.GetId(), ageText(order.GetAgeNs()))
	}
	if more := int(e.r.GetOrderCount()) - len(e.r.GetOrders()); more > 0 {
		e.Line("pending: %d more orders", more)
	}
}
