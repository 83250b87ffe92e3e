package server

import (
	"fmt"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/form"
	"muster/transport/rpcstatus"
)

func batchAdvice(text string) string {
	return form.BatchAdvice(text)
}

// advisedRefusal rewords the refusal to repeat, requeue or change a job, if it names a flag.
func (s *Server) advisedRefusal(req any, err error) error {
	refusal := rpcstatus.Refusal(err)
	if refusal.GetReason() != musterv1.Reason_REASON_CONTRADICTS || !strings.Contains(refusal.Message, "--") {
		return err
	}
	var job *musterv1.JobSummary
	switch q := req.(type) {
	case *musterv1.UpsertWorldRequest:
		if q.Again { // otherwise a job of that name is another one
			job = s.summaryOf(q.GetSpec().GetWorld(), q.EndedGeneration)
		}
	case *musterv1.ChangeJobRequest:
		job = s.summaryOf(q.Job, q.Generation)
	case *musterv1.RestartRequest:
		if q.Requeue {
			job = s.summaryOf(q.World, 0)
		}
	}
	caller, _ := fsm.LabelValue(job.GetLabels(), fsm.AttendedLabel)
	switch {
	case refusal.Field == "requeue" && whyNotAgain[caller] != "":
		refusal.Message = fmt.Sprintf("cannot requeue job %s: %s", job.Job, whyNotAgain[caller])
	case s.isOfBatchJob(job):
		refusal.Message = batchAdvice(refusal.Message)
	default:
		return err
	}
	return rpcstatus.Error(refusal)
}

// visitFailure also finds the failure of a private job, which the rules add to its last lines.
func visitFailure(exit *musterv1.Exit, visit func(*string)) {
	visit(&exit.Failure)
	start := strings.LastIndexByte(exit.LastLines, '\n') + 1
	line := exit.LastLines[start:]
	if !strings.HasSuffix(exit.Failure, "private") || !strings.HasPrefix(line, "muster: ") {
		return
	}
	visit(&line)
	if line != exit.LastLines[start:] { // an unchanged exit may belong to the state
		exit.LastLines = exit.LastLines[:start] + line
	}
}

// rewordForJob changes a refusal to read the output of a world so that it speaks of a job.
func rewordForJob(message string) string {
	return strings.Replace(message, " of world ", " of job ", 1)
}

// isVagueQueueNote reports whether a note of the state only says less than the leader's will.
func isVagueQueueNote(note string) bool { return note == "it "+fsm.WaitsForTurn }
