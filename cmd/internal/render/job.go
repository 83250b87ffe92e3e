package render

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// countsHeader names the columns of countColumns.
const countsHeader = "WAITING RUNNING COMPLETED FAILED STOPPED"

// maxListedWorlds bounds the table of a job's worlds, since thousands of tasks may run at once.
const maxListedWorlds = 100

// ConditionText returns the status of a job.
func ConditionText(c *musterv1.Condition) string { return EnumText(c.GetStatus(), "STATUS_") }

// JobHasEnded reports whether a job has ended.
func JobHasEnded(job *musterv1.JobView) bool {
	return HasEnded(&musterv1.WorldView{Condition: job.GetCondition()})
}

// JobTable lists jobs, and counts their replicas or tasks.
func JobTable(t *Buffer, answer *musterv1.JobsResponse) {
	var rows [][]string
	for _, job := range answer.GetJobs() {
		c := job.GetCondition()
		rows = append(rows, slices.Concat(
			[]string{job.GetJob(), ConditionText(c)},
			countColumns(job.GetRoles()...),
			[]string{agoText(answer.GetNowUnixMs(), c.GetSinceUnixMs(), 0), c.GetReason(), job.GetOwner(), job.GetTeam()},
		))
	}
	t.Table("JOB STATUS "+countsHeader+" SINCE REASON OWNER TEAM", rows)
}

// countColumns adds up the replicas of some roles by their states.
func countColumns(roles ...*musterv1.RoleView) []string {
	var sums [5]uint32
	for _, r := range roles {
		for i, n := range [...]uint32{r.GetWaiting(), r.GetRunning(), r.GetCompleted(), r.GetFailed(), r.GetStopped()} {
			sums[i] += n
		}
	}
	var columns []string
	for _, sum := range sums {
		columns = append(columns, fmt.Sprint(sum))
	}
	return columns
}

// JobDetails describes a job with its roles and worlds. failed has the tasks of an array that have
// failed or were stopped.
func JobDetails(t *Buffer, nowUnixMs int64, job *musterv1.JobView, failed []*musterv1.TasksResponse_Task) {
	c, spec := job.GetCondition(), job.GetSpec()
	pairs := [][2]string{
		{"Job", job.GetJob()},
		{"Generation", strconv.FormatUint(job.GetGeneration(), 10)},
		{"Status", ConditionText(c)},
		{"Since", agoText(nowUnixMs, c.GetSinceUnixMs(), 0) + UTCText(c.GetSinceUnixMs(), " ago (2006-01-02 15:04:05 UTC)")},
		{"Reason", c.GetReason()},
	}
	pairs = append(pairs, deferralPairs(job.GetDeferral())...)
	optional := func(name, value string) {
		if value != "" {
			pairs = append(pairs, [2]string{name, value})
		}
	}
	optional("Owner", job.GetOwner())
	optional("Team", job.GetTeam())
	optional("After", dependenciesText(spec))
	optional("Primary", strings.Join(spec.GetPrimary(), ", "))
	optional("Array", arrayText(spec.GetArray()))
	optional("Max failed", unlessZero(spec.GetArray().GetMaxFailed()))
	if job.GetRestarts() > 0 {
		optional("Restarts", fmt.Sprint(job.GetRestarts()))
	}
	for i, role := range spec.GetRoles()[:min(len(spec.GetRoles()), len(job.GetRoles()))] {
		optional("Restart of "+role.Name, roleRestartText(role, job.Roles[i].Restarts, job.Restarts))
	}
	optional("First cause", jobCauseText(job))
	t.Pairs(pairs...)
	t.Line("")
	roleTable(t, job)
	replicaTable(t, job)
	if len(failed) > 0 {
		t.Line("")
		failedTaskTable(t, failed)
	}
	lastOutput(t, OneLine(job.GetFailedWorld())+"/", job.GetFirstCause())
}

// roleRestartText returns what a failure of a role restarts, and how; empty if nothing.
func roleRestartText(role *musterv1.RoleSpec, usedByRole, usedByJob uint32) string {
	var policies []string
	if p := role.GetWorld().GetRestart(); p != nil {
		policies = append(policies, fmt.Sprintf("%s ranks, up to %s, %s",
			strings.ToLower(EnumText(p.Ranks, "RANKS_")), Plural(p.MaxRestarts, "time"), pausesText(p)))
	}
	budget := fmt.Sprintf("the whole job, %d of %d used", usedByRole, role.JobRestarts)
	switch {
	case role.JobRestart != nil:
		policies = append(policies, budget+", "+pausesText(role.JobRestart))
	case role.JobRestarts == 0: // The role never restarts the whole job.
	case usedByRole == 0 && usedByJob > 0: // Version 2 of the rules does not count restarts by role.
		policies = append(policies, "the whole job, up to "+Plural(role.JobRestarts, "time"))
	default:
		policies = append(policies, budget)
	}
	return strings.Join(policies, "; then ")
}

// jobCauseText returns the first cause of a job with its world; empty if there is none.
func jobCauseText(job *musterv1.JobView) string {
	if job.GetFirstCause() == nil {
		return ""
	}
	return OneLine(job.GetFailedWorld()) + ": " + CauseSentence(job.GetFirstCause())
}

func dependenciesText(spec *musterv1.JobSpec) string {
	var items []string
	for _, d := range spec.GetAfter() {
		switch {
		case d.GetOnStart():
			items = append(items, d.GetName()+" (its start)")
		case d.GetAnyEnd():
			items = append(items, d.GetName()+" (any end)")
		case d.GetOnlyFailure():
			items = append(items, d.GetName()+" (only a failure)")
		default:
			items = append(items, d.GetName())
		}
	}
	if spec.GetAfterNamesakes() {
		items = append(items, "its owner's earlier jobs of the same name")
	}
	return strings.Join(items, ", ")
}

func roleTable(t *Buffer, job *musterv1.JobView) {
	var rows [][]string
	for i, role := range job.GetRoles() {
		var spec *musterv1.RoleSpec
		if specs := job.GetSpec().GetRoles(); i < len(specs) {
			spec = specs[i]
		}
		replicas := fmt.Sprint(role.GetReplicas())
		if spec != nil && spec.MinReplicas != nil && !job.GetIsArray() {
			replicas += fmt.Sprintf(" (min %d)", spec.GetMinReplicas())
		}
		var after []string
		for _, condition := range spec.GetAfter() {
			after = append(after, condition.GetRole()+" "+strings.ToLower(EnumText(condition.GetUntil(), "UNTIL_")))
		}
		rows = append(rows, slices.Concat(
			[]string{role.GetName(), replicas},
			countColumns(role),
			[]string{shapeText(spec.GetWorld()), strings.Join(after, ", "), commandText(spec.GetWorld().GetExec())},
		))
	}
	header := "ROLE REPLICAS " + countsHeader + " SHAPE AFTER PROGRAM"
	if job.GetIsArray() {
		header = strings.Replace(header, "REPLICAS", "TASKS", 1)
	}
	t.Table(header, rows)
}

// replicaTable lists the worlds of a job after an empty line, if it has any.
func replicaTable(t *Buffer, job *musterv1.JobView) {
	var rows [][]string
	for _, role := range job.GetRoles() {
		for _, r := range role.GetWorlds() {
			rows = append(rows, []string{r.GetWorld(), role.GetName(), fmt.Sprint(r.GetReplica()), EnumText(r.GetStatus(), "STATUS_")})
		}
	}
	if len(rows) == 0 {
		return
	}
	header := "NAME ROLE REPLICA STATUS"
	if job.GetIsArray() {
		header = "NAME ROLE INDEX STATUS"
	}
	t.Line("")
	t.Table(header, rows[:min(len(rows), maxListedWorlds)])
	if more := len(rows) - maxListedWorlds; more > 0 {
		t.Line("and %d more; 'muster ps %s' lists all", more, job.GetJob())
	}
}

// JobExplanation explains a job, and then some of its worlds.
func JobExplanation(t *Buffer, answer *musterv1.JobsResponse, worlds []*musterv1.ExplainResponse) {
	job := answer.GetJobs()[0]
	c := job.GetCondition()
	t.Line("job %s, generation %d: %s since %s (%s ago)%s", job.GetJob(), job.GetGeneration(), ConditionText(c),
		UTCText(c.GetSinceUnixMs(), "2006-01-02 15:04:05 UTC"), agoText(answer.GetNowUnixMs(), c.GetSinceUnixMs(), 0),
		troubleSuffix(job.GetTrouble()))
	if reason := reasonOrLimit(c, job.GetTrouble(), worlds...); reason != "" {
		t.Line("why: %s", OneLine(reason))
	}
	var started, waiting uint32
	for _, role := range job.GetRoles() {
		started += role.Running + role.Completed + role.Failed
		waiting += role.Waiting
	}
	forecast := WithBegin(job.GetForecast(), job.GetDeferral().GetBeginUnixMs())
	forecastLine(t, nextPartText(job.GetIsArray(), started, waiting), forecast, answer.GetNowUnixMs())
	if cause := jobCauseText(job); cause != "" {
		t.Line("first cause: %s", cause)
		t.WriteString(LastLines(job.GetFirstCause().GetExit()))
	}
	accountLine(t, job.GetAccount(), job.GetRestarts(), allParts(job.GetIsArray()))
	if hosts := job.GetAvoidedHosts(); len(hosts) > 0 {
		t.Line("note: it %s", OneLine(fsm.DescribeAvoided(hosts)))
	}
	if note := job.GetLogFileNote(); note != "" {
		t.Line("note: %s", OneLine(note))
	}
	if age := StalenessText(answer.GetStaleness()); age != "" {
		t.Line("note: %s", age)
	}
	t.Line("")
	roleTable(t, job)
	for _, world := range worlds {
		t.Line("")
		Explanation(t, &musterv1.ExplainRequest{}, world)
	}
}

// JobProcTable lists the procs of the worlds of a view.
func JobProcTable(t *Buffer, view *musterv1.ViewResponse) {
	var rows [][]string
	header := "NAME RANK " + rankHeader + " " + usageHeader
	showsStandby := slices.ContainsFunc(view.GetWorlds(), hasStandby)
	if showsStandby {
		header += standbyHeader
	}
	showsGPUs := slices.ContainsFunc(view.GetWorlds(), hasGPUUsage)
	header += textIf(showsGPUs, gpuUsageHeader)
	for _, world := range view.GetWorlds() {
		worldRows := append(procRows(view, world), absentRows(world)...)
		if showsStandby {
			worldRows = withStandby(worldRows, world)
		}
		if showsGPUs {
			worldRows = withGPUUsage(worldRows, world)
		}
		for _, row := range worldRows {
			rows = append(rows, append([]string{world.GetWorld()}, row...))
		}
	}
	t.Table(header, rows)
}

// replicaText returns the part of a job that a world is, such as: rl, replica 2 of role rollout.
func replicaText(r *musterv1.Replica) string {
	if r.GetIsTask() {
		return fmt.Sprintf("%s, task %d", r.GetJob(), r.GetNumber())
	}
	return fmt.Sprintf("%s, replica %d of role %s", r.GetJob(), r.GetNumber(), r.GetRole())
}
