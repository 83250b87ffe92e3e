package scheduler

import (
	"cmp"
	"math"
	"slices"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	halfLifeDays = 7
	// usageDays is how far the fair order looks back. Earlier days would add a thousandth.
	usageDays = 10 * halfLifeDays
)

// usage is the recent usage of each owner in each team.
type usage struct {
	indexes  map[accountKey]int
	accounts []account
	records  map[recordKey]*musterv1.Usage // the latest version of each
	today    uint32
}

type accountKey struct{ team, owner string }

type recordKey struct {
	day     uint32
	account int
}

// account has amounts times milliseconds. Each earlier day counts less.
type account struct {
	team string
	used amounts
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

// shareOf returns the greatest of the four shares.
func (a amounts) shareOf(size fsm.Room) (share float64) {
	for i, all := range amountsOf(size) {
		if all > 0 {
			share = max(share, a[i]/all)
		}
	}
	return share
}

func newUsage() usage {
	return usage{indexes: map[accountKey]int{}, records: map[recordKey]*musterv1.Usage{}}
}

func (u *usage) accountOf(team, owner string) int {
	i, ok := u.indexes[accountKey{team, owner}]
	if !ok {
		i = len(u.accounts)
		u.indexes[accountKey{team, owner}], u.accounts = i, append(u.accounts, account{team: team})
	}
	return i
}

// AddUsage stores records of the state, at a wall clock in Unix milliseconds. It ignores those of
// which it has a later version.
func (p *Pool) AddUsage(records []*musterv1.Usage, wallMs int64) {
	u := &p.usage
	if today := uint32(max(wallMs, 0) / fsm.DayMs); today != u.today {
		u.today = today
		for i := range u.accounts {
			u.accounts[i].used = amounts{}
		}
		for key, r := range u.records {
			if u.count(key, r, +1); key.day+usageDays < today {
				delete(u.records, key)
			}
		}
	}
	for _, r := range records {
		key := recordKey{r.Day, u.accountOf(r.Team, r.Owner)}
		if old := u.records[key]; old == nil || old.SlotMs < r.SlotMs {
			u.count(key, old, -1)
			u.count(key, r, +1)
			u.records[key] = r
		}
	}
}

// count adds a record, which may be nil, to its account. by is +1 or -1. Days that a wrong clock
// has put into the future do not count.
func (u *usage) count(key recordKey, r *musterv1.Usage, by float64) {
	if key.day <= u.today+1 && key.day+usageDays >= u.today {
		weight := by * math.Exp2((float64(key.day)-float64(u.today))/halfLifeDays)
		used := amounts{float64(r.GetGpuMs()), float64(r.GetSlotMs()), float64(r.GetCpuMs()), float64(r.GetMemoryGibMs())}
		u.accounts[key.account].used = u.accounts[key.account].used.plus(used, weight)
	}
}

// isFair reports whether the order is by usage.
func (p *Pool) isFair() bool { return len(p.limits) > 0 }

// isPromoted reports whether w has waited so long that only its age counts.
func (p *pass) isPromoted(w *world) bool {
	return w.waitedNs(p.nowNs) >= cmp.Or(p.settings.GetPromoteAfterNs(), fsm.DefaultPromoteAfterNs)
}

// tier is a part of the queue within a priority.
type tier uint8

const (
	usesQuota tier = iota
	// losesQuota is for a preemptible world whose quota waiting worlds of its team are about to take.
	losesQuota
	lacksQuota
)

// tierOf returns the tier of w. A world that is not preemptible only ever starts within the quota,
// so it keeps its turn while its team is full.
func (p *pass) tierOf(w *world) tier {
	t, need := p.teamOf(w.team), p.likelyNeed(w)
	if w.hasClaim { // the team's holding includes that
		t = &team{limits: t.limits, held: p.pool.held[w.team], firmSoon: t.firmSoon}
	}
	switch standing := t.standingOf(w, need); {
	case standing == hasNoQuota && p.isPromoted(w): // else busy teams would starve it
	case standing == hasNoQuota || standing == wouldBorrow && w.mayBorrow:
		return lacksQuota
	case w.mayBorrow && exceedsQuota(t.limits, t.held.All.Minus(t.held.Firm).Plus(t.firmSoon).Plus(need), need):
		return losesQuota
	}
	return usesQuota
}

// countFirm sets firmSoon of the teams.
func (p *pass) countFirm() {
	for _, w := range p.entries {
		if !w.mayBorrow && !w.hasClaim {
			t, need := p.teamOf(w.team), p.likelyNeed(w)
			if more := t.firmSoon.Max(t.held.Firm).Plus(need); !exceedsQuota(t.limits, more, need) {
				t.firmSoon = more
			}
		}
	}
}

// order returns the queue. In each tier the promoted go by age, and then the others by usage.
func (p *pass) order() []Waiting {
	entries, queue := p.entries, make([]Waiting, len(p.entries))
	if !p.pool.isFair() {
		for i, w := range entries {
			queue[i] = Waiting{world: w, tier: lacksQuota}
		}
		return queue
	}
	// Numbers sort several times faster than worlds. Each has the tier, the turn, and the index.
	const firstTurn = 1 << 29
	p.countFirm()
	turns, keys := p.pool.turns(p.nowNs, p.size), make([]uint64, len(entries))
	for from, to := 0, 0; from < len(keys); from = to {
		for ; to < len(keys) && entries[to].priority == entries[from].priority; to++ {
			w := entries[to]
			turn := firstTurn + int64(turns[w.account])
			if p.isPromoted(w) {
				turn = max(firstTurn-1-(p.nowNs/int64(time.Second)-w.attemptSinceNs/int64(time.Second)), 0)
			}
			keys[to] = uint64(p.tierOf(w))<<62 | uint64(turn)<<32 | uint64(to)
		}
		slices.Sort(keys[from:to])
	}
	for i, key := range keys {
		queue[i] = Waiting{world: entries[uint32(key)], tier: tier(key >> 62)}
	}
	return queue
}

// turns returns a number for each account, which is less for those that have used less.
func (p *Pool) turns(nowNs int64, size fsm.Room) []int {
	const meanLifeMs = float64(halfLifeDays*fsm.DayMs) / math.Ln2
	accounts := slices.Clone(p.usage.accounts)
	for _, w := range p.running {
		if since := w.chargedNs; since != 0 {
			ms := -meanLifeMs * math.Expm1(-float64(max(nowNs-since, 0))/float64(time.Millisecond)/meanLifeMs)
			accounts[w.account].used = accounts[w.account].used.plus(amountsOf(w.Held), ms)
		}
	}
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
		scores[i] = score{teams[a.team].shareOf(size) / float64(max(p.limits[a.team].GetWeight(), 1)), a.used.shareOf(size), i}
	}
	compare := func(a, b score) int { return cmp.Or(cmp.Compare(a.team, b.team), cmp.Compare(a.owner, b.owner)) }
	slices.SortFunc(scores, compare)
	turns := make([]int, len(accounts))
	for i, s := range scores {
		if turns[s.account] = i; i > 0 && compare(scores[i-1], s) == 0 {
			turns[s.account] = turns[scores[i-1].account]
		}
	}
	return turns
}
