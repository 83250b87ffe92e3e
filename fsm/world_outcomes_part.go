package fsm

import (
	"encoding/binary"
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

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
