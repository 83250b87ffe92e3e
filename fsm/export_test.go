package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

var SplitRecords = splitRecords

const RetriesOutlastRights = retriesOutlastRights

// Remembered returns the encoded answer that the state has for a request id; nil if it has none.
func (s *State) Remembered(meta *musterv1.RequestMeta) []byte {
	return s.requests.byID[string(meta.GetId())].GetOutcome()
}

// UncheckedStages returns how many stages are left in the check of a staged restore; -1 before it
// begins.
func (s *State) UncheckedStages() int {
	if s.staged.file.loader.checker == nil {
		return -1
	}
	return len(s.staged.file.loader.checker.stages)
}

// Given is the places that hosts have.
type Given map[*musterv1.PlaceRecord]bool

// provisional returns the provisional record of the place p on the same host; nil if there is none.
func (g Given) provisional(p *musterv1.PlaceRecord) *musterv1.PlaceRecord {
	for earlier := range g {
		if earlier.IsProvisional && earlier.World == p.World && earlier.Place == p.Place && earlier.Host == p.Host {
			return earlier
		}
	}
	return nil
}

// CheckPlacement returns the present places. Those that are not in before must have a host that
// fits, and no world may wait that fits. Check cannot demand that all hosts fit, since ranks
// keep running on a host that joins again with less. A nil before accepts every place.
func (s *State) CheckPlacement(before Given) (Given, error) {
	now := Given{}
	for name, w := range s.worldsFrom("") {
		values := map[string]bool{}
		for _, p := range w.places.Values() {
			h := s.hostAt(p.Host)
			if now[p] = true; before == nil || before[p] {
				continue
			}
			foreign := slices.ContainsFunc(p.Devices, func(d string) bool { return !slices.Contains(h.rec.Spec.Devices, d) })
			if earlier := before.provisional(p); earlier != nil && !p.IsProvisional {
				if foreign && !slices.Equal(p.Devices, earlier.Devices) {
					return nil, fmt.Errorf("place %d of world %s was moved to GPUs that host %s lacks", p.Place, name, h.name)
				}
				continue // It has only been settled, perhaps by a join with less.
			}
			value, suits := demandOf(w).suits(h)
			values[value] = true
			if !suits || len(values) > 1 || foreign || h.unused().Slots < 0 || !h.admits(w.rec) {
				return nil, fmt.Errorf("place %d of world %s went to host %s, which does not fit", p.Place, name, h.name)
			}
		}
		if !s.follows(LeaderSchedules) && len(w.vacant) > 0 && s.core.PlaceFrom == 0 && s.core.Phase == musterv1.Phase_PHASE_RUNNING && len(s.chooseHosts(w)) > 0 {
			return nil, fmt.Errorf("world %s waits although it fits", name)
		}
	}
	return now, nil
}

// WorldTimerKinds returns the kinds in worldTimers.
func WorldTimerKinds() map[TimerKind]bool {
	kinds := map[TimerKind]bool{}
	for _, row := range worldTimers {
		kinds[row.kind] = true
	}
	return kinds
}

// CheckShift checks that the shift of a timer's row moves its deadline by the same time. It
// compares two long shifts, because those lead out of any grace.
func (s *State) CheckShift(t Timer) error {
	row := worldTimerOf(t.Kind)
	if row == nil {
		return nil
	}
	after := func(ns int64) int64 {
		rec := proto.CloneOf(s.recordFor(row, t.ID))
		for _, at := range row.shift(rec) {
			if at != nil {
				*at += ns
			}
		}
		at, _ := row.deadline(s, rec)
		return at
	}
	const year = 365 * 24 * 3600 * second
	if moved := after(2*year) - after(year); moved != year {
		return fmt.Errorf("a shift by %d ns moves timer %+v by %d ns", int64(year), t, moved)
	}
	return nil
}

// SlotGPUs reports whether the slots of a living world bring their GPUs.
func (s *State) SlotGPUs(world string) bool { return s.worlds[world].rec.SlotGpus }

// KeepsAccounts reports whether jobs have accounts of their time.
func (s *State) KeepsAccounts() bool { return s.follows(jobsKeepAccounts) }

// WorldAccount is the account of a world, up to now or to its end.
type WorldAccount struct {
	Generation uint64
	IsPlaced   bool
	UntilNs    int64
	Account    *musterv1.TimeAccount
}

// WorldAccounts returns the accounts of all living and ended worlds.
func (s *State) WorldAccounts() (all []WorldAccount) {
	now := s.core.ClockNs
	for _, w := range s.worldsFrom("") {
		all = append(all, WorldAccount{w.rec.Generation, w.rec.PlacedNs != 0, now, timeAccount(w.rec, now)})
	}
	for _, rec := range s.ended {
		all = append(all, WorldAccount{rec.Generation, false, rec.Condition.SinceNs, timeAccount(rec, now)})
	}
	return all
}

// MaxPastBytes bounds a summary in the history, without its submitter.
const MaxPastBytes = maxPastBytes + maxAccountBytes

const (
	MaxBatchBytes = maxBatchBytes
	MaxIdentities = maxIdentities
	MaxJobSpec    = maxJobSpec
)

// BoundsEnvironments reports whether a new environment would be refused if the stored ones took
// 1 GiB. No golden log can be that large.
func (s *State) BoundsEnvironments() bool {
	stored := s.environmentBytes
	defer func() { s.environmentBytes = stored }()
	s.environmentBytes = 1 << 30
	return s.checkEnvironmentSpace(&musterv1.Environment{Id: []byte("new"), Sealed: []byte{1}}) != nil
}

// InflateEnvironment gives a stored environment a size that would take thousands of submissions.
func (s *State) InflateEnvironment(id, sealed []byte) {
	e, _ := s.environments.Get(string(id))
	e.rec = &musterv1.Environment{Id: id, Sealed: sealed, Fingerprint: e.rec.Fingerprint}
	s.putEnvironment(e, false)
}

// CheckEnds checks the sum of the environments, and that no world outlasts its ranks except in a
// wait for an Xid or for its predecessors. Check cannot demand the latter, since it must accept all
// that it once has.
func (s *State) CheckEnds() error {
	if sum := s.sumEnvironments(); sum != s.environmentBytes {
		return fmt.Errorf("the environments have %d bytes, counted %d", sum, s.environmentBytes)
	}
	for name, w := range s.worldsFrom("") {
		hasOnlyToEnd := w.isFailing() && w.rec.Stop != 0 && s.stops[w.rec.Stop].open[w.rec.Generation] == 0
		mayWait := s.awaitsXid(w) && !w.rec.EndAsked && isProgramAtFault(w.rec.FirstCause)
		if hasOnlyToEnd && !mayWait && !s.endAwaitsPredecessors(w) {
			return fmt.Errorf("world %s does not end, although it waits for nothing", name)
		}
	}
	return nil
}
