package fsm_test

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

var (
	histories = flag.Int("histories", 25, `number of histories to draw; "make histories" draws more`)
	firstSeed = flag.Int64("from", 0, "seed of the first history, to go on after one that has failed")
	oneSeed   = flag.Int64("seed", -1, "seed of a single history to draw")
)

const (
	historyLength = 200
	// Every thorough-th history is checked completely after each entry; the others after every tenth
	// step. The number is odd because every second history has extreme values.
	thorough = 9
	// servingEvery is the number of steps between two tests with an honest client.
	servingEvery = 33
)

// TestHistories draws random histories. It compares the replica that made each with a second one,
// which applies the log's bytes and is saved and loaded now and then. To repeat a history that
// fails, run go test ./fsm -run TestHistories -seed N.
func TestHistories(t *testing.T) {
	if *oneSeed >= 0 {
		if err := runHistory(uint64(*oneSeed), true); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Parallel()
	var next atomic.Int64
	next.Store(*firstSeed)
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for !t.Failed() {
				seed := next.Add(1) - 1
				if seed >= *firstSeed+int64(*histories) {
					return
				}
				if err := runHistory(uint64(seed), seed%thorough == 0); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
}

// history is a history that is being drawn, with what was promised to clients so far.
type history struct {
	g       *generator
	mirror  *fsm.State // the second replica
	applied int        // entries, to mirror
	every   bool       // check completely after each entry

	number, epoch uint64
	clockNs       int64
	promises      promises
	watching      watching
	index         timerIndex
	given         fsm.Given
	ledger        ledger
	stopwatch     stopwatch
}

func runHistory(seed uint64, every bool) (err error) {
	h := &history{g: newGenerator(seed), mirror: fsm.New(), every: every, promises: newPromises()}
	h.g.Extreme = seed%2 == 1
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%v\n%s", r, debug.Stack())
		}
		if err != nil {
			err = fmt.Errorf("entry %d of %d: %w\nrun it alone with: go test ./fsm -run TestHistories -seed %d", h.applied, len(h.g.Log), err, seed)
		}
	}()
	saveEvery := 10 + int(seed%historyLength) // some histories are never saved
	for step := range historyLength {
		if err := h.step(step); err != nil {
			return err
		}
		if step%saveEvery == saveEvery-1 {
			if err := h.saveAndLoad(); err != nil {
				return err
			}
		}
	}
	h.g.Start(nil) // ends any restore
	if err := h.follow(); err != nil {
		return err
	}
	if err := h.g.State.Check(); err != nil {
		return err
	}
	return h.saveAndLoad()
}

// step draws one step, and applies it to the mirror.
func (h *history) step(step int) error {
	before := h.g.State.Digest()
	a := h.g.Step()
	if h.g.Foreign && (!a.Dropped || h.g.State.Digest() != before) {
		return fmt.Errorf("an entry of another term or epoch was not dropped, or changed something")
	}
	if h.g.Before != nil {
		now, err := fsmtest.Encode(h.g.State)
		if err != nil {
			return err
		}
		if records, _, _ := fsmtest.Records(now); !slices.EqualFunc(records[1:], h.g.Before, bytes.Equal) {
			return fmt.Errorf("an impostor changed the state")
		}
	}
	if err := h.follow(); err != nil {
		return err
	}
	if h.every || step%10 == 0 {
		if err := h.g.State.Check(); err != nil {
			return err
		}
	}
	if step%servingEvery == 0 {
		if err := cmp.Or(servesTheHonest(h.g.State), rollsAgree(h.g.State)); err != nil {
			return err
		}
	}
	if !jobsAddUp(h.g.State) {
		return fmt.Errorf("the counts of a role do not add up to its replicas")
	}
	if h.mirror.Digest() != h.g.State.Digest() {
		return fmt.Errorf("the replicas' digests differ")
	}
	return nil
}

// follow applies the new entries of the log to the mirror.
func (h *history) follow() error {
	for ; h.applied < len(h.g.Log); h.applied++ {
		l := h.g.Log[h.applied]
		e := &musterv1.Entry{}
		if err := proto.Unmarshal(l.Entry, e); err != nil {
			return err
		}
		a, err := h.mirror.Apply(l.Index, l.Term, e)
		if err != nil {
			return err
		}
		if err := h.entry(e, a); err != nil {
			return fmt.Errorf("%w\nthe entry: %.4000v", err, e.String())
		}
	}
	return nil
}

// entry checks what must be true after every entry.
func (h *history) entry(e *musterv1.Entry, a fsm.Applied) error {
	if len(a.Broken) > 0 {
		return fmt.Errorf("a rule broke: %v", a.Broken)
	}
	s := h.mirror
	if s.Number() < h.number || s.Epoch() < h.epoch || s.ClockNs() < h.clockNs {
		return fmt.Errorf("number %d, epoch %d and clock %d went back to %d, %d and %d", h.number, h.epoch, h.clockNs, s.Number(), s.Epoch(), s.ClockNs())
	}
	if s.Epoch() != h.epoch && s.Epoch() <= h.number {
		return fmt.Errorf("epoch %d does not exceed the last number of the previous one, %d", s.Epoch(), h.number)
	}
	h.number, h.epoch, h.clockNs = s.Number(), s.Epoch(), s.ClockNs()
	if err := h.promises.check(e, a, s); err != nil {
		return err
	}
	if err := h.watching.read(s); err != nil {
		return err
	}
	if a.Effects.Restored || slices.ContainsFunc(e.Commands[1:], func(c *musterv1.Command) bool { return c.GetJoin().GetHost() != nil }) {
		h.given = nil // a host may get a place and then offer less in one entry
	}
	var err error
	if h.given, err = s.CheckPlacement(h.given); err != nil {
		return err
	}
	if err := h.ledger.check(s, e, a, h.g.Extreme); err != nil {
		return err
	}
	if err := cmp.Or(h.stopwatch.check(s), s.CheckEnds(), s.CheckDeferrals()); err != nil && !h.ledger.forged {
		return err
	}
	if !h.every {
		return nil
	}
	if err := h.index.follow(s, a, e.Commands[0].GetTermStart() != nil); err != nil {
		return err
	}
	if err := supervisionAgrees(s); err != nil {
		return err
	}
	return s.Check()
}

// saveAndLoad compares the files of both replicas, and replaces the mirror with a loaded one.
func (h *history) saveAndLoad() error {
	want, err := fsmtest.Encode(h.g.State)
	if err == fsm.ErrRestoreStaged {
		return nil
	} else if err != nil {
		return err
	}
	got, err := fsmtest.Encode(h.mirror)
	if err != nil {
		return err
	}
	if !bytes.Equal(want, got) {
		return fmt.Errorf("the replicas' files differ")
	}
	if h.mirror, err = fsm.Decode(bytes.NewReader(want)); err != nil {
		return err
	}
	h.index, h.given = nil, nil // a loaded state has other slots and records
	return nil
}

// rollsAgree checks that Roll and View report the same states, for living and ended worlds.
func rollsAgree(s *fsm.State) error {
	v, err := s.View(&musterv1.ViewRequest{IncludeEnded: true})
	for _, w := range v.GetWorlds() {
		groups := map[uint32]*musterv1.RanksResponse_Group{}
		for _, g := range s.Roll(fsm.AllRights(), &musterv1.RanksRequest{World: w.World, Generation: w.Generation}).Answer().Groups {
			for rank := range id.Ranks(g.Ranks) {
				groups[rank] = g
			}
		}
		for _, p := range w.Procs {
			g, failedActors := groups[p.Proc.Rank], p.Health == musterv1.Health_HEALTH_ALIVE && p.FailedActorCount > 0
			if g == nil || g.Health != p.Health || g.State != p.Assignment.GetState() || g.FailedActors != failedActors {
				return fmt.Errorf("%v is in the group %v", p, g)
			}
		}
	}
	return err
}
