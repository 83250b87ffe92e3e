package render

import (
	"cmp"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// This file arranges the cluster's sentences for display. It decides nothing else by them.

// cutStuckPlace splits a cause before the place in the code where a rank was stuck.
func cutStuckPlace(text string) (sentence, where string, found bool) {
	sentence, where, found = strings.Cut(text, "); it was ")
	if !found {
		return text, "", false
	}
	return sentence + ")", "it was " + where, true
}

// quotedVerdict returns the end of a cause's text if that is a verdict on collectives. The rank
// that has failed may only have waited for the one that it names.
func quotedVerdict(cause *musterv1.Cause) string {
	i := strings.LastIndex(cause.GetText(), "; before that, ")
	if i < 0 {
		return ""
	}
	return OneLine(cause.Text[i:])
}

// gpuCauseSentence describes a failure that involves a GPU fault. If the text has the form
// "FAILURE, and GPU ...", it rewords FAILURE like any other cause, and keeps the part on the GPU.
func gpuCauseSentence(c *musterv1.Cause) string {
	i := strings.LastIndex(c.Text, fsm.GPUCauseSeparator+"GPU ")
	if i < 0 {
		return OneLine(c.Text)
	}
	// Omits AtNs, AtUnixMs, Fault, Caller, Number, Gpu, Detail.
	withoutGPU := &musterv1.Cause{Rank: c.Rank, Machine: c.Machine, Exit: c.Exit, Text: c.Text[:i]}
	return CauseSentence(withoutGPU) + OneLine(c.Text[i:])
}

// reasonOrTrouble returns why a job has its status. Trouble replaces the reason of a Live job,
// which only says that its ranks run, and else precedes the reason.
func reasonOrTrouble(c *musterv1.Condition, trouble *musterv1.Trouble) string {
	finding := cmp.Or(trouble.GetText(), troubleWord(trouble))
	switch {
	case strings.Contains(c.GetReason(), finding): // as it does without trouble
		return c.GetReason()
	case c.GetStatus() == musterv1.Status_STATUS_LIVE:
		return finding
	}
	return joinGiven("; ", finding, c.GetReason())
}

// withTrouble puts the trouble of a job before the rest of its cell in a list. Idle GPUs and a slow
// rank have shorter forms.
func withTrouble(job *musterv1.JobSummary, rest string) string {
	trouble := job.Trouble
	marked := joinGiven("; ", idleText(job), slowText(job.Slow), rest)
	switch kind := trouble.GetKind(); {
	case trouble == nil:
		return marked
	case trouble.Text == "":
		return joinGiven("; ", troubleWord(trouble), rest)
	case kind == musterv1.Trouble_KIND_IDLE && job.IdleGpus > 0, kind == musterv1.Trouble_KIND_SLOW && job.Slow != nil:
		return marked
	case strings.HasPrefix(rest, trouble.Text):
		return troubleWord(trouble) + ": " + rest
	case strings.Contains(rest, trouble.Text): // the reason introduces it in its own words
		return marked
	}
	return joinGiven("; ", troubleText(trouble), marked)
}

// namesForJobs rewords the names that a plan shares with `muster world get`.
var namesForJobs = strings.NewReplacer("Devices per proc", "Own GPUs per rank", "per proc", "per rank")
