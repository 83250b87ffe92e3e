package fsm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// An ended world keeps the outcome of each rank, in parts of a few bytes per rank (see
// world_outcomes_part.go).

const (
	// maxOutcomeBytes limits the encoded outcomes of all worlds. One world may use half of it, which
	// is enough for a million ranks.
	maxOutcomeBytes = 32 << 20
	// maxDetailed is how many failed ranks of a world keep their own cause and last lines.
	maxDetailed = 100
	// maxBriefFailure limits Exit.failure of the other ranks, in bytes.
	maxBriefFailure = 128
)

// outcomeTable has the outcomes of ended worlds, by generation.
type outcomeTable struct {
	worlds map[uint64]worldOutcomes
	bytes  int
}

type worldOutcomes struct {
	parts []*musterv1.EndedRanks // in order of rank; shared with frozen states
	bytes int
}

func (t *outcomeTable) add(p *musterv1.EndedRanks) {
	o, size := t.worlds[p.Generation], proto.Size(p)
	t.worlds[p.Generation] = worldOutcomes{append(o.parts, p), o.bytes + size}
	t.bytes += size
}

func (t *outcomeTable) drop(generation uint64) {
	t.bytes -= t.worlds[generation].bytes
	delete(t.worlds, generation)
}

// from returns the parts of a world from the one that can have a rank.
func (t *outcomeTable) from(generation uint64, rank uint32) []*musterv1.EndedRanks {
	parts := t.worlds[generation].parts
	i, found := slices.BinarySearchFunc(parts, rank, func(p *musterv1.EndedRanks, rank uint32) int { return cmp.Compare(firstRank(p), rank) })
	if !found {
		i = max(i-1, 0)
	}
	return parts[i:]
}

// keepOutcomes stores the outcomes of the ranks of w, which ends now.
func (s *State) keepOutcomes(w *world) {
	p, detailed := newPacker(w.rec.Generation), 0
	store := func() {
		part := p.finish()
		s.outcomes.add(part)
		s.entry.digest.message(part)
	}
	for _, slot := range w.members.from(0) {
		if p.full() {
			if store(); s.outcomes.worlds[w.rec.Generation].bytes >= maxOutcomeBytes/2 {
				return
			}
		}
		rec := s.recs.at(slot)
		f, sinceMs := fateOf(rec), rec.extras().sinceMs
		switch c := w.rec.FirstCause; {
		case c.GetExit() != nil && c.Rank == rec.rank && exitKeyOf(c.Exit) == f.exit: // it is Stopped if it was blamed later
			f.health, f.cause = musterv1.Health_HEALTH_FAILED, clip(s.describeEnd(w, rec.extras().exit))
		case !hasBegun(rec) && rec.order == 0:
			f.health, f.cause, sinceMs = musterv1.Health_HEALTH_STOPPED, "it was not started", s.entry.wallMs
		case rec.isAlive() || !hasBegun(rec):
			f.health, f.cause, sinceMs = musterv1.Health_HEALTH_STOPPED, "its end was not reported", s.entry.wallMs
		case rec.health == musterv1.Health_HEALTH_FAILED && detailed < maxDetailed:
			detailed++
		default:
			f = f.brief()
		}
		p.add(rec, f, sinceMs)
	}
	if w.members.len() > 0 {
		store()
	}
}

// brief returns a fate without the texts in which ranks differ.
func (f fate) brief() fate {
	f.lastLines, f.exit.failure = "", clipTo(f.exit.failure, maxBriefFailure)
	if f.health == musterv1.Health_HEALTH_FAILED {
		f.cause = "failed"
	}
	return f
}

// correctOutcome stores an exit that a host reports after the end of the world.
func (s *State) correctOutcome(w *musterv1.WorldRecord, rank uint32, exit *musterv1.Exit) {
	if s.outcomeOf(w, rank) == nil {
		return
	}
	old, p := s.outcomes.from(w.Generation, rank)[0], newPacker(w.Generation)
	for rec := range unpack(w, old, 0) {
		f := fateOf(rec)
		if rec.rank == rank {
			rec.setExit(exit) // for its usage
			f = fate{health: musterv1.Health_HEALTH_STOPPED, state: musterv1.Assignment_STATE_ENDED, exit: exitKeyOf(exit), cause: "its end was reported late"}.brief()
		}
		p.add(rec, f, rec.extras().sinceMs)
	}
	part, o := p.finish(), s.outcomes.worlds[w.Generation]
	if proto.Size(part) > maxPartBytes {
		return
	}
	parts, grown := slices.Clone(o.parts), proto.Size(part)-proto.Size(old)
	parts[slices.Index(parts, old)] = part
	s.outcomes.worlds[w.Generation] = worldOutcomes{parts, o.bytes + grown}
	s.outcomes.bytes += grown
	s.entry.digest.message(part)
	s.dropSurplusOutcomes()
}

// dropSurplusOutcomes keeps the limit. It drops the oldest outcomes of the team that has the most.
func (s *State) dropSurplusOutcomes() {
	if s.outcomes.bytes <= maxOutcomeBytes {
		return
	}
	held, oldest := map[string]int{}, map[string][]uint64{}
	var teams []string
	for _, rec := range s.ended {
		if oldest[rec.Team] == nil {
			teams = append(teams, rec.Team)
		}
		held[rec.Team] += s.outcomes.worlds[rec.Generation].bytes
		oldest[rec.Team] = append(oldest[rec.Team], rec.Generation)
	}
	for s.outcomes.bytes > maxOutcomeBytes {
		team := slices.MaxFunc(teams, func(a, b string) int { return cmp.Compare(held[a], held[b]) })
		generation := oldest[team][0]
		held[team], oldest[team] = held[team]-s.outcomes.worlds[generation].bytes, oldest[team][1:]
		s.outcomes.drop(generation)
		s.entry.digest.dropped("outcomes", &musterv1.EndedRanks{Generation: generation})
	}
}

// outcomesFrom yields the ranks of an ended world, from one on.
func (s *State) outcomesFrom(w *musterv1.WorldRecord, from uint32) iter.Seq[*record] {
	return func(yield func(*record) bool) {
		for _, part := range s.outcomes.from(w.Generation, from) {
			for rec := range unpack(w, part, from) {
				if !yield(rec) {
					return
				}
			}
		}
	}
}

// outcomeOf returns a rank of an ended world; nil if it is not kept.
func (s *State) outcomeOf(w *musterv1.WorldRecord, rank uint32) *record {
	for rec := range s.outcomesFrom(w, rank) {
		if rec.rank == rank {
			return rec
		}
		break
	}
	return nil
}

// checkOutcomes checks that only ended worlds have outcomes, within the limit. The loader checks
// each part.
func (s *State) checkOutcomes() error {
	bytes := 0
	for _, rec := range s.ended {
		bytes += s.outcomes.worlds[rec.Generation].bytes
	}
	if bytes != s.outcomes.bytes || bytes > maxOutcomeBytes {
		return fmt.Errorf("the outcomes of ended worlds have %d bytes, counted %d, at most %d", bytes, s.outcomes.bytes, maxOutcomeBytes)
	}
	return nil
}

// endedRanks loads a part of the outcomes of a world.
func (l *loader) endedRanks(p *musterv1.EndedRanks) error {
	next := uint32(0)
	if parts := l.s.outcomes.worlds[p.Generation].parts; len(parts) > 0 {
		for _, to := range id.Intervals(parts[len(parts)-1].Ranks) {
			next = to
		}
	}
	if !l.endedGenerations[p.Generation] || !isPart(p) || firstRank(p) < next {
		return fmt.Errorf("%w: outcomes of ranks that are malformed, or of a world that has not ended", ErrStateFile)
	}
	l.s.outcomes.add(p)
	return nil
}

// This file encodes and decodes musterv1.EndedRanks.

const (
	maxPartRanks = 256      // so that an index takes one byte
	maxPartTexts = 64 << 10 // bytes after which a part takes no more ranks
	maxPartBytes = 2 * maxPartTexts
)

// fate is a comparable form of musterv1.EndedRanks_Fate.
type fate struct {
	health           musterv1.Health
	state            musterv1.Assignment_State
	exit             exitKey
	cause, lastLines string
}

func fateOf(rec *record) fate {
	x := rec.extras()
	return fate{rec.health, rec.assigned(), exitKeyOf(x.exit), x.cause, x.exit.GetLastLines()}
}

// rankNumbers are the incarnation, the spawn order and the time of a rank.
type rankNumbers [3]int64

// packer builds the parts of one world.
type packer struct {
	part  *musterv1.EndedRanks
	ranks []uint32
	fates []fate
	last  rankNumbers
	texts int // bytes

	lastUsage usageNumbers
	hasUsage  bool // some rank of the part has one
}

func newPacker(generation uint64) *packer {
	return &packer{part: &musterv1.EndedRanks{Generation: generation}}
}

func (p *packer) full() bool { return len(p.ranks) == maxPartRanks || p.texts >= maxPartTexts }

// add adds a rank that is greater than the earlier ones.
func (p *packer) add(rec *record, f fate, sinceMs int64) {
	p.ranks = append(p.ranks, rec.rank)
	if addIndexed(&p.fates, &p.part.FateIndexes, f) {
		p.texts += len(f.cause) + len(f.lastLines) + len(f.exit.failure)
	}
	if addIndexed(&p.part.Machines, &p.part.MachineIndexes, rec.machine()) {
		p.texts += len(rec.machine())
	}
	numbers := rankNumbers{int64(rec.incarnation), int64(rec.order), sinceMs}
	for i, n := range numbers {
		p.part.Numbers = binary.AppendVarint(p.part.Numbers, n-p.last[i])
	}
	p.last = numbers
	usage := usageNumbersOf(rec.extras().exit)
	for i, n := range usage {
		p.part.Usages = binary.AppendVarint(p.part.Usages, n-p.lastUsage[i])
	}
	p.lastUsage, p.hasUsage = usage, p.hasUsage || usage != usageNumbers{}
}

// addIndexed appends the index of v in a table, and reports whether the table has grown. Equal
// values are mostly adjacent, so it only searches the latest ones.
func addIndexed[T comparable](table *[]T, indexes *[]byte, v T) bool {
	const searched = 16
	n := len(*table)
	for i := n - 1; i >= max(n-searched, 0); i-- {
		if (*table)[i] == v {
			*indexes = append(*indexes, byte(i))
			return false
		}
	}
	*table, *indexes = append(*table, v), append(*indexes, byte(n))
	return true
}

// finish returns the part, and begins the next one.
func (p *packer) finish() *musterv1.EndedRanks {
	part := p.part
	part.Ranks = id.AppendRuns(nil, p.ranks)
	if !p.hasUsage {
		part.Usages = nil
	}
	for _, f := range p.fates {
		exit := f.exit.message()
		if exit != nil {
			exit.LastLines = f.lastLines
		}
		part.Fates = append(part.Fates, &musterv1.EndedRanks_Fate{Health: f.health, State: f.state, Cause: f.cause, Exit: exit})
	}
	*p = packer{part: &musterv1.EndedRanks{Generation: part.Generation}, ranks: p.ranks[:0], fates: p.fates[:0]}
	return part
}

// unpack yields the ranks in a part of w from one on, as new records.
func unpack(w *musterv1.WorldRecord, p *musterv1.EndedRanks, from uint32) iter.Seq[*record] {
	return func(yield func(*record) bool) {
		var numbers rankNumbers
		var usage usageNumbers
		i, left, usages := -1, p.Numbers, p.Usages
		for rank := range id.Ranks(p.Ranks) {
			left, usages = addDifferences(numbers[:], left), addDifferences(usage[:], usages)
			if i++; rank < from {
				continue
			}
			f := p.Fates[p.FateIndexes[i]]
			exit := f.Exit
			if exit != nil && usage != (usageNumbers{}) {
				exit = proto.CloneOf(exit)
				exit.Usage = usage.message()
			}
			if !yield(&record{
				worldName: &w.World, rank: rank, machineName: &p.Machines[p.MachineIndexes[i]], health: f.Health, run: uint8(f.State),
				incarnation: uint64(numbers[0]), order: uint64(numbers[1]), extra: &extras{cause: f.Cause, exit: exit, sinceMs: numbers[2]},
			}) {
				return
			}
		}
	}
}

// addDifferences adds the next varint to each of some numbers, and returns the rest. It changes
// nothing if there are none.
func addDifferences(numbers []int64, varints []byte) []byte {
	for i := range numbers {
		difference, size := binary.Varint(varints)
		numbers[i], varints = numbers[i]+difference, varints[size:]
	}
	return varints
}

// countVarints returns -1 if one is malformed.
func countVarints(varints []byte) (count int) {
	for ; len(varints) > 0; count++ {
		_, size := binary.Varint(varints)
		if size <= 0 {
			return -1
		}
		varints = varints[size:]
	}
	return count
}

func firstRank(p *musterv1.EndedRanks) uint32 {
	gap, _ := binary.Uvarint(p.Ranks)
	return uint32(gap)
}

// isPart reports whether a part from a file is well formed and within its bounds.
func isPart(p *musterv1.EndedRanks) bool {
	ranks, numbers := 0, countVarints(p.Numbers)
	for from, to := range id.Intervals(p.Ranks) {
		ranks += int(to - from)
	}
	if len(p.Usages) > 0 && countVarints(p.Usages) != ranks*len(usageNumbers{}) {
		return false
	}
	index := func(indexes []byte, n int) bool {
		return len(indexes) == ranks && int(slices.Max(indexes)) < n && n <= ranks
	}
	return id.CheckRuns(p.Ranks) == nil && ranks > 0 && ranks <= maxPartRanks && numbers == ranks*len(rankNumbers{}) &&
		index(p.FateIndexes, len(p.Fates)) && index(p.MachineIndexes, len(p.Machines)) && proto.Size(p) <= maxPartBytes
}
