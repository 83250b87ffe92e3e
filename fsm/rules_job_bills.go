package fsm

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A bill says what a job got from its hosts, which may differ from what it asked for: a whole host
// has more CPUs, a slot may bring a GPU, and an elastic world changes its size.
//
// The bill of a world is part of its totals, and is booked whenever the world is charged
// (rules_pool_usage.go) or begins another attempt. Both book the same allocation over the same
// time, so bills add up to the usage of the teams, with two exceptions. A bill counts one CPU for a
// rank that has none allocated, and a world on reserved hosts has a bill but no usage.
//
// For example, a world has 4 CPUs for 10 s and fails. It then has 2 CPUs for 5 s. Its bill has the
// grant of 2 CPUs, and two attempts with 40 s and 10 s of granted CPU time.
//
// The bill of a job sums up its ended worlds, and billOfJob adds the living ones. A world or job
// that was submitted before the gate grantsAreRecorded never gets a bill, which would be partial.
//
// Script: bills.txt. TestBills_AddUpToWhatHostsAllocated compares bills with the hosts.

const (
	maxBilledAttempts = 8
	maxUnequalHosts   = 16
	// maxPastRoles bounds the roles of a bill in the history.
	maxPastRoles = 8
	// maxBillEntryBytes bounds a role without its name, an attempt, a group of hosts or the request.
	maxBillEntryBytes = 56
	// maxPastBillBytes bounds a bill in the history. Only a bill with one role has unequal hosts.
	maxPastBillBytes = (maxBilledAttempts+maxUnequalHosts+2)*maxBillEntryBytes + maxPastRoles*id.MaxNameRunes
)

func hasBill(rec *musterv1.WorldRecord) bool { return rec.Totals.GetBill() != nil }

// The bill of a world.

// chargeBill stores the bill of w up to now.
func (s *State) chargeBill(w *world) {
	if hasBill(w.rec) && w.rec.Totals.BilledNs != nonZero(s.core.ClockNs) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { s.bookBill(rec.Totals, w) })
	}
}

// presentTotals returns the stored totals of w, with a bill that reaches up to now. The caller must
// not change them.
func (s *State) presentTotals(w *world) *musterv1.Totals {
	if !hasBill(w.rec) || w.places.Len() == 0 {
		return w.rec.Totals
	}
	t := proto.CloneOf(w.rec.Totals)
	s.bookBill(t, w)
	return t
}

// bookBill brings the bill in t, a copy of the totals of w, up to now.
func (s *State) bookBill(t *musterv1.Totals, w *world) {
	b := t.GetBill()
	if b == nil {
		return
	}
	heldMs := uint64(max(s.core.ClockNs/millisecond-t.BilledNs/millisecond, 0))
	t.BilledNs = nonZero(s.core.ClockNs)
	if w.places.Len() == 0 {
		return
	}
	granted := s.granted(w)
	addAttempt(b, &musterv1.Bill_Attempt{
		Number:       w.rec.Attempt,
		HeldMs:       heldMs,
		GrantedCpuMs: granted.MilliCpus * heldMs / milliPerCPU,
	})
	// A world that has lost a host is still described by the hosts on which it ran.
	hasAllPlaces := w.places.Len() == int(PlacesOf(w.rec))
	if hasAllPlaces || len(b.Roles) == 0 {
		b.Roles = []*musterv1.Bill_Role{{Granted: granted}}
		b.UnequalHosts = s.unequalHostsOf(w)
	}
}

// granted returns what the places of w have at present.
func (s *State) granted(w *world) *musterv1.Bill_Amount {
	if !w.rec.Spec.GetWholeHosts() {
		return amountOf(w.allocation, uint32(w.allocation.Slots))
	}
	// A whole host has slots that no rank uses, and some of those hosts may offer no CPUs.
	sum := &musterv1.Bill_Amount{}
	for _, p := range w.places.Values() {
		from, to := RanksOf(w.rec, p.Place)
		addAmount(sum, amountOf(s.hostAt(p.Host).used, to-from))
	}
	return sum
}

// amountOf returns the amount for some ranks that have a room together.
func amountOf(room Room, ranks uint32) *musterv1.Bill_Amount {
	return &musterv1.Bill_Amount{
		Ranks:       ranks,
		MilliCpus:   cmp.Or(uint64(room.MilliCPUs), uint64(ranks)*milliPerCPU),
		MemoryBytes: uint64(room.Memory),
		Gpus:        uint32(room.GPUs),
	}
}

// unequalHostsOf returns Bill.unequal_hosts for the present places of w.
func (s *State) unequalHostsOf(w *world) (groups []*musterv1.Bill_Hosts) {
	dependsOnHost := w.rec.Spec.GetWholeHosts() || w.rec.Spec.GetResources().GetAllMemory()
	if !dependsOnHost {
		return nil
	}
	var lastRoom Room
	var lastRanks uint32
	w.places.Scan(func(place uint32, p *musterv1.PlaceRecord) bool {
		from, to := RanksOf(w.rec, place)
		room := s.hostAt(p.Host).allocationOf(w.rec, p)
		room.Slots = 0 // an amount has no slots
		if len(groups) == 0 || room != lastRoom || to-from != lastRanks {
			lastRoom, lastRanks = room, to-from
			groups = append(groups, &musterv1.Bill_Hosts{Each: amountOf(room, to-from)})
		}
		groups[len(groups)-1].Count++
		return len(groups) <= maxUnequalHosts
	})
	if len(groups) == 1 || len(groups) > maxUnequalHosts {
		return nil
	}
	return groups
}

// closeAttemptOfBill books the attempt of w that ends now. Call it while w still has the number and
// the ranks of that attempt.
func (s *State) closeAttemptOfBill(w *world) {
	s.chargeBill(w)
	// Ranks that go on report their CPU time in a later attempt, so this attempt must count with it.
	if w.rec.Restarting == musterv1.RestartPolicy_RANKS_ALL {
		s.billLostPrograms(w)
	}
}

// billLostPrograms marks the attempt of w, whose ranks have all been stopped, if a program is lost.
func (s *State) billLostPrograms(w *world) {
	if hasBill(w.rec) && s.hasLostProgram(w) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			addAttempt(rec.Totals.Bill, &musterv1.Bill_Attempt{Number: rec.Attempt, LacksCpuTime: true})
		})
	}
}

// hasLostProgram reports whether w has a program that has started, and whose end no host has seen.
func (s *State) hasLostProgram(w *world) bool {
	for _, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		if rec.assigned() == musterv1.Assignment_STATE_STARTED || rec.extras().exit.GetLost() {
			return true
		}
	}
	return false
}

// Attempts.

// addAttempt adds the numbers of more to the matching attempt of b, which it creates if necessary.
func addAttempt(b *musterv1.Bill, more *musterv1.Bill_Attempt) {
	i, found := slices.BinarySearchFunc(b.Attempts, more, compareAttempts)
	if !found {
		// Omits HeldMs, GrantedCpuMs, UsedCpuMs, LacksCpuTime: sumUpAttempt adds them.
		b.Attempts = slices.Insert(b.Attempts, i, &musterv1.Bill_Attempt{Number: more.Number, Requeued: more.Requeued})
	}
	sumUpAttempt(b.Attempts[i], more)
	if len(b.Attempts) <= maxBilledAttempts {
		return
	}
	oldest := 0
	if b.Attempts[0].Requeued != b.Attempts[1].Requeued { // the latest run must stay apart
		oldest = 1
	}
	sumUpAttempt(b.Attempts[oldest+1], b.Attempts[oldest])
	b.Attempts = slices.Delete(b.Attempts, oldest, oldest+1)
}

// compareAttempts orders the attempts of a bill: the requeued ones come first.
func compareAttempts(a, b *musterv1.Bill_Attempt) int {
	switch {
	case a.Requeued == b.Requeued:
		return cmp.Compare(a.Number, b.Number)
	case a.Requeued:
		return -1
	}
	return +1
}

func sumUpAttempt(sum, more *musterv1.Bill_Attempt) {
	sum.HeldMs += more.HeldMs
	sum.GrantedCpuMs += more.GrantedCpuMs
	sum.UsedCpuMs += more.UsedCpuMs
	sum.LacksCpuTime = sum.LacksCpuTime || more.LacksCpuTime
}

// markRequeued notes that a requeue follows all attempts of a bill, which may be nil.
func markRequeued(b *musterv1.Bill) {
	if b == nil {
		return
	}
	attempts := b.Attempts
	b.Attempts = nil
	for _, a := range attempts {
		a.Requeued = true
		addAttempt(b, a)
	}
}

// The bill of a job.

// beginRunOfJob notes that the next world of j counts its run time from 0.
func (s *State) beginRunOfJob(j *job) {
	if j.hasOneWorld() && len(j.rec.Totals.GetBill().GetAttempts()) > 0 {
		s.updateJob(j, func(rec *musterv1.JobRecord) { markRequeued(rec.Totals.Bill) })
	}
}

// addBill adds a world of r with the totals t to sum, the bill of its job, which may be nil.
func (r *role) addBill(sum *musterv1.Bill, t *musterv1.Totals) {
	b := t.GetBill()
	if sum == nil || len(b.GetRoles()) == 0 {
		return
	}
	for len(sum.Roles) < len(r.job.roles) {
		sum.Roles = append(sum.Roles, &musterv1.Bill_Role{})
	}
	entry := sum.Roles[r.index]
	entry.PeakMemoryBytes = max(entry.PeakMemoryBytes, t.PeakMemoryBytes)
	if r.job.hasOneWorld() {
		entry.Granted = b.Roles[0].Granted
		sum.UnequalHosts = b.UnequalHosts
		if slices.ContainsFunc(b.Attempts, (*musterv1.Bill_Attempt).GetRequeued) {
			markRequeued(sum)
		}
	} else {
		entry.Granted = greaterAmount(entry.Granted, b.Roles[0].Granted)
		sum.UnequalHosts = nil
	}
	for _, a := range b.Attempts {
		addAttempt(sum, a)
	}
}

// keepGreatestGrant raises the grant of r in sum, which may be nil, to what its replicas have now.
// Call it before a replica ends. A replica without hosts counts with what it last had, since the
// replicas of a job that is stopped in the queue have all run together.
func (s *State) keepGreatestGrant(r *role, sum *musterv1.Bill) {
	if len(sum.GetRoles()) <= r.index || r.job.isArray() || r.job.hasOneWorld() {
		return
	}
	together := &musterv1.Bill_Amount{}
	for _, w := range r.worlds.Values() {
		if last := w.rec.Totals.GetBill().GetRoles(); w.places.Len() == 0 && len(last) > 0 {
			addAmount(together, last[0].Granted)
		} else {
			addAmount(together, s.granted(w))
		}
	}
	if together.Ranks > 0 {
		sum.Roles[r.index].Granted = greaterAmount(sum.Roles[r.index].Granted, together)
	}
}

// billOfJob returns JobSummary.bill for a living or ended job.
func (s *State) billOfJob(j *job) *musterv1.Bill {
	sum := proto.CloneOf(j.rec.Totals.GetBill())
	if sum == nil {
		return nil
	}
	present := make([]*musterv1.Bill_Amount, len(j.roles))
	hasHosts := false
	for i, r := range j.roles {
		present[i] = &musterv1.Bill_Amount{}
		for _, w := range r.worlds.Values() {
			t := s.presentTotals(w)
			r.addBill(sum, t)
			if own := t.GetBill().GetRoles(); w.places.Len() > 0 && len(own) > 0 {
				addAmount(present[i], own[0].Granted)
				hasHosts = true
			}
		}
		s.keepGreatestGrant(r, sum)
	}
	for i, r := range j.roles[:min(len(j.roles), len(sum.Roles))] {
		if hasHosts && !j.isArray() {
			sum.Roles[i].Granted = present[i]
		}
		if len(j.roles) > 1 {
			sum.Roles[i].Name = r.spec().Name
		}
	}
	sum.Requested = &musterv1.Bill_Amount{}
	for _, r := range j.roles {
		addAmount(sum.Requested, requestOf(r.spec().World, replicasOf(r.spec())))
	}
	return sum
}

// requestOf returns what some worlds with one spec ask for together.
func requestOf(spec *musterv1.WorldSpec, worlds uint32) *musterv1.Bill_Amount {
	ranks, _ := sizeOfSpec(spec)
	return amountOf(roomOfRank(spec).Times(int(ranks*worlds)), ranks*worlds)
}

func addAmount(sum, more *musterv1.Bill_Amount) {
	sum.Ranks += more.GetRanks()
	sum.MilliCpus += more.GetMilliCpus()
	sum.MemoryBytes += more.GetMemoryBytes()
	sum.Gpus += more.GetGpus()
}

// greaterAmount returns the greater number of each resource. a and b may be nil.
func greaterAmount(a, b *musterv1.Bill_Amount) *musterv1.Bill_Amount {
	return &musterv1.Bill_Amount{
		Ranks:       max(a.GetRanks(), b.GetRanks()),
		MilliCpus:   max(a.GetMilliCpus(), b.GetMilliCpus()),
		MemoryBytes: max(a.GetMemoryBytes(), b.GetMemoryBytes()),
		Gpus:        max(a.GetGpus(), b.GetGpus()),
	}
}

// Bounds.

// shortenBill cuts the bill of a summary, which may be nil, to the roles that the history keeps. It
// keeps those with the highest peaks, since seff compares the highest with the memory of its role.
func shortenBill(b *musterv1.Bill) {
	if len(b.GetRoles()) <= maxPastRoles {
		return
	}
	slices.SortStableFunc(b.Roles, func(x, y *musterv1.Bill_Role) int { return cmp.Compare(y.PeakMemoryBytes, x.PeakMemoryBytes) })
	others := b.Roles[maxPastRoles-1:]
	sum := &musterv1.Bill_Role{Granted: &musterv1.Bill_Amount{}}
	for _, other := range others {
		sum.PeakMemoryBytes = max(sum.PeakMemoryBytes, other.PeakMemoryBytes)
		addAmount(sum.Granted, other.Granted)
	}
	b.Roles = append(b.Roles[:maxPastRoles-1], sum)
}

// fitsBill reports whether a stored bill, which may be nil, is within its bounds. Each entry has
// space for its greatest numbers, so a bill that fits still does when they have grown.
func fitsBill(b *musterv1.Bill) bool {
	if b == nil {
		return true
	}
	isBounded := len(b.Roles) <= MaxRoles && len(b.Attempts) <= maxBilledAttempts && len(b.UnequalHosts) <= maxUnequalHosts
	entries := len(b.Roles) + len(b.Attempts) + len(b.UnequalHosts)
	return isBounded && fits(b, entries*maxBillEntryBytes)
}
