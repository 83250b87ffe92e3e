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

// An ended world has no members, but it keeps the outcome of each rank: how, where and when the
// rank has ended. These outcomes have nothing to do with the Outcome of a command.
//
// A world may have a million ranks, so an outcome takes only a few bytes. Outcomes are packed into
// parts (musterv1.EndedRanks) of up to 256 ranks. A part stores:
//
//	the ranks   as runs of consecutive ranks
//	fates       in a table, with one byte for each rank as an index; a fate is how a rank has ended
//	machines    likewise
//	numbers     incarnation, spawn order and time, as varints of the differences between ranks
//	usages      peak memory and processor time, likewise; omitted if no rank has a usage
//
// Three limits bound the size:
//
//   - Only maxDetailedFailures failed ranks of a world keep their own texts. The other fates are
//     brief, so that many ranks share one.
//   - A world stores no further parts once it has half of maxOutcomeBytes. Its remaining ranks have
//     no outcome.
//   - Beyond maxOutcomeBytes in all, old worlds lose their outcomes, but keep their records.
//
// A stored part never changes, since snapshots share it. store_outcomes_test.go tests the encoding
// and the limits.

const (
	// maxOutcomeBytes limits the encoded outcomes of all worlds. One world may use half of it, which
	// is enough for a million ranks.
	maxOutcomeBytes = 32 << 20
	// maxDetailedFailures is how many failed ranks of a world keep their own cause and last lines.
	maxDetailedFailures = 100
	// maxBriefFailure limits Exit.failure of the other ranks, in bytes.
	maxBriefFailure = 128
)

// outcomeTable has the outcomes of ended worlds.
type outcomeTable struct {
	worlds map[uint64]worldOutcomes // by generation
	bytes  int                      // the encoded size of all parts
}

// worldOutcomes has the outcomes of one world.
type worldOutcomes struct {
	parts []*musterv1.EndedRanks // in order of rank; shared with frozen states
	bytes int                    // their encoded size
}

// add appends a part to the outcomes of its world. Its ranks must follow those of earlier parts.
func (t *outcomeTable) add(part *musterv1.EndedRanks) {
	size := proto.Size(part)
	outcomes := t.worlds[part.Generation]
	outcomes.parts = append(outcomes.parts, part)
	outcomes.bytes += size
	t.worlds[part.Generation] = outcomes
	t.bytes += size
}

// drop removes the outcomes of a world, if it has any.
func (t *outcomeTable) drop(generation uint64) {
	t.bytes -= t.worlds[generation].bytes
	delete(t.worlds, generation)
}

// from returns the parts of a world, beginning with the part that would contain a rank.
func (t *outcomeTable) from(generation uint64, rank uint32) []*musterv1.EndedRanks {
	parts := t.worlds[generation].parts
	i, found := slices.BinarySearchFunc(parts, rank, func(part *musterv1.EndedRanks, rank uint32) int {
		return cmp.Compare(firstRank(part), rank)
	})
	if !found { // No part begins with the rank, so the preceding part may contain it.
		i = max(i-1, 0)
	}
	return parts[i:]
}

// keepOutcomes stores the outcomes of the ranks of w, which is ending. The first case that applies
// decides the fate of a rank.
func (s *State) keepOutcomes(w *world) {
	if end := w.knownEnd; end != nil { // The members are those of a backup, and show no end.
		for _, part := range end.outcomes {
			s.putOutcomePart(part)
		}
		return
	}
	p := newPartPacker(w.rec.Generation)
	cause := w.rec.FirstCause
	detailed := 0
	for _, slot := range w.members.from(0) {
		if p.isFull() {
			s.putOutcomePart(p.finish())
			if s.outcomes.worlds[w.rec.Generation].bytes >= maxOutcomeBytes/2 {
				return
			}
		}
		rec := s.recs.at(slot)
		f := fateOf(rec)
		sinceMs := rec.extras().sinceMs
		isFirstCause := cause.GetExit() != nil && cause.Rank == rec.rank && exitKeyOf(cause.Exit) == f.exit
		switch {
		case isFirstCause:
			// The member is Stopped if it got the blame only later, but its outcome is a failure.
			f.health = musterv1.Health_HEALTH_FAILED
			f.cause = clip(s.describeEnd(w, rec.extras().exit))
		case !hasBegun(rec) && rec.order == 0:
			f.health = musterv1.Health_HEALTH_STOPPED
			f.cause = "it was not started"
			sinceMs = s.entry.wallMs
		case rec.isAlive() || !hasBegun(rec): // The rank runs, or a host has the order to start it.
			f.health = musterv1.Health_HEALTH_STOPPED
			f.cause = "its end was not reported"
			sinceMs = s.entry.wallMs
		case rec.health == musterv1.Health_HEALTH_FAILED && detailed < maxDetailedFailures:
			detailed++ // The fate keeps its texts.
		default:
			f = f.brief()
		}
		p.add(rec, f, sinceMs)
	}
	if w.members.len() > 0 {
		s.putOutcomePart(p.finish())
	}
}

// putOutcomePart stores the next part of the outcomes of a world.
func (s *State) putOutcomePart(part *musterv1.EndedRanks) {
	s.outcomes.add(part)
	s.entry.digest.message(part)
}

// correctOutcome stores an exit that a host reports after the end of the world. It does nothing if
// the rank has no outcome, or if its part would become too large.
func (s *State) correctOutcome(w *musterv1.WorldRecord, rank uint32, exit *musterv1.Exit) {
	if s.outcomeOf(w, rank) == nil {
		return
	}
	old := s.outcomes.from(w.Generation, rank)[0]
	p := newPartPacker(w.Generation)
	for rec := range unpackPart(w, old, 0) {
		f := fateOf(rec)
		if rec.rank == rank {
			rec.setExit(exit) // The packer takes the usage from the record.
			f = fate{
				health: musterv1.Health_HEALTH_STOPPED,
				state:  musterv1.Assignment_STATE_ENDED,
				exit:   exitKeyOf(exit),
				cause:  "its end was reported late",
			}.brief()
		}
		p.add(rec, f, rec.extras().sinceMs)
	}
	corrected := p.finish()
	if proto.Size(corrected) > maxPartBytes {
		return
	}
	s.replaceOutcomePart(w.Generation, old, corrected)
	s.dropSurplusOutcomes()
}

// replaceOutcomePart stores a part of a world in place of an old part with the same ranks.
func (s *State) replaceOutcomePart(generation uint64, old, part *musterv1.EndedRanks) {
	grown := proto.Size(part) - proto.Size(old)
	outcomes := s.outcomes.worlds[generation]
	outcomes.parts = slices.Clone(outcomes.parts) // Frozen states share the old slice.
	outcomes.parts[slices.Index(outcomes.parts, old)] = part
	outcomes.bytes += grown
	s.outcomes.worlds[generation] = outcomes
	s.outcomes.bytes += grown
	s.entry.digest.message(part)
}

// dropSurplusOutcomes enforces maxOutcomeBytes. Each step drops the outcomes of the oldest world of
// the team that has the most bytes.
func (s *State) dropSurplusOutcomes() {
	if s.outcomes.bytes <= maxOutcomeBytes {
		return
	}
	var teams []string                   // in the order of their first ends, which breaks ties
	bytes := map[string]int{}            // by team
	generations := map[string][]uint64{} // by team, oldest end first
	for _, rec := range s.ended {
		if generations[rec.Team] == nil {
			teams = append(teams, rec.Team)
		}
		bytes[rec.Team] += s.outcomes.worlds[rec.Generation].bytes
		generations[rec.Team] = append(generations[rec.Team], rec.Generation)
	}
	for s.outcomes.bytes > maxOutcomeBytes {
		team := slices.MaxFunc(teams, func(a, b string) int { return cmp.Compare(bytes[a], bytes[b]) })
		oldest := generations[team][0]
		generations[team] = generations[team][1:]
		bytes[team] -= s.outcomes.worlds[oldest].bytes
		s.outcomes.drop(oldest)
		s.entry.digest.dropped("outcomes", &musterv1.EndedRanks{Generation: oldest})
	}
}

// outcomesFrom yields the outcomes of an ended world as records of members, beginning at a rank.
func (s *State) outcomesFrom(w *musterv1.WorldRecord, from uint32) iter.Seq[*record] {
	return func(yield func(*record) bool) {
		for _, part := range s.outcomes.from(w.Generation, from) {
			for rec := range unpackPart(w, part, from) {
				if !yield(rec) {
					return
				}
			}
		}
	}
}

// outcomeOf returns the outcome of a rank of an ended world; nil if none is kept.
func (s *State) outcomeOf(w *musterv1.WorldRecord, rank uint32) *record {
	for rec := range s.outcomesFrom(w, rank) {
		if rec.rank == rank {
			return rec
		}
		break // The ranks ascend, so only the first can match.
	}
	return nil
}

// The encoding of a part follows.

const (
	// maxPartRanks bounds the ranks of a part, so that an index into its tables takes one byte.
	maxPartRanks = 256
	// maxPartTexts is the size of texts, in bytes, after which a part takes no more ranks.
	maxPartTexts = 64 << 10
	// maxPartBytes bounds the encoded size of a part.
	maxPartBytes = 2 * maxPartTexts
)

// fate is how a rank has ended. It is a comparable form of musterv1.EndedRanks_Fate.
type fate struct {
	health           musterv1.Health
	state            musterv1.Assignment_State
	exit             exitKey
	cause, lastLines string
}

// fateOf returns the fate of a member, with all its texts.
func fateOf(rec *record) fate {
	x := rec.extras()
	return fate{
		health:    rec.health,
		state:     rec.assigned(),
		exit:      exitKeyOf(x.exit),
		cause:     x.cause,
		lastLines: x.exit.GetLastLines(),
	}
}

// brief returns a fate without the texts in which ranks differ.
func (f fate) brief() fate {
	f.lastLines = ""
	f.exit.failure = clipTo(f.exit.failure, maxBriefFailure)
	if f.health == musterv1.Health_HEALTH_FAILED {
		f.cause = "failed"
	}
	return f
}

// rankNumbers are the incarnation, the spawn order and the time of a rank.
type rankNumbers [3]int64

// partPacker builds the parts of one world, one after the other.
type partPacker struct {
	part  *musterv1.EndedRanks // the part in progress, which finish completes
	ranks []uint32
	fates []fate
	last  rankNumbers // of the previous rank
	texts int         // bytes of text in the tables of fates and machines

	lastUsage usageNumbers // of the previous rank
	hasUsage  bool         // whether any rank of the part has a usage
}

// newPartPacker returns a packer for the first part of a world.
func newPartPacker(generation uint64) *partPacker {
	return &partPacker{part: &musterv1.EndedRanks{Generation: generation}}
}

// isFull reports whether the part in progress takes no more ranks.
func (p *partPacker) isFull() bool { return len(p.ranks) == maxPartRanks || p.texts >= maxPartTexts }

// add adds a rank to the part in progress. The rank must be greater than the earlier ones.
func (p *partPacker) add(rec *record, f fate, sinceMs int64) {
	p.ranks = append(p.ranks, rec.rank)
	isNewFate := addIndexed(&p.fates, &p.part.FateIndexes, f)
	if isNewFate {
		p.texts += len(f.cause) + len(f.lastLines) + len(f.exit.failure)
	}
	isNewMachine := addIndexed(&p.part.Machines, &p.part.MachineIndexes, rec.machine())
	if isNewMachine {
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
	p.lastUsage = usage
	p.hasUsage = p.hasUsage || usage != usageNumbers{}
}

// addIndexed appends to indexes the index of v in a table. If it does not find v, it adds v to the
// table and returns true. Equal values are mostly adjacent, so it only searches the latest ones.
func addIndexed[T comparable](table *[]T, indexes *[]byte, v T) bool {
	const searched = 16
	n := len(*table)
	for i := n - 1; i >= max(n-searched, 0); i-- {
		if (*table)[i] == v {
			*indexes = append(*indexes, byte(i))
			return false
		}
	}
	*table = append(*table, v)
	*indexes = append(*indexes, byte(n))
	return true
}

// finish returns the part in progress, and begins the next one.
func (p *partPacker) finish() *musterv1.EndedRanks {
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
		part.Fates = append(part.Fates,
			&musterv1.EndedRanks_Fate{Health: f.health, State: f.state, Cause: f.cause, Exit: exit})
	}
	// Omits Ranks, Fates, FateIndexes, Machines, MachineIndexes, Numbers, Usages: the next part begins
	// empty.
	*p = partPacker{part: &musterv1.EndedRanks{Generation: part.Generation}, ranks: p.ranks[:0], fates: p.fates[:0]}
	return part
}

// unpackPart yields the outcomes in a part of w as new records of members, beginning at a rank.
func unpackPart(w *musterv1.WorldRecord, part *musterv1.EndedRanks, from uint32) iter.Seq[*record] {
	return func(yield func(*record) bool) {
		var numbers rankNumbers
		var usage usageNumbers
		unreadNumbers, unreadUsages := part.Numbers, part.Usages
		i := -1 // the position of the rank in the part
		for rank := range id.Ranks(part.Ranks) {
			i++
			// Each rank builds on the numbers of the previous one, so skipped ranks are decoded too.
			unreadNumbers = addDifferences(numbers[:], unreadNumbers)
			unreadUsages = addDifferences(usage[:], unreadUsages)
			if rank < from {
				continue
			}
			f := part.Fates[part.FateIndexes[i]]
			exit := f.Exit
			if exit != nil && usage != (usageNumbers{}) {
				exit = proto.CloneOf(exit) // Other ranks share the fate.
				exit.Usage = usage.message()
			}
			rec := &record{
				worldName:   &w.World,
				rank:        rank,
				machineName: &part.Machines[part.MachineIndexes[i]],
				health:      f.Health,
				runState:    uint8(f.State),
				incarnation: uint64(numbers[0]),
				order:       uint64(numbers[1]),
				extra:       &extras{cause: f.Cause, exit: exit, sinceMs: numbers[2]},
			}
			if !yield(rec) {
				return
			}
		}
	}
}

// addDifferences reads one varint for each of numbers, and adds it to that number. It returns the
// unread varints. If varints is empty, the numbers stay as they are.
func addDifferences(numbers []int64, varints []byte) []byte {
	for i := range numbers {
		difference, size := binary.Varint(varints)
		numbers[i] += difference
		varints = varints[size:]
	}
	return varints
}

// firstRank returns the lowest rank of a part. That is the gap before its first run of ranks.
func firstRank(part *musterv1.EndedRanks) uint32 {
	gap, _ := binary.Uvarint(part.Ranks)
	return uint32(gap)
}

// The remaining functions load outcomes from a file, and check them.

// endedRanks loads a part of the outcomes of an ended world. Its ranks must follow those of the
// world's previous part.
func (l *loader) endedRanks(part *musterv1.EndedRanks) error {
	previousEnd := uint32(0)
	if parts := l.s.outcomes.worlds[part.Generation].parts; len(parts) > 0 {
		for _, to := range id.Intervals(parts[len(parts)-1].Ranks) {
			previousEnd = to
		}
	}
	if !l.endedGenerations[part.Generation] || !isValidPart(part) || firstRank(part) < previousEnd {
		return fmt.Errorf("%w: outcomes of ranks that are malformed, or of a world that has not ended", ErrStateFile)
	}
	l.s.outcomes.add(part)
	return nil
}

// isValidPart reports whether a part from a file is well formed and within its bounds.
func isValidPart(part *musterv1.EndedRanks) bool {
	ranks := 0
	for from, to := range id.Intervals(part.Ranks) {
		ranks += int(to - from)
	}
	if len(part.Usages) > 0 && countVarints(part.Usages) != ranks*len(usageNumbers{}) {
		return false
	}
	if id.CheckRuns(part.Ranks) != nil || ranks <= 0 || ranks > maxPartRanks {
		return false
	}
	if countVarints(part.Numbers) != ranks*len(rankNumbers{}) {
		return false
	}
	// Each rank has one index, which lies within the table. No table has more entries than ranks.
	indexesFit := func(indexes []byte, entries int) bool {
		return len(indexes) == ranks && int(slices.Max(indexes)) < entries && entries <= ranks
	}
	return indexesFit(part.FateIndexes, len(part.Fates)) &&
		indexesFit(part.MachineIndexes, len(part.Machines)) &&
		proto.Size(part) <= maxPartBytes
}

// countVarints returns the number of varints in a sequence; -1 if one of them is malformed.
func countVarints(varints []byte) (count int) {
	for len(varints) > 0 {
		_, size := binary.Varint(varints)
		if size <= 0 {
			return -1
		}
		varints = varints[size:]
		count++
	}
	return count
}

// checkOutcomes checks that only ended worlds have outcomes, within the limit. The loader checks
// each part.
func (s *State) checkOutcomes() error {
	bytes := 0
	for _, rec := range s.ended {
		bytes += s.outcomes.worlds[rec.Generation].bytes
	}
	if bytes != s.outcomes.bytes || bytes > maxOutcomeBytes {
		return fmt.Errorf("the outcomes of ended worlds have %d bytes, counted %d, at most %d",
			bytes, s.outcomes.bytes, maxOutcomeBytes)
	}
	return nil
}
