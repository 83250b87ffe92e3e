package render

import (
	"encoding/csv"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// Summaries lists jobs of all kinds, one in each row. Those in trouble come first.
func Summaries(t *Buffer, answer *musterv1.ListJobsResponse, withOwners bool) {
	rows := [][]string{{"JOB", "OWNER", "STATUS", "GPUS", "RANKS/TASKS", "RAN", "LIMIT", "WHERE OR WHY"}}
	for _, job := range troubledFirst(answer.GetJobs()) {
		rows = append(rows, []string{
			JobName(job.Job, job.Generation), job.Owner, EnumText(job.Status, "STATUS_"), unlessZero(job.Gpus), partsText(job), ranText(job),
			LimitText(job.TimeLimitNs), whereOrWhy(job, answer.NowUnixMs),
		})
	}
	if !withOwners {
		for i, row := range rows {
			rows[i] = slices.Delete(row, 1, 2) // the column OWNER
		}
	}
	t.columns(rows)
}

// partsText counts a job's tasks or replicas by state. For a job that is a single world and no
// array, it returns the number of ranks.
func partsText(job *musterv1.JobSummary) string {
	p := job.GetParts()
	parts := p.GetRunning() + p.GetWaiting() + p.GetCompleted() + p.GetFailed() + p.GetStopped()
	isOneGroup := job.GetKind() != musterv1.JobSummary_KIND_ARRAY && parts == 1
	if p == nil || isOneGroup {
		return textIf(job.Ranks > 0, Plural(job.Ranks, "rank"))
	}
	count := func(n uint32, state string) string { return textIf(n > 0, fmt.Sprint(n, " ", state)) }
	return joinGiven(", ", count(p.Running, "run"), count(p.Waiting, "wait"),
		count(p.Completed, "done"), count(p.Failed, "failed"), count(p.Stopped, "stopped"))
}

func ranText(job *musterv1.JobSummary) string {
	return textIf(job.StartedUnixMs != 0 || job.RanNs > 0, RoughText(job.RanNs))
}

// whereOrWhy returns the hosts and step of a live or completed job, and the reason of any other. It
// adds the expected start, trouble and restarts, where they apply.
func whereOrWhy(job *musterv1.JobSummary, nowUnixMs int64) string {
	text := job.Reason
	if job.Status == musterv1.Status_STATUS_LIVE || job.Status == musterv1.Status_STATUS_COMPLETED {
		text = joinGiven("; ", job.Hosts, textIf(job.Step != nil, fmt.Sprint("step ", job.GetStep())))
		text = joinGiven("; ", text, textIf(job.Pull != nil, job.Reason)) // Reason describes the pull of an image.
	}
	p, start := job.Parts, StartClause(job.Forecast, job.StartsByUnixMs, nowUnixMs)
	subject := nextPartText(job.Kind == musterv1.JobSummary_KIND_ARRAY, p.GetRunning()+p.GetCompleted()+p.GetFailed(), p.GetWaiting())
	return joinGiven("; ", textIf(start != "", subject+start), withTrouble(job, text),
		textIf(job.Restarts > 0, Plural(job.Restarts, "restart")))
}

func summaryReason(job *musterv1.JobSummary) string {
	return reasonOrTrouble(&musterv1.Condition{Status: job.Status, Reason: job.Reason}, job.Trouble)
}

func slowText(slow *musterv1.SlowRank) string {
	return textIf(slow != nil, fmt.Sprintf("slow: rank %d on %s costs %d %%",
		slow.GetTorchRank(), slow.GetMachine(), 100*slow.GetCostNs()/max(slow.GetStepNs(), 1)))
}

func idleText(job *musterv1.JobSummary) string {
	part := textIf(job.IdleGpus < job.Gpus, fmt.Sprintf("%d of %d ", job.IdleGpus, job.Gpus))
	return textIf(job.IdleGpus > 0, part+"GPUs idle for "+RoughText(job.GpusIdleNs))
}

func summaryLabels(job *musterv1.JobSummary) string {
	return joinGiven(",", LabelsText(job.Labels), textIf(job.LabelsCut, "..."))
}

// SummariesCSV writes jobs for spreadsheets. Scripts count the columns, so add new ones at the end.
func SummariesCSV(out io.Writer, answer *musterv1.ListJobsResponse) error {
	w := csv.NewWriter(out) // w.Error reports failed writes at the end
	columns := strings.Fields(`job generation owner team status exit_code ranks gpus waiting running completed failed stopped
		submitted started ended ran_seconds limit_seconds restarts gpu_hours peak_memory_bytes hosts labels command reason idle_gpus`)
	_ = w.Write(append(columns, accountColumns("seconds")...))
	at := func(unixMs int64) string { return textIf(unixMs != 0, UTCText(unixMs, time.RFC3339)) }
	for _, j := range answer.GetJobs() {
		var row []string
		cells := []any{
			j.Job, j.Generation, j.Owner, j.Team, EnumText(j.Status, "STATUS_"),
			textIf(j.EndedUnixMs != 0 && !j.Redacted, fmt.Sprint(j.ExitCode)), j.Ranks, j.Gpus,
			j.Parts.GetWaiting(), j.Parts.GetRunning(), j.Parts.GetCompleted(), j.Parts.GetFailed(), j.Parts.GetStopped(),
			at(j.SubmittedUnixMs), at(j.StartedUnixMs), at(j.EndedUnixMs),
			j.RanNs / int64(time.Second), j.TimeLimitNs / int64(time.Second),
			j.Restarts, inHours(1000*j.GpuSeconds, csvHourDigits), j.PeakMemoryBytes,
			j.Hosts, summaryLabels(j), j.Command, summaryReason(j), j.IdleGpus,
		}
		for _, cell := range cells {
			text := fmt.Sprint(cell)
			row = append(row, textIf(text != "", withoutFormula(OneLine(text)))) // OneLine would turn "" into "-".
		}
		_ = w.Write(append(row, accountCells(j.Account, inSeconds)...))
	}
	w.Flush()
	return w.Error()
}

// HistoryRecord describes a job of which only its record in the history is left.
func HistoryRecord(t *Buffer, job *musterv1.JobSummary) {
	at := func(unixMs int64) string { return textIf(unixMs != 0, UTCText(unixMs, "2006-01-02 15:04:05 UTC")) }
	t.Line("job %s, generation %d: %s since %s", job.Job, job.Generation, EnumText(job.Status, "STATUS_"), at(job.EndedUnixMs))
	t.Line("why: %s", OneLine(job.Reason))
	accountLine(t, job.Account, job.Restarts, textIf(job.Parts != nil, allParts(job.Kind == musterv1.JobSummary_KIND_ARRAY)))
	t.Line("note: only its record in the history is left\n")
	givenPairs(t, [][2]string{
		{"Owner", job.Owner}, {"Team", job.Team}, {"Labels", summaryLabels(job)}, {"Program", job.Command},
		{"Size", partsText(job)}, {"GPUs", unlessZero(job.Gpus)}, {"Hosts", job.Hosts},
		{"Submitted", at(job.SubmittedUnixMs)}, {"Started", at(job.StartedUnixMs)}, {"Ran", ranText(job)},
		{"Time limit", LimitText(job.TimeLimitNs)}, {"Restarts", unlessZero(job.Restarts)}, {"Exit code", fmt.Sprint(job.ExitCode)},
		{"GPU hours", textIf(job.GpuSeconds > 0, hoursText(1000*job.GpuSeconds))},
		{"Peak memory", textIf(job.PeakMemoryBytes > 0, MemoryText(job.PeakMemoryBytes))},
	})
}

// FoundSubject returns, for example, "job sweep" or "task sweep-7".
func FoundSubject(found *musterv1.FindJobResponse) string {
	switch {
	case found.Part == nil:
		return "job " + found.Job.GetJob()
	case found.Job.GetKind() == musterv1.JobSummary_KIND_ARRAY:
		return "task " + found.Part.World
	}
	return "replica " + found.Part.World
}

// FoundSentence returns the status of a job, task or replica, such as "task sweep-7 is Pending".
func FoundSentence(found *musterv1.FindJobResponse) string {
	status, why := found.Job.GetStatus(), found.Job.GetReason()
	if p := found.Part; p != nil {
		status = p.Status
		why = textIf(p.Status == musterv1.Status_STATUS_FAILED, fmt.Sprint("exit code ", p.ExitCode))
	}
	why = textIf(status != musterv1.Status_STATUS_COMPLETED, why)
	return OneLine(joinGiven(": ", FoundSubject(found)+" is "+EnumText(status, "STATUS_"), why))
}
