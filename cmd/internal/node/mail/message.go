package mail

import (
	"cmp"
	"fmt"
	"time"

	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// message is one mail, without its addresses.
type message struct{ id, subject, text string }

// facts is what the state knows for one mail. At most one of job and world is set.
type facts struct {
	*fsm.DueMail
	item    *musterv1.Outbox_Item // one of Items
	cluster string
	job     *musterv1.JobsResponse
	world   *musterv1.ExplainResponse
}

// readFacts returns the facts for one mail of a job. It reads what the team of the job may read,
// and nothing of a private job, since mail leaves the cluster.
func readFacts(s *fsm.State, due *fsm.DueMail, item *musterv1.Outbox_Item) *facts {
	generation := due.Job.Generation
	f := &facts{DueMail: due, item: item, cluster: s.ClusterID()}
	if due.Job.Private {
		return f
	}
	reader := fsm.Rights{Role: musterv1.Grant_ROLE_READER, Team: due.Job.Team}
	if due.Job.Kind == musterv1.JobSummary_KIND_WORLD {
		world, _ := s.Explain(reader, &musterv1.ExplainRequest{World: due.Job.Job})
		if world.GetWorld().GetGeneration() == generation { // or else a later job has taken the name
			world.World.Trouble = s.TroubleOf(generation, nil)
			f.world = world
		}
		return f
	}
	if job := s.Jobs(reader, &musterv1.JobsRequest{Job: due.Job.Job}); len(job.GetJobs()) == 1 {
		job.Jobs[0].Trouble = s.TroubleOf(generation, nil)
		f.job = job
	}
	return f
}

// compose writes the mail. Its text is that of `muster explain`.
func (f *facts) compose(advise Adviser, now time.Time) message {
	const maxTitle = 80
	job := f.Job
	title := []rune(render.OneLine(cmp.Or(job.Batch.GetName(), job.Job)))
	subject := fmt.Sprintf("Muster job %d (%s) %s", job.Generation, string(title[:min(len(title), maxTitle)]), f.news())

	t := &render.Buffer{}
	t.Line("%s.\n", subject)
	switch {
	case f.world != nil:
		f.world.NowUnixMs = now.UnixMilli()
		render.Explanation(t, &musterv1.ExplainRequest{}, advise(f.world).(*musterv1.ExplainResponse))
	case f.job != nil:
		f.job.NowUnixMs = now.UnixMilli()
		f.job.Jobs[0] = advise(f.job.Jobs[0]).(*musterv1.JobView)
		render.JobExplanation(t, f.job, nil)
	case job.Private:
		t.Line("The job is private, so this email contains no details.")
	default:
		t.Line("why: %s", render.OneLine(advise(job).(*musterv1.JobSummary).Reason))
	}
	t.Line("\nFor more, run 'muster explain %s' or 'muster logs %[1]s'.", job.Job)
	return message{id: fmt.Sprintf("%s.%d.%d", f.cluster, job.Generation, f.item.Number), subject: subject, text: t.String()}
}

// news returns what has happened to the job, as the end of a sentence.
func (f *facts) news() string {
	if f.item.RequeuedAtLimit {
		return "has reached its time limit, and starts again"
	}
	switch f.item.Occasion {
	case musterv1.Mail_OCCASION_BEGIN:
		return "has started"
	case musterv1.Mail_OCCASION_HANG:
		return "hangs"
	case musterv1.Mail_OCCASION_REQUEUE:
		return "starts again"
	}
	after := " after " + render.SpanText(time.Duration(f.Job.RanNs))
	switch {
	case f.Job.Status == musterv1.Status_STATUS_COMPLETED:
		return "has completed" + after
	case f.Job.Status == musterv1.Status_STATUS_STOPPED:
		return "was stopped" + after
	case f.Job.Failure == musterv1.Failure_FAILURE_TIME_LIMIT:
		return "has failed at its time limit" + after
	case f.Job.Failure == musterv1.Failure_FAILURE_DEPENDENCY:
		return "has not started, since its dependency cannot be met"
	case f.Job.Failure == musterv1.Failure_FAILURE_HOST:
		return "has failed with its host" + after
	case f.Job.Failure == musterv1.Failure_FAILURE_OUT_OF_MEMORY:
		return "has run out of memory" + after
	}
	return fmt.Sprintf("has failed%s, with exit code %d", after, f.Job.ExitCode)
}
