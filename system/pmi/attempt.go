package pmi

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	mappingKey = "PMI_process_mapping"
	// maxMapping is the longest mapping that MPICH can read. Without one it compares host names.
	maxMapping = 640
)

// attempt has the keys and rounds of one attempt of a world.
type attempt struct {
	number uint64
	size   uint32
	team   fsm.Rights

	ranks     []rank
	hosts     map[uint32]*host
	complete  uint32             // all ranks have entered this round
	behind    uint32             // the ranks that have entered no later one
	published []*musterv1.PMIKey // of complete rounds, by round
	pending   []*musterv1.PMIKey
	bytes     int
	failure   string

	waited    time.Duration // for the next round, by some rank
	abandoned time.Duration // for which a rank has been known to have ended without entering it
}

type rank struct {
	order         uint64 // 0 before its first report
	host          uint32
	entered, keys uint32
	bytes         int
}

// host is the last report of a host.
type host struct {
	id     uint64
	send   func(*musterv1.PMIReply)
	cursor *musterv1.PMICursor // nil unless it waits for a reply with keys
}

func sizeOf(key *musterv1.PMIKey) int { return len(key.Key) + len(key.Value) + overhead }

// completeRounds publishes the keys of the rounds that all ranks have entered.
func (a *attempt) completeRounds() {
	if a.complete == 0 {
		if text := mapping(a.ranks); len(text) <= maxMapping {
			a.published = append(a.published, &musterv1.PMIKey{Key: []byte(mappingKey), Value: []byte(text), Round: 1})
		}
	}
	a.complete, a.waited, a.abandoned = math.MaxUint32, 0, 0
	for _, r := range a.ranks {
		if r.entered < a.complete {
			a.complete, a.behind = r.entered, 0
		}
		if r.entered == a.complete {
			a.behind++
		}
	}
	slices.SortStableFunc(a.pending, func(x, y *musterv1.PMIKey) int { return cmp.Compare(x.Round, y.Round) })
	n := firstAfter(a.pending, a.complete)
	a.published, a.pending = append(a.published, a.pending[:n]...), slices.Clone(a.pending[n:])
}

// firstAfter returns the index of the first key of a later round.
func firstAfter(keys []*musterv1.PMIKey, round uint32) int {
	return sort.Search(len(keys), func(i int) bool { return keys[i].Round > round })
}

// reply returns what a host can read now. After a page, the host asks again if it still waits.
func (a *attempt) reply(h *host) *musterv1.PMIReply {
	reply, at := &musterv1.PMIReply{Id: h.id, Failure: a.failure}, h.cursor
	if a.failure != "" {
		h.cursor = nil
	}
	if h.cursor == nil || at.Round >= a.complete {
		return reply
	}
	rest := a.published[firstAfter(a.published, at.Round):]
	rest = rest[min(int(at.Offset), len(rest)):]
	n := 0
	for size := 0; n < len(rest) && size < pageBytes; n++ {
		size += sizeOf(rest[n])
	}
	reply.Cursor, reply.Keys, h.cursor = at, rest[:n:n], nil
	if n == len(rest) {
		reply.Complete = a.complete
	}
	return reply
}

// mapping returns the hosts of the ranks as blocks of (first host, hosts, ranks on each). It
// numbers the hosts in the order of their first ranks.
func mapping(ranks []rank) string {
	type block struct{ first, hosts, each int }
	var blocks []block
	numbers := map[uint32]int{}
	for from, to := 0, 0; from < len(ranks); from = to {
		for to < len(ranks) && ranks[to].host == ranks[from].host {
			to++
		}
		number, known := numbers[ranks[from].host]
		if !known {
			number = len(numbers)
			numbers[ranks[from].host] = number
		}
		if last := len(blocks) - 1; last >= 0 && blocks[last].each == to-from && blocks[last].first+blocks[last].hosts == number {
			blocks[last].hosts++
		} else {
			blocks = append(blocks, block{number, 1, to - from})
		}
	}
	text := []byte("(vector")
	for _, b := range blocks {
		text = fmt.Appendf(text, ",(%d,%d,%d)", b.first, b.hosts, b.each)
	}
	return string(text) + ")"
}
