package fsm_test

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// listQuery plays one of these queries, which take as=CALLER:
//
//	list [PATTERN …] [since=1h mine=yes owner=O team=T status=S label=k:v generations=1,2]
//	find NAME [generation=N tasks=yes typed=yes]
func (s *script) listQuery(rights fsm.Rights, verb string, args []string, o options) string {
	if verb == "find" {
		found, refusal := s.State.FindJob(rights, &musterv1.FindJobRequest{Name: args[0], Generation: o.number("generation", 0), WithTasks: o.has("tasks")})
		switch p := found.GetPart(); {
		case refusal != nil:
			return refusal.Message
		case o.has("typed"):
			v := found.Job
			return fmt.Sprintf("%s (%d) by %q: %v, %v", v.Job, v.Generation, v.Submitter, v.Failure, v.Obstacle)
		case p != nil:
			return fmt.Sprintf("%s (%d) of %s: %s, code %d", p.World, p.Generation, found.Job.Job, fsm.StatusName(p.Status), p.ExitCode)
		}
		return printSummary(found.Job)
	}
	since, _ := time.ParseDuration(o["since"])
	q := &musterv1.ListJobsRequest{
		Patterns: args, EndedWithinNs: int64(since), Mine: o.has("mine"), Owner: o["owner"], Team: o["team"],
		Labels: s.upsert("", o).Labels,
	}
	for _, name := range list(o["status"]) {
		q.Statuses = append(q.Statuses, musterv1.Status(musterv1.Status_value["STATUS_"+strings.ToUpper(name)]))
	}
	for _, generation := range list(o["generations"]) {
		q.Generations = append(q.Generations, uint64(atou(generation)))
	}
	names, _, refusal := listNames(s.State, rights, q, s.Seal().WallMs)
	return cmp.Or(refusal.GetMessage(), strings.Join(names, " "), "none")
}

// listNames reads all pages of a listing.
func listNames(s *fsm.State, r fsm.Rights, q *musterv1.ListJobsRequest, nowMs int64) (names []string, steps int, _ *musterv1.Refusal) {
	for {
		l, refusal := fsm.NewJobList(q, nowMs)
		if refusal != nil {
			return nil, 0, refusal
		}
		for more := true; more; steps++ {
			more = s.ListJobs(r, l)
		}
		page := l.Answer()
		for _, v := range page.Jobs {
			names = append(names, v.Job)
		}
		if q.PageToken = page.NextPageToken; q.PageToken == "" {
			return names, steps, nil
		}
	}
}

func printSummary(v *musterv1.JobSummary) string {
	after := func(ms int64) any {
		if ms == 0 {
			return "-"
		}
		return time.Duration(ms-v.SubmittedUnixMs) * time.Millisecond
	}
	text := fmt.Sprintf("%s (%d) %s, code %d: %s\n", v.Job, v.Generation, fsm.StatusName(v.Status), v.ExitCode, v.Reason)
	text += fmt.Sprintf("  %s: %d ranks, %d GPUs on %q; start %v, end %v, ran %v; %d restarts, %d GPU seconds, peak %d MiB\n",
		v.Command, v.Ranks, v.Gpus, v.Hosts, after(v.StartedUnixMs), after(v.EndedUnixMs), time.Duration(v.RanNs),
		v.Restarts, v.GpuSeconds, v.PeakMemoryBytes>>20)
	if p := v.Parts; p != nil {
		text += fmt.Sprintf("  %d waiting, %d running, %d completed, %d failed, %d stopped\n",
			p.Waiting, p.Running, p.Completed, p.Failed, p.Stopped)
	}
	if v.OnlyHistory {
		text += "  only in the history"
	}
	return text
}
