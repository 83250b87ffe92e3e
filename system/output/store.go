package output

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/google/btree"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// maxStored bounds the memory of all tails. Beyond it, the largest world gets shorter tails, down
	// to minTail bytes, and then loses its oldest runs.
	maxStored, minTail = 128 << 20, 256
	// runCost is the memory of a tail without its data.
	runCost = 384
	// maxRuns bounds the runs of one rank.
	maxRuns = 100
)

// worldKey identifies a world, also across restores.
type worldKey struct{ created, generation uint64 }

func keyOf(of interface {
	GetCreated() uint64
	GetGeneration() uint64
}) worldKey {
	return worldKey{of.GetCreated(), of.GetGeneration()}
}

func (k worldKey) compare(other worldKey) int {
	return cmp.Or(cmp.Compare(k.created, other.created), cmp.Compare(k.generation, other.generation))
}

// store keeps a tail for each run. Tails are replaced, never changed. Safe for concurrent use, but
// only one goroutine may load, save and expire.
type store struct {
	dir     string
	limit   int
	changed chan struct{}

	mu     sync.Mutex
	worlds map[worldKey]*world
	cost   int
}

type world struct {
	name      string
	tails     *btree.BTreeG[*musterv1.Excerpt] // by rank and order
	cost      int
	tailBytes int

	unsaved []*musterv1.Excerpt
	journal int  // the cost of the file and of unsaved
	rewrite bool // the file must be replaced
}

func newStore(dir string, limit int) *store {
	return &store{dir: dir, limit: limit, changed: make(chan struct{}, 1), worlds: map[worldKey]*world{}}
}

func costOf(e *musterv1.Excerpt) int {
	r := e.GetRun()
	return runCost + len(e.Data) + 16*len(e.Marks) + len(r.GetWorld()) + len(r.GetClusterId()) + len(r.GetMachine()) + len(r.GetOwner())
}

func compareRuns(a, b *musterv1.OutputRun) int {
	return cmp.Or(cmp.Compare(a.Rank, b.Rank), cmp.Compare(a.Order, b.Order))
}

func pivot(rank uint32, order uint64) *musterv1.Excerpt {
	return &musterv1.Excerpt{Run: &musterv1.OutputRun{Rank: rank, Order: order}}
}

// add merges a valid tail into that of its run. Tails may repeat, and arrive in any order.
func (s *store) add(e *musterv1.Excerpt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.worlds[keyOf(e.Run)]
	if w == nil {
		w = &world{name: e.Run.World, tailBytes: MaxTail, rewrite: true}
		w.tails = btree.NewG(16, func(a, b *musterv1.Excerpt) bool { return compareRuns(a.Run, b.Run) < 0 })
		s.worlds[keyOf(e.Run)] = w
	}
	if s.cost < s.limit/2 {
		w.tailBytes = MaxTail
	}
	if old, known := w.tails.Get(e); known {
		merged := trim(join(old, e), w.tailBytes)
		if merged.Offset == old.Offset && endOf(merged) == endOf(old) && merged.Size == old.Size {
			return
		}
		merged.Run = proto.CloneOf(e.Run)
		if old.Size > 0 { // an empty tail has the start of the series instead of the first output
			merged.Run.BeganUnixMs = min(e.Run.BeganUnixMs, old.Run.BeganUnixMs)
		}
		s.put(w, merged)
	} else {
		s.put(w, trim(e, w.tailBytes))
		if runs, _ := w.list(e.Run.Rank, e.Run.Rank+1, 1); len(runs) > maxRuns {
			s.remove(w, runs[0])
		}
	}
	if w.journal += costOf(e); w.rewrite || w.journal > 2*w.cost {
		w.rewrite, w.unsaved = true, nil
	} else {
		w.unsaved = append(w.unsaved, e)
	}
	for s.cost > s.limit {
		s.shrink(slices.MaxFunc(slices.Collect(maps.Values(s.worlds)), func(a, b *world) int { return a.cost - b.cost }))
	}
	poke(s.changed)
}

func (s *store) put(w *world, e *musterv1.Excerpt) {
	added := costOf(e)
	if old, replaced := w.tails.ReplaceOrInsert(e); replaced {
		added -= costOf(old)
	}
	w.cost, s.cost = w.cost+added, s.cost+added
}

func (s *store) remove(w *world, e *musterv1.Excerpt) {
	w.tails.Delete(e)
	w.cost, s.cost = w.cost-costOf(e), s.cost-costOf(e)
}

// shrink halves the tails of a world, or drops the oldest quarter of its runs.
func (s *store) shrink(w *world) {
	all, _ := w.list(0, allRanks, allRanks)
	w.rewrite, w.unsaved = true, nil
	if w.tailBytes > minTail {
		w.tailBytes /= 2
		for _, e := range all {
			if len(e.Data) > w.tailBytes {
				s.put(w, trim(e, w.tailBytes))
			}
		}
		return
	}
	slices.SortFunc(all, func(a, b *musterv1.Excerpt) int { return cmp.Compare(a.Run.Order, b.Run.Order) })
	for _, e := range all[:(len(all)+3)/4] {
		s.remove(w, e)
	}
}

// list returns the tails of up to limit ranks in [from, to). It has visited the ranks below next.
func (w *world) list(from, to uint32, limit int) (tails []*musterv1.Excerpt, next uint32) {
	if next = to; w == nil {
		return nil, next
	}
	w.tails.AscendRange(pivot(from, 0), pivot(to, 0), func(e *musterv1.Excerpt) bool {
		if len(tails) == 0 || tails[len(tails)-1].Run.Rank != e.Run.Rank {
			if limit--; limit < 0 {
				next = e.Run.Rank
				return false
			}
		}
		tails = append(tails, e)
		return true
	})
	return tails, next
}

func (s *store) list(key worldKey, from, to uint32, limit int) (tails []*musterv1.Excerpt, next uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.worlds[key].list(from, to, limit)
}

// get returns the tail of a run, or nil.
func (s *store) get(run *musterv1.OutputRun) (tail *musterv1.Excerpt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.worlds[keyOf(run)]; w != nil {
		tail, _ = w.tails.Get(&musterv1.Excerpt{Run: run})
	}
	return tail
}

// after returns about size bytes of the tails that follow a run, over all worlds.
func (s *store) after(run *musterv1.OutputRun, size int) (tails []*musterv1.Excerpt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range slices.SortedFunc(maps.Keys(s.worlds), worldKey.compare) {
		if key.compare(keyOf(run)) < 0 || size <= 0 {
			continue
		}
		first := pivot(0, 0)
		if key == keyOf(run) {
			first = pivot(run.Rank, run.Order+1)
		}
		s.worlds[key].tails.AscendGreaterOrEqual(first, func(e *musterv1.Excerpt) bool {
			tails, size = append(tails, e), size-costOf(e)
			return size > 0
		})
	}
	return tails
}

func (s *store) all() map[worldKey]*world {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.worlds)
}
