package diagnose

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Each group stands at its oldest collective that some member has not completed: a wait. A member
// that is absent from one wait may be held up in another one, so it is no cause. The first row that
// applies is the verdict:
//
//	finding                                          verdict
//	the members of a wait differ in their collective mismatch
//	an absent member is in no wait itself            missing
//	a member does not answer                         missing
//	a member is not watched                          nothing is known
//	no member is absent, and all surely stand there  incomplete
//	a member may wait for a peer that is in no wait  nothing is known, but that peer is named
//	no member is absent from a wait                  incomplete
//	an absent member waits for a single peer         missing
//	an absent member may stand outside its own wait  missing
//	all absent members are in other waits            mismatch, since they wait for each other

// Process is a participant with its place in the world.
type Process struct {
	*musterv1.Participant
	WorldRank uint32
	Machine   string
}

// Stall is a world that makes no progress.
type Stall struct {
	Processes []*Process
	// Reported is the rank of the world whose host has reported the stall, which has lasted For.
	Reported uint32
	For      time.Duration
	// IsPrivate keeps the sizes of tensors out of the text.
	IsPrivate bool
	// IsEarly means that no limit has passed, and a wait only nears PyTorch's own timeout.
	IsEarly bool
}

// wait is the collective at which a group stands, and what its members do.
type wait struct {
	group  string
	number uint64
	// Those that have completed it are in no list.
	waiting, absent, silent []*Process
	unseen                  []uint32
}

// maxVisits bounds the members of all waits together.
const maxVisits = 4 * id.MaxProcs

// Verdict returns one without a text if no process is watched, or an early stall is over.
func (s Stall) Verdict() *musterv1.StallVerdict {
	s.Processes = s.training()
	isOver := s.IsEarly && len(only(s.Processes, isFree)) == len(s.Processes)
	if len(s.Processes) == 0 || isOver {
		return &musterv1.StallVerdict{}
	}
	waits, ok := waitsOf(s.Processes)
	if !ok {
		return s.unknown("its processes contradict each other about their ranks")
	}
	if len(waits) == 0 {
		return s.withoutCulprit("no rank is seen to wait in a collective")
	}
	for _, row := range []func(*wait) *musterv1.StallVerdict{
		s.ifDifferent, s.ifAbsent(isFree), s.ifSilent, s.ifUnseen, s.ifAllStandThere,
		s.ifBehindPeer, s.ifAllEntered, s.ifAbsent(isInNoWait), s.ifAbsent((*Process).GetAwaitsPeer),
	} {
		for _, w := range waits {
			if verdict := row(w); verdict != nil {
				return verdict
			}
		}
	}
	return s.crossed(waits[0])
}

// training returns the processes of one training by their ranks, since a world may run several. It
// prefers that of the reported rank, and then one that waits.
func (s Stall) training() []*Process {
	if len(s.Processes) == 0 {
		return nil
	}
	relevance := func(p *Process) (n int) {
		if p.WorldRank == s.Reported {
			n += 2
		}
		if !isInNoWait(p) {
			n++
		}
		return n
	}
	port := slices.MaxFunc(s.Processes, func(a, b *Process) int { return relevance(a) - relevance(b) }).Port
	chosen := only(s.Processes, func(p *Process) bool { return p.Port == port })
	slices.SortStableFunc(chosen, func(a, b *Process) int { return cmp.Compare(a.Rank, b.Rank) })
	return chosen
}

// waitsOf returns the waits, the one with the most waiting members first.
func waitsOf(processes []*Process) (waits []*wait, ok bool) {
	byRank, oldest := map[uint32]*Process{}, map[string]*musterv1.Participant_Group{}
	for _, p := range processes {
		byRank[p.Rank] = p
		for _, g := range p.Groups {
			if known := oldest[g.Name]; g.Pending != nil && (known == nil || g.Pending.Number < known.Pending.Number) {
				oldest[g.Name] = g
			}
		}
	}
	visits := 0
	for _, name := range slices.Sorted(maps.Keys(oldest)) {
		w := &wait{group: name, number: oldest[name].Pending.Number}
		for rank := range id.Ranks(oldest[name].Members) {
			if visits++; visits > maxVisits {
				return nil, false
			}
			w.add(rank, byRank[rank])
		}
		if len(w.waiting) > 0 { // else the group was destroyed
			waits = append(waits, w)
		}
	}
	slices.SortStableFunc(waits, func(a, b *wait) int { return len(b.waiting) - len(a.waiting) })
	return waits, len(byRank) == len(processes)
}

// add puts a member into its list. p is nil if it is not watched.
func (w *wait) add(rank uint32, p *Process) {
	switch {
	case p == nil:
		w.unseen = append(w.unseen, rank)
	case p.Silence != "":
		w.silent = append(w.silent, p)
	case w.groupOf(p).GetEntered() < w.number:
		w.absent = append(w.absent, p)
	case w.collectiveOf(p) != nil && w.collectiveOf(p).Number == w.number:
		w.waiting = append(w.waiting, p)
	}
}

func (w *wait) groupOf(p *Process) *musterv1.Participant_Group {
	for _, g := range p.Groups {
		if g.Name == w.group {
			return g
		}
	}
	return nil
}

func (w *wait) collectiveOf(p *Process) *musterv1.Collective { return w.groupOf(p).GetPending() }

// pendingOf returns the first group in which a process waits; nil if there is none.
func pendingOf(p *Process) *musterv1.Participant_Group {
	for _, g := range p.Groups {
		if g.Pending != nil {
			return g
		}
	}
	return nil
}

func isInNoWait(p *Process) bool { return pendingOf(p) == nil }

func isFree(p *Process) bool { return isInNoWait(p) && !p.AwaitsPeer }

func only(all []*Process, keeps func(*Process) bool) []*Process {
	return slices.DeleteFunc(slices.Clone(all), func(p *Process) bool { return !keeps(p) })
}

// needEqualInputs has the operations whose inputs must agree. Those of others may differ by rank.
var needEqualInputs = []string{"all_reduce", "broadcast", "reduce", "_all_gather_base", "_reduce_scatter_base"}

var shapePattern = regexp.MustCompile(`\[[\d,]*\]`)

// elementsOf returns "[32]" for the shape "[4,8]". Backends see only the number of elements.
func elementsOf(shape string) string {
	elements := uint64(1)
	for text := range strings.SplitSeq(strings.Trim(shape, "[]"), ",") {
		if length, err := strconv.ParseUint(text, 10, 64); err == nil { // a scalar has none
			elements *= length
		}
	}
	return fmt.Sprintf("[%d]", elements)
}

// sides divides the waiting members by their collectives, the largest side first.
func (w *wait) sides() (sides [][]*Process) {
	index := map[string]int{}
	for _, p := range w.waiting {
		c := w.collectiveOf(p)
		key := c.Operation
		if slices.Contains(needEqualInputs, key) {
			key += " " + shapePattern.ReplaceAllStringFunc(c.Inputs, elementsOf)
		}
		if _, isKnown := index[key]; !isKnown {
			index[key] = len(sides)
			sides = append(sides, nil)
		}
		sides[index[key]] = append(sides[index[key]], p)
	}
	slices.SortStableFunc(sides, func(a, b []*Process) int { return len(b) - len(a) })
	return sides
}

func (s Stall) ifDifferent(w *wait) *musterv1.StallVerdict {
	sides := w.sides()
	if len(sides) < 2 {
		return nil
	}
	most, odd := sides[0], sides[len(sides)-1]
	return s.mismatch(odd, w.groupOf(odd[0]), most, w.groupOf(most[0]))
}

func (s Stall) ifAbsent(isCause func(*Process) bool) func(*wait) *musterv1.StallVerdict {
	return func(w *wait) *musterv1.StallVerdict {
		absent := only(w.absent, isCause)
		// Each may wait for a silent peer in a way that is not recorded. Many silent ones rather wait
		// for the absent, with the interpreter's lock.
		if len(w.silent) > 0 && len(w.silent) <= len(absent) {
			return s.missing(slices.Concat(w.silent, absent), ofSilent, w)
		}
		return s.missing(absent, "never entered", w)
	}
}

const ofSilent = "never entered or never finished"

func (s Stall) ifSilent(w *wait) *musterv1.StallVerdict {
	return s.missing(w.silent, ofSilent, w)
}

func (s Stall) ifUnseen(w *wait) *musterv1.StallVerdict {
	if len(w.unseen) == 0 {
		return nil
	}
	return s.unseen(w)
}

func (s Stall) ifAllStandThere(w *wait) *musterv1.StallVerdict {
	if slices.ContainsFunc(w.waiting, (*Process).GetAwaitsPeer) {
		return nil
	}
	return s.ifAllEntered(w)
}

// ifBehindPeer spares the stages of a pipeline that wait for a rank outside their group.
func (s Stall) ifBehindPeer(w *wait) *musterv1.StallVerdict {
	mayAwaitPeer := slices.ContainsFunc(slices.Concat(w.waiting, w.absent), (*Process).GetAwaitsPeer)
	if !mayAwaitPeer || !slices.ContainsFunc(s.Processes, isFree) {
		return nil
	}
	return s.withoutCulprit(w.name() + " may be held up by a send or a receive")
}

func (s Stall) ifAllEntered(w *wait) *musterv1.StallVerdict {
	if len(w.absent) > 0 {
		return nil
	}
	return s.incomplete(w)
}

// crossed is the verdict on a wait whose absent members all wait in other groups.
func (s Stall) crossed(w *wait) *musterv1.StallVerdict {
	other := pendingOf(w.absent[0])
	elsewhere := only(w.absent, func(p *Process) bool { return pendingOf(p).Name == other.Name })
	return s.mismatch(elsewhere, other, w.waiting, w.groupOf(w.waiting[0]))
}
