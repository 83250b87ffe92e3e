package fsm_test

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// ledger follows the pool from entry to entry, and checks it with its own arithmetic.
type ledger struct {
	epoch   uint64
	clockMs int64
	worlds  map[uint64]fsm.PoolWorld // after the last entry
	hosts   map[uint32]fsm.PoolHost
	usage   map[account]used
	// forged is true once a file with an invented number was restored. Its usage means nothing.
	forged bool
}

type account struct{ team, owner string }

type used struct{ gpuMs, slotMs uint64 }

// check checks the state after an entry. extreme is true if files may be forged.
func (l *ledger) check(s *fsm.State, e *musterv1.Entry, a fsm.Applied, extreme bool) (err error) {
	if !s.Schedules() {
		return nil
	}
	now := ledger{epoch: s.Epoch(), clockMs: s.ClockNs() / 1e6, worlds: map[uint64]fsm.PoolWorld{}, hosts: map[uint32]fsm.PoolHost{}}
	now.usage, now.forged = usageOf(s), l.forged || extreme && a.Effects.Restored
	for _, w := range poolWorlds(s) {
		w.Vacant = slices.Clone(w.Vacant)
		now.worlds[w.Record.Generation] = w
	}
	for _, number := range s.WholePool().Hosts {
		now.hosts[number], _ = s.PoolHost(number)
	}
	if l.epoch == now.epoch {
		err = cmp.Or(now.checkEffects(l, a.Effects.Pool), now.checkPlaces(l, s, e), now.checkVictims(l),
			now.checkSizes(l), now.checkUsage(l), now.checkHostChoice(l), now.checkAllowances(s, e))
	}
	*l = now
	return err
}

// checkEffects checks that an entry names the hosts and worlds that it has changed.
func (l *ledger) checkEffects(before *ledger, named fsm.PoolChanges) error {
	for _, number := range slices.Concat(slices.Collect(maps.Keys(l.hosts)), slices.Collect(maps.Keys(before.hosts))) {
		was, is := before.hosts[number], l.hosts[number]
		isSame := was.Name == is.Name && was.Open == is.Open && was.Free == is.Free &&
			proto.Equal(was.Record.GetSpec(), is.Record.GetSpec()) &&
			slices.EqualFunc(was.Labels, is.Labels, func(a, b *musterv1.Label) bool { return proto.Equal(a, b) })
		if !isSame && !slices.Contains(named.Hosts, number) {
			return fmt.Errorf("the effects omit a host that has changed from %+v to %+v", was, is)
		}
	}
	for _, generation := range slices.Concat(slices.Collect(maps.Keys(l.worlds)), slices.Collect(maps.Keys(before.worlds))) {
		was, is := before.worlds[generation], l.worlds[generation]
		isSame := proto.Equal(was.Record, is.Record)
		was.Record, is.Record = nil, nil
		if isSame = isSame && reflect.DeepEqual(was, is); !isSame && !slices.Contains(named.Worlds, generation) {
			return fmt.Errorf("the effects omit a world that has changed from %+v to %+v", before.worlds[generation], l.worlds[generation])
		}
	}
	return nil
}

// checkPlaces checks that new places exceed neither their hosts nor their teams. Older ones may,
// since both can shrink. State.Check finds a device that is given twice.
func (l *ledger) checkPlaces(before *ledger, s *fsm.State, e *musterv1.Entry) error {
	mayShrink := func(c *musterv1.Command) bool {
		return c.GetJoin().GetHost() != nil || c.GetHello() != nil || c.GetSetTeam() != nil || c.GetSet() != nil
	}
	if slices.ContainsFunc(e.Commands[1:], mayShrink) {
		return nil
	}
	onHost := map[uint32]fsm.Room{}
	for _, w := range l.worlds {
		for _, p := range w.Places {
			from, to := fsm.RanksOf(w.Record, p.Place)
			r := w.Record.Spec.GetResources()
			each := fsm.Room{Slots: 1, MilliCPUs: int64(r.GetMilliCpus()), Memory: int64(r.GetMemoryBytes())}
			onHost[p.Host] = onHost[p.Host].Plus(each.Times(int(to - from)))
		}
	}
	for generation, w := range l.worlds {
		var gained fsm.Room
		for _, p := range w.Places {
			isKept := func(old fsm.PoolPlace) bool {
				if !proto.Equal(before.hosts[p.Host].Record, l.hosts[p.Host].Record) {
					old.Room.GPUs = p.Room.GPUs // it omits those that are out
				}
				if w.Record.Spec.GetWholeHosts() {
					old.Room = p.Room // it follows the offer of the host
				}
				return old == p
			}
			if slices.ContainsFunc(before.worlds[generation].Places, isKept) {
				continue
			}
			gained = gained.Plus(p.Room)
			left := fsm.RoomOf(l.hosts[p.Host].Record.Spec).Minus(onHost[p.Host])
			if left.Slots+l.hosts[p.Host].Allowance < 0 || p.Room.MilliCPUs > 0 && left.MilliCPUs < 0 || p.Room.Memory > 0 && left.Memory < 0 {
				return fmt.Errorf("world %s got a place on host %d, which has %+v left", w.Record.World, p.Host, left)
			}
		}
		if err := cmp.Or(l.checkTeam(s, w.Record, gained), l.checkOwner(s, w.Record, gained)); err != nil {
			return err
		}
	}
	return nil
}

// checkHostChoice checks that no whole host has two places, and that no world has got a host that
// it avoids.
func (l *ledger) checkHostChoice(before *ledger) error {
	places := map[uint32]int{}
	for _, w := range l.worlds {
		for _, p := range w.Places {
			places[p.Host]++
		}
	}
	for generation, w := range l.worlds {
		for _, p := range w.Places {
			if w.Record.Spec.GetWholeHosts() && places[p.Host] > 1 {
				return fmt.Errorf("world %s shares the whole host %d", w.Record.World, p.Host)
			}
			name := l.hosts[p.Host].Name
			isHere := func(old fsm.PoolPlace) bool { return old.Host == p.Host }
			isNew := !slices.ContainsFunc(before.worlds[generation].Places, isHere)
			if isNew && name == before.hosts[p.Host].Name && slices.Contains(w.Record.Spec.GetAvoidHosts(), name) {
				return fmt.Errorf("world %s got host %s, which it avoids", w.Record.World, name)
			}
		}
	}
	return nil
}

// checkTeam checks the limits that apply to a world that has gained some room.
func (l *ledger) checkTeam(s *fsm.State, w *musterv1.WorldRecord, gained fsm.Room) error {
	var all, firm fsm.Room
	for _, other := range l.worlds {
		if rec := other.Record; rec.Team == w.Team && !fsm.OnlyReserved(rec.Spec) {
			if all = all.Plus(other.Held); !rec.Spec.Preemptible {
				firm = firm.Plus(other.Held)
			}
		}
	}
	exceeds := func(held fsm.Room, gpus, slots *uint32) bool {
		return gained.GPUs > 0 && gpus != nil && held.GPUs > int64(*gpus) || gained.Slots > 0 && slots != nil && held.Slots > int64(*slots)
	}
	for _, t := range s.TeamRecords() {
		applies := t.Team == w.Team && !fsm.OnlyReserved(w.Spec)
		if m := t.Limits; applies && (exceeds(all, m.MaxGpus, m.MaxSlots) || !w.Spec.Preemptible && exceeds(firm, m.Gpus, m.Slots)) {
			return fmt.Errorf("with world %s its team holds %+v, of which %+v is firm: %v", w.World, all, firm, t)
		}
	}
	return nil
}

// checkVictims checks who is preempted, for whom, and at what cost.
func (l *ledger) checkVictims(before *ledger) error {
	for generation, w := range l.worlds {
		rec, was := w.Record, before.worlds[generation].Record
		if p := rec.Preemption; p != nil && !l.forged {
			if claimant := l.worlds[p.ForGeneration]; len(claimant.Vacant) == 0 || claimant.Record.Claim == nil && !claimant.Record.Recalls {
				return fmt.Errorf("world %s is preempted for generation %d, which does not wait for it", rec.World, p.ForGeneration)
			}
			if !rec.Spec.GetPreemptible() && rec.End == nil {
				return fmt.Errorf("world %s is a victim, but not preemptible", rec.World)
			}
		}
		var cause *musterv1.Cause // of an attempt that has ended in this entry
		if n := len(rec.EarlierCauses); was != nil && rec.Attempt == was.Attempt+1 && n > 0 {
			cause = rec.EarlierCauses[n-1]
		}
		if cause.GetFault() != musterv1.Cause_FAULT_PREEMPTION {
			continue
		}
		if strings.HasPrefix(cause.Text, "preempted") && !rec.Spec.GetPreemptible() {
			return fmt.Errorf("world %s was preempted, but is not preemptible", rec.World)
		}
		if rec.Restarts > was.Restarts {
			return fmt.Errorf("world %s has used a restart for a preemption", rec.World)
		}
	}
	return nil
}

// checkUsage checks that usage has grown by what was held since the last entry.
func (l *ledger) checkUsage(before *ledger) error {
	want, ms := maps.Clone(before.usage), uint64(l.clockMs-before.clockMs)
	for _, w := range before.worlds {
		if key := (account{w.Record.Team, w.Record.Owner}); ms > 0 && w.Held.Slots > 0 && !fsm.OnlyReserved(w.Record.Spec) {
			want[key] = used{want[key].gpuMs + ms*uint64(w.Held.GPUs), want[key].slotMs + ms*uint64(w.Held.Slots)}
		}
	}
	if !l.forged && !maps.Equal(want, l.usage) {
		return fmt.Errorf("the usage is %v, but worlds have held %v", l.usage, want)
	}
	return nil
}

func usageOf(s *fsm.State) map[account]used {
	usage := map[account]used{}
	for _, u := range s.Usage(fsm.AllRights(), &musterv1.UsageRequest{}).Answer().Totals {
		usage[account{u.Team, u.Owner}] = used{u.GpuMs, u.SlotMs}
	}
	return usage
}
