package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A verdict names ranks as PyTorch numbers them, since the program's own output does.

// maxRuns bounds a list of ranks in a sentence, in bytes of its encoding.
const maxRuns = 16

// missing returns nil without culprits.
func (s Stall) missing(culprits []*Process, what string, w *wait) *musterv1.StallVerdict {
	if len(culprits) == 0 {
		return nil
	}
	waiting := describeRanks(ranksOf(w.waiting))
	if n := len(w.waiting); n > 1 && n+len(culprits) == len(s.Processes) {
		waiting = fmt.Sprintf("the other %d ranks", n)
	}
	first := culprits[0]
	subject := "it"
	if len(culprits) > 1 {
		subject = fmt.Sprint("rank ", first.Rank)
	}
	verdict := &musterv1.StallVerdict{
		Kind: musterv1.StallVerdict_KIND_MISSING, Rank: blamed(culprits), Stack: first.Stack,
		Text: fmt.Sprintf("%s %s %s, in which %s waited for %v", describe(culprits), what, w.name(), waiting, s.For),
		Code: lineOf(w.waiting[0]),
	}
	switch {
	case first.Silence != "":
		verdict.Code += fmt.Sprintf("; %s %s", subject, first.Silence)
	case first.Line != "":
		verdict.Code += fmt.Sprintf("; %s was in %s, %s", subject, first.Line, first.Function)
	}
	return verdict
}

// blamed returns the rank of the world that stands for some processes; nil if their hosts differ.
func blamed(culprits []*Process) *uint32 {
	if slices.ContainsFunc(culprits, func(p *Process) bool { return p.Machine != culprits[0].Machine }) {
		return nil
	}
	return &culprits[0].WorldRank
}

// mismatch blames the odd side only if it is the smaller one.
func (s Stall) mismatch(
	odd []*Process, oddGroup *musterv1.Participant_Group, most []*Process, mostGroup *musterv1.Participant_Group,
) *musterv1.StallVerdict {
	entered := func(g *musterv1.Participant_Group) string {
		text := nameOf(g.Pending)
		if g.Pending.Inputs != "" && !s.IsPrivate {
			text += " with " + g.Pending.Inputs
		}
		if oddGroup.Name != mostGroup.Name {
			text += " in group " + g.Name
		}
		return text
	}
	verdict := &musterv1.StallVerdict{
		Kind: musterv1.StallVerdict_KIND_MISMATCH, Stack: odd[0].Stack,
		Text: fmt.Sprintf("%s entered %s, but %s entered %s, and they waited for %v",
			describe(odd), entered(oddGroup), describe(most), entered(mostGroup), s.For),
	}
	if odd[0].Line != "" && most[0].Line != "" {
		verdict.Code = fmt.Sprintf(" (%s against %s)", odd[0].Line, most[0].Line)
	}
	if len(odd) < len(most) {
		verdict.Rank = blamed(odd)
	}
	return verdict
}

func (s Stall) incomplete(w *wait) *musterv1.StallVerdict {
	return &musterv1.StallVerdict{
		Kind: musterv1.StallVerdict_KIND_INCOMPLETE, Code: lineOf(w.waiting[0]), Stack: w.waiting[0].Stack,
		Text: fmt.Sprintf("all ranks of its group entered %s, yet %s waited in it for %v, "+
			"which points at the network or a GPU", w.name(), describe(w.waiting), s.For),
	}
}

func (s Stall) unknown(why string) *musterv1.StallVerdict {
	return &musterv1.StallVerdict{Text: fmt.Sprintf("no progress for %v, and the cause is not known: %s", s.For, why)}
}

func (s Stall) unseen(w *wait) *musterv1.StallVerdict {
	verdict := s.unknown(fmt.Sprintf("%s may have ended or be unwatched, and %s waited in %s",
		describeRanks(w.unseen), describe(w.waiting), w.name()))
	verdict.Code, verdict.Stack = lineOf(w.waiting[0]), w.waiting[0].Stack
	return verdict
}

// maxPlaces bounds the lines of code in a verdict without a culprit.
const maxPlaces = 2

// withoutCulprit names a process that does not answer, or else where those are that await nothing.
func (s Stall) withoutCulprit(why string) *musterv1.StallVerdict {
	verdict := s.unknown(why)
	silent := only(s.Processes, func(p *Process) bool { return p.Silence != "" })
	if len(silent) > 0 {
		verdict.Text += fmt.Sprintf("; %s %s", describe(silent[:1]), silent[0].Silence)
		verdict.Stack = silent[0].Stack
		return verdict
	}
	examples := onePerLine(only(s.Processes, isFree))
	if len(examples) == 0 {
		examples = onePerLine(s.Processes)
	}
	verdict.Stack = examples[0].Stack
	for _, p := range examples[:min(len(examples), maxPlaces)] {
		if p.Line != "" {
			verdict.Code += fmt.Sprintf("; rank %d was in %s, %s", p.Rank, p.Line, p.Function)
		}
	}
	return verdict
}

// onePerLine returns a process for each line of code. The rarest line comes first, since many ranks
// wait for one.
func onePerLine(processes []*Process) (examples []*Process) {
	count := map[string]int{}
	for _, p := range processes {
		if count[p.Line] == 0 {
			examples = append(examples, p)
		}
		count[p.Line]++
	}
	slices.SortStableFunc(examples, func(a, b *Process) int { return count[a.Line] - count[b.Line] })
	return examples
}

func (w *wait) name() string { return nameOf(w.collectiveOf(w.waiting[0])) }

// nameOf returns, for example: all_reduce 18,211.
func nameOf(c *musterv1.Collective) string {
	number := fmt.Sprint(c.Number)
	for i := len(number) - 3; i > 0; i -= 3 {
		number = number[:i] + "," + number[i:]
	}
	return strings.TrimLeft(c.Operation, "_") + " " + number
}

func lineOf(p *Process) string {
	if p.Line == "" {
		return ""
	}
	return " (" + p.Line + ")"
}

// describe returns, for example: ranks 4-7 on gpu02. It names only a host that all share.
func describe(processes []*Process) string {
	text := describeRanks(ranksOf(processes))
	if blamed(processes) != nil {
		text += " on " + processes[0].Machine
	}
	return text
}

func ranksOf(processes []*Process) (ranks []uint32) {
	for _, p := range processes {
		ranks = append(ranks, p.Rank)
	}
	slices.Sort(ranks)
	return ranks
}

func describeRanks(ranks []uint32) string {
	if len(ranks) == 1 {
		return fmt.Sprint("rank ", ranks[0])
	}
	first, left := id.CutRuns(id.AppendRuns(nil, ranks), maxRuns)
	if left > 0 {
		return fmt.Sprintf("ranks %s and %d more", id.FormatRuns(first), left)
	}
	return "ranks " + id.FormatRuns(first)
}
