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

// account has GPUs and slots times milliseconds. Each earlier day counts less.
type account struct {
	team        string
	gpus, slots float64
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
			u.accounts[i].gpus, u.accounts[i].slots = 0, 0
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
		u.accounts[key.account].gpus += weight * float64(r.GetGpuMs())
		u.accounts[key.account].slots += weight * float64(r.GetSlotMs())
	}
}

// isFair reports whether the order is by usage.
func (p *Pool) isFair() bool { return len(p.limits) > 0 }

// order returns the queue of some entries. size is that of all hosts.
func (p *Pool) order(entries []*world, nowNs int64, size fsm.Room) []Waiting {
	queue := make([]Waiting, len(entries))
	if !p.isFair() {
		for i, w := range entries {
			queue[i].world = w
		}
		return queue
	}
	// Numbers sort several times faster than worlds. Each has the turn, and then the index.
	turns, keys := p.turns(nowNs, size), make([]uint64, len(entries))
	for from, to := 0, 0; from < len(keys); from = to {
		for ; to < len(keys) && entries[to].priority == entries[from].priority; to++ {
			keys[to] = uint64(turns[entries[to].account])<<32 | uint64(to)
		}
		slices.Sort(keys[from:to])
	}
	for i, key := range keys {
		queue[i].world = entries[uint32(key)]
	}
	return queue
}

// turns returns a number for each account, which is less for those that have used less. Usage is
// the greater of the shares of the pool's GPUs and of its slots.
func (p *Pool) turns(nowNs int64, size fsm.Room) []int {
	const meanLifeMs = float64(halfLifeDays*fsm.DayMs) / math.Ln2
	accounts := slices.Clone(p.usage.accounts)
	for _, w := range p.running {
		if since := w.chargedNs; since != 0 {
			ms := -meanLifeMs * math.Expm1(-float64(max(nowNs-since, 0))/float64(time.Millisecond)/meanLifeMs)
			accounts[w.account].gpus += ms * float64(w.Held.GPUs)
			accounts[w.account].slots += ms * float64(w.Held.Slots)
		}
	}
	share := func(a account) float64 {
		return max(a.gpus/float64(max(size.GPUs, 1)), a.slots/float64(max(size.Slots, 1)))
	}
	teams := map[string]account{}
	for _, a := range accounts {
		teams[a.team] = account{gpus: teams[a.team].gpus + a.gpus, slots: teams[a.team].slots + a.slots}
	}
	type score struct {
		team, owner float64
		account     int
	}
	scores := make([]score, len(accounts))
	for i, a := range accounts {
		scores[i] = score{share(teams[a.team]) / float64(max(p.limits[a.team].GetWeight(), 1)), share(a), i}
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
