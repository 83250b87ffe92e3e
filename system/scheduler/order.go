package scheduler

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Of two waiting worlds, the first of these rules that tells them apart decides which comes first:
//
//  1. The higher priority.
//  2. The earlier tier (see below).
//  3. A promoted world, which has waited for promote-after, comes before one that is not. Of two
//     promoted worlds, the one that began to age in an earlier second comes first. Rules 4 and 5
//     do not apply to them.
//  4. The team with less recent usage, divided by its weight.
//  5. The owner with less recent usage in that owner's team.
//  6. The earlier arrival in the queue (fsm.TurnOf).
//
// Rules 2 to 5 are the fair order. They apply to all worlds once any team has limits, even if that
// is only a weight. A gang is one entry of the queue, with the lowest priority of its members
// (gang.go).
//
// Rule 3 counts from the beginning of the present attempt. So a restart resets the age, and a world
// is not promoted during its pause. The start of a task resets the age of all tasks of its array.
// Rule 6 uses the turn instead, which a world keeps until it is requeued. An array has one turn,
// for its next task, and arrives anew with each start. Its other tasks come last by rule 6.
//
// Some worlds then advance within their tier, against rules 4 to 6: those that had a prospect in
// the last plan (prospect.go), and those that have lost a host or a GPU (replacement.go). Both take
// along the worlds whose reservations they would otherwise overtake.
//
// The first row that applies gives the tier of a world (tierOf):
//
//	no quota covers the world, and it is promoted                 first   usesQuota
//	no quota covers the world                                     third   lacksQuota
//	it is firm (a gang: all its members are)                      first   usesQuota
//	it would take its team above the quota                        third   lacksQuota
//	it fits in the quota now, but not beside the team's waiting   second  losesQuota
//	firm worlds
//	it stays within the quota                                     first   usesQuota
//
// The last three rows are for preemptible worlds. Each counts the world itself and the room that
// its team holds, firm or preemptible. The second tier adds the waiting firm worlds that fit in the
// quota (countFirmSoon). Other waiting preemptible worlds count only with their claims.
//
// A quota of slots covers all worlds of a team. A quota of GPUs covers those that need GPUs.
//
// Usage is room times the time for which it was allocated, also to worlds that still run. It counts
// half after seven days. Usage is compared by its greatest share of all hosts' GPUs, slots,
// processors or memory.
//
// The tests TestOrder_* show these rules. TestPlan_GivesATeamItsQuota and
// TestPlan_PromotesAHeavyUser show what the order promises.

// order returns the queue. p.entries is sorted by rules 1 and 6 already.
func (p *pass) order() []Waiting {
	entries := p.entries
	queue := make([]Waiting, len(entries))
	if !p.pool.isFair() {
		for i, w := range entries {
			queue[i] = Waiting{world: w, tier: lacksQuota}
		}
		return queue
	}
	p.countFirmSoon()
	positions := p.pool.usagePositions(p.nowNs, p.size)
	keys := make([]uint64, len(entries))
	for from, to := 0, 0; from < len(keys); from = to { // once for each priority
		for ; to < len(keys) && entries[to].priority == entries[from].priority; to++ {
			keys[to] = p.queueKey(entries[to], positions, to)
		}
		slices.Sort(keys[from:to])
	}
	for i, key := range keys {
		index := uint32(key)
		queue[i] = Waiting{world: entries[index], tier: tier(key >> keyTierShift)}
	}
	return queue
}

// unpromotedByTier returns a part of the queue for each tier of each priority, without the promoted
// worlds of the fair order. Only within such a part may a world advance. No part is empty.
func (p *pass) unpromotedByTier() (parts [][]Waiting) {
	for from, to := 0, 0; from < len(p.queue); from = to {
		first := p.queue[from]
		for ; to < len(p.queue) && p.queue[to].tier == first.tier && p.queue[to].world.priority == first.world.priority; to++ {
			if p.pool.isFair() && p.isPromoted(p.queue[to].world) { // those come first in a tier
				from = to + 1
			}
		}
		if from < to {
			parts = append(parts, p.queue[from:to])
		}
	}
	return parts
}

// isFair reports whether the fair order applies.
func (p *Pool) isFair() bool { return p.hasLimits }

// The queue is sorted by keys, since numbers sort several times faster than worlds. From its
// highest bit down, a key has these parts:
//
//	 2 bits  the tier (rule 2)
//	30 bits  the position within the tier (rules 3 to 5)
//	32 bits  the index in pass.entries (rule 6)
const (
	keyTierShift     = 62
	keyPositionShift = 32
	// firstUsagePosition is the position of the account with the least usage. Promoted worlds have
	// the positions below it.
	firstUsagePosition = 1 << 29
)

// queueKey returns the key of the entry w at an index. positions is the result of usagePositions.
func (p *pass) queueKey(w *world, positions []int, index int) uint64 {
	position := firstUsagePosition + int64(positions[w.account])
	if p.isPromoted(w) {
		// This is ageNs in whole seconds of the clock, so that ties do not depend on nowNs.
		waitedSeconds := p.nowNs/int64(time.Second) - w.agesSinceNs/int64(time.Second)
		position = max(firstUsagePosition-1-waitedSeconds, 0)
	}
	return uint64(p.tierOf(w))<<keyTierShift | uint64(position)<<keyPositionShift | uint64(index)
}

// isPromoted reports whether w has waited so long that its age counts instead of usage.
func (p *pass) isPromoted(w *world) bool {
	return w.ageNs(p.nowNs) >= cmp.Or(p.settings.GetPromoteAfterNs(), fsm.DefaultPromoteAfterNs)
}

// tier is a part of the queue within a priority.
type tier uint8

const (
	usesQuota tier = iota
	// losesQuota is for a preemptible world that fits in the quota, until waiting firm worlds of its
	// team take that quota.
	losesQuota
	lacksQuota
)

// tierOf returns the tier of w, given the present allocation of its team.
func (p *pass) tierOf(w *world) tier {
	t := p.teamOf(w.team)
	need := p.likelyNeed(w)
	// t.held includes the claim of w, which need would count again. p.pool.held has no claims.
	if w.hasClaim {
		t = &team{limits: t.limits, held: p.pool.held[w.team], firmSoon: t.firmSoon}
	}
	if w.standIn != nil {
		t = &team{limits: t.limits, held: w.standIn.heldWithout(t), firmSoon: t.firmSoon}
	}
	standing := t.standingOf(w, need)
	switch {
	case standing == hasNoQuota && p.isPromoted(w): // busy teams would otherwise starve it
		return usesQuota
	case standing == hasNoQuota:
		return lacksQuota
	case !w.mayBorrow: // it only ever starts within the quota, so it keeps its turn while its team is full
		return usesQuota
	case standing == wouldBorrow:
		return lacksQuota
	}
	preemptible := t.held.All.Minus(t.held.Firm)
	if exceedsQuota(t.limits, preemptible.Plus(t.firmSoon).Plus(need), need) {
		return losesQuota
	}
	return usesQuota
}

// countFirmSoon sets firmSoon of each team. It starts from the firm room that the team holds, with
// its claims. It adds each other waiting firm world that still fits in the quota, in the order of
// the entries. firmSoon stays zero until a world is added.
func (p *pass) countFirmSoon() {
	for _, w := range p.entries {
		if w.mayBorrow || w.hasClaim || w.standIn != nil {
			continue
		}
		t := p.teamOf(w.team)
		need := p.likelyNeed(w)
		firm := t.firmSoon.Max(t.held.Firm).Plus(need)
		if !exceedsQuota(t.limits, firm, need) {
			t.firmSoon = firm
		}
	}
}

// usagePositions returns the position of each account by rules 4 and 5, counted from 0. Accounts
// that those rules do not tell apart have the same position. size is the room of all hosts.
func (p *Pool) usagePositions(nowNs int64, size fsm.Room) []int {
	accounts := p.accountsAt(nowNs)
	teams := map[string]amounts{}
	for _, a := range accounts {
		teams[a.team] = teams[a.team].plus(a.used, 1)
	}
	type score struct {
		team, owner float64
		account     int
	}
	scores := make([]score, len(accounts))
	for i, a := range accounts {
		weight := float64(max(p.limits[a.team].GetWeight(), 1))
		scores[i] = score{team: teams[a.team].shareOf(size) / weight, owner: a.used.shareOf(size), account: i}
	}
	compare := func(a, b score) int { return cmp.Or(cmp.Compare(a.team, b.team), cmp.Compare(a.owner, b.owner)) }
	slices.SortFunc(scores, compare)
	positions := make([]int, len(accounts))
	for i, s := range scores {
		if i > 0 && compare(scores[i-1], s) == 0 {
			positions[s.account] = positions[scores[i-1].account]
		} else {
			positions[s.account] = i
		}
	}
	return positions
}

// accountsAt returns a copy of the accounts, with the usage of running worlds that the state has
// not recorded yet. That usage decays as well, so its time is the integral of the decay.
func (p *Pool) accountsAt(nowNs int64) []account {
	const meanLifeMs = float64(halfLifeDays*fsm.DayMs) / math.Ln2
	accounts := slices.Clone(p.usage.accounts)
	for _, w := range p.running {
		if w.chargedNs == 0 {
			continue
		}
		unrecordedMs := float64(max(nowNs-w.chargedNs, 0)) / float64(time.Millisecond)
		decayedMs := -meanLifeMs * math.Expm1(-unrecordedMs/meanLifeMs)
		accounts[w.account].used = accounts[w.account].used.plus(amountsOf(w.Held), decayedMs)
	}
	return accounts
}

// Recorded usage. The state has a record for each day, team and owner. The Pool sums them up in an
// account for each team and owner.

const (
	halfLifeDays = 7
	// usageDays is how many past days the fair order counts. Earlier days would add a thousandth.
	usageDays = 10 * halfLifeDays
)

// usage is the recent usage of each owner in each team.
type usage struct {
	indexes  map[accountKey]int // into accounts
	accounts []account
	records  map[recordKey]*musterv1.Usage // the latest version of each
	today    uint32                        // the day whose records have the weight 1
}

type accountKey struct{ team, owner string }

type recordKey struct {
	day     uint32
	account int
}

// account is the weighted sum of the records of one owner in one team.
type account struct {
	team string
	used amounts // times milliseconds
}

func newUsage() usage {
	return usage{indexes: map[accountKey]int{}, records: map[recordKey]*musterv1.Usage{}}
}

// AddUsage stores records of the state, at a wall clock in Unix milliseconds. It ignores a record
// if it has a later version already.
func (p *Pool) AddUsage(records []*musterv1.Usage, wallMs int64) {
	u := &p.usage
	today := uint32(max(wallMs, 0) / fsm.DayMs)
	if today != u.today {
		u.setToday(today)
	}
	// Sums of floats depend on their order, and equal records must give equal sums.
	byDay := func(a, b *musterv1.Usage) int { return cmp.Compare(a.Day, b.Day) }
	for _, r := range slices.SortedStableFunc(slices.Values(records), byDay) {
		key := recordKey{r.Day, u.accountOf(r.Team, r.Owner)}
		if old := u.records[key]; old == nil || old.SlotMs < r.SlotMs { // the amounts only grow
			u.addRecord(key, old, -1)
			u.addRecord(key, r, +1)
			u.records[key] = r
		}
	}
}

// setToday sums up the accounts again with the weights of another day, and drops the records that
// are too old.
func (u *usage) setToday(today uint32) {
	u.today = today
	for i := range u.accounts {
		u.accounts[i].used = amounts{}
	}
	byDay := func(a, b recordKey) int { return cmp.Compare(a.day, b.day) }
	for _, key := range slices.SortedFunc(maps.Keys(u.records), byDay) { // see AddUsage
		u.addRecord(key, u.records[key], +1)
		if key.day+usageDays < today {
			delete(u.records, key)
		}
	}
}

// accountOf returns the index of an account, which it creates if necessary.
func (u *usage) accountOf(team, owner string) int {
	key := accountKey{team, owner}
	i, ok := u.indexes[key]
	if !ok {
		i = len(u.accounts)
		u.indexes[key] = i
		u.accounts = append(u.accounts, account{team: team})
	}
	return i
}

// addRecord adds a record, which may be nil, to its account, or with by = -1 subtracts it. Days
// after tomorrow do not count, since a wrong clock has recorded them.
func (u *usage) addRecord(key recordKey, r *musterv1.Usage, by float64) {
	if key.day > u.today+1 || key.day+usageDays < u.today {
		return
	}
	weight := by * math.Exp2((float64(key.day)-float64(u.today))/halfLifeDays)
	used := amounts{float64(r.GetGpuMs()), float64(r.GetSlotMs()), float64(r.GetCpuMs()), float64(r.GetMemoryGibMs())}
	u.accounts[key.account].used = u.accounts[key.account].used.plus(used, weight)
}

// amounts are GPUs, slots, processors and GiB of memory.
type amounts [4]float64

func amountsOf(r fsm.Room) amounts {
	return amounts{float64(r.GPUs), float64(r.Slots), float64(r.MilliCPUs) / 1000, float64(r.Memory) / (1 << 30)}
}

func (a amounts) plus(more amounts, times float64) amounts {
	for i := range a {
		a[i] += times * more[i]
	}
	return a
}

// shareOf divides each amount by the same amount of size, and returns the greatest of the shares.
func (a amounts) shareOf(size fsm.Room) (share float64) {
	for i, all := range amountsOf(size) {
		if all > 0 {
			share = max(share, a[i]/all)
		}
	}
	return share
}
