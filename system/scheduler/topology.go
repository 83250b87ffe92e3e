package scheduler

import (
	"cmp"
	"slices"
	"strings"
	"unique"

	"muster/fsm"
)

// The setting topology lists keys of labels, such as "zone,rack". Each key is a level, and level 0
// has the widest domains. At the level after the last key, each host is a domain. Hosts that lack a
// label share a domain.
//
// Hosts are kept in the order of their domains and names, so the hosts of a domain are adjacent.
// That is also the order of the ranks of a world. Reserved hosts come first, in the order that
// their users have given them.
//
// pickOffers chooses hosts in few domains:
//
//  1. If one domain has enough room, it takes a domain of the narrowest such level, and goes on
//     within that domain. It prefers a domain near the world's hosts, and then the fullest.
//  2. Otherwise it takes the largest domains whole, and the rest goes where it fits most tightly.
//
// See TestPlaces_TakeTheFewestDomains, TestPlaces_HostsWithoutTheLabelShareADomain and
// TestPlaces_RanksFollowTheNaturalOrderOfNames.

// pickOffers returns offers that have need units together, in few domains from a level on. The
// caller must make sure that the offers have enough units.
func (p *pass) pickOffers(offers []*offer, level, need int) []*offer {
	for l := p.levels; l >= level; l-- {
		d := p.tightestDomain(offers, l, need)
		if d.offers == nil {
			continue
		}
		if l == p.levels { // a single host
			return d.offers
		}
		return p.pickOffers(d.offers, l+1, need)
	}

	var domains []domain
	p.eachDomain(offers, level, func(d domain) { domains = append(domains, d) })
	slices.SortFunc(domains, func(a, b domain) int {
		if a.units != b.units {
			return b.units - a.units
		}
		return compareFits(a, b)
	})
	// Domains are taken whole until one could cover the need that is left. That domain and all
	// smaller ones compete for the rest.
	var taken, rest []*offer
	for _, d := range domains {
		if rest == nil && d.units < need {
			taken = append(taken, d.offers...)
			need -= d.units
		} else {
			rest = append(rest, d.offers...)
		}
	}
	return append(taken, p.pickOffers(rest, level, need)...)
}

// domain is the adjacent offers of one domain.
type domain struct {
	offers []*offer
	units  int // the sum over the offers
	near   int // the maximum over the offers
}

// tightestDomain returns the first domain by compareFits that has need units, at a level. The
// result has no offers if there is no such domain.
func (p *pass) tightestDomain(offers []*offer, level, need int) (tightest domain) {
	p.eachDomain(offers, level, func(d domain) {
		if d.units < need {
			return
		}
		if tightest.offers == nil || compareFits(d, tightest) < 0 {
			tightest = d
		}
	})
	return tightest
}

// eachDomain calls visit for the domains of a level.
func (p *pass) eachDomain(offers []*offer, level int, visit func(domain)) {
	for from, to := 0, 0; from < len(offers); from = to {
		var d domain
		number := p.domainOf(offers[from].node, level)
		for ; to < len(offers) && p.domainOf(offers[to].node, level) == number; to++ {
			d.units += offers[to].units
			d.near = max(d.near, offers[to].near)
		}
		d.offers = offers[from:to:to]
		visit(d)
	}
}

// compareFits puts the domain first that is nearer to the world's hosts, and then the domain with
// fewer units. Between two single offers, less slack comes next. The order of the hosts breaks
// ties.
func compareFits(a, b domain) int {
	if c := cmp.Or(b.near-a.near, a.units-b.units); c != 0 {
		return c
	}
	x, y := a.offers[0], b.offers[0]
	if len(a.offers) > 1 || len(b.offers) > 1 {
		return x.index - y.index
	}
	return cmp.Or(cmp.Compare(x.slack, y.slack), x.index-y.index)
}

// domainOf returns the number of a node's domain at a level, which is the index of the domain's
// first node.
func (p *pass) domainOf(n *node, level int) int {
	if level == p.levels {
		return n.index
	}
	return int(p.domains[n.index*p.levels+level])
}

// numberDomains fills p.domains, which has a row for each node and a column for each key.
func (p *pass) numberDomains() {
	p.domains = make([]int32, len(p.nodes)*p.levels)
	for i := range p.nodes {
		if i > 0 && p.nodes[i].signature == p.nodes[i-1].signature && !p.nodes[i-1].reserved { // the same path
			copy(p.domains[i*p.levels:], p.domains[(i-1)*p.levels:i*p.levels])
			continue
		}
		// A node shares the domains of the node before it, down to the first level where they differ.
		sharesDomain := i > 0
		for level, value := range p.nodes[i].path {
			at := i*p.levels + level
			sharesDomain = sharesDomain && value == p.nodes[i-1].path[level]
			if sharesDomain {
				p.domains[at] = p.domains[at-p.levels]
			} else {
				p.domains[at] = int32(i)
			}
		}
	}
}

// sharedLevels returns on how many levels two nodes are in the same domain.
func (p *pass) sharedLevels(a, b *node) (n int) {
	for n <= p.levels && p.domainOf(a, n) == p.domainOf(b, n) {
		n++
	}
	return n
}

// host is a host with what the scheduler derives from it. It does not change.
type host struct {
	fsm.PoolHost
	size     fsm.Room // its room when idle: with its allowance, and without the GPUs that are out
	reserved bool     // it has joined for certain worlds
	// These follow from the record, which a pass over all hosts should not have to read.
	number      int
	hasTeam     bool // it only serves one team
	hasSlotGPUs bool // it has one GPU for each slot
	// path has its value for each key of the topology; "" where it lacks the label.
	path []string
	// signature is equal for hosts with the same labels, features and team, as those of a rack often
	// have. Such hosts suit the same worlds.
	signature unique.Handle[string]
}

func newHost(from fsm.PoolHost, topology []string) *host {
	rec, spec := from.Record, from.Record.Spec
	h := &host{
		PoolHost: from,
		size:     fsm.RoomOf(spec),
		reserved: len(spec.GetWorlds()) > 0,
		number:   int(rec.Number),
		hasTeam:  rec.Team != "",
	}
	h.size.Slots += from.Allowance
	h.size = h.size.Minus(fsm.RoomOut(rec, spec.GetDevices()))
	h.hasSlotGPUs = fsm.RoomOf(spec).GPUs == h.size.Slots-h.Allowance
	// This is no real demand: filterOf only serves to encode the labels, the features and the team.
	h.signature = unique.Make(filterOf(&fsm.Demand{On: h.Labels, Needs: spec.GetFeatures(), Same: rec.Team}))
	for _, key := range topology {
		value, _ := fsm.LabelValue(h.Labels, key)
		if h.reserved { // the user has ordered such hosts, so the topology does not apply
			value = ""
		}
		h.path = append(h.path, value)
	}
	return h
}

// compareHosts is the order of ranks. Reserved hosts come first, by their label fsm.OrderLabel.
// Then come the domains, the names and the numbers.
func compareHosts(a, b *host) int {
	if a.reserved != b.reserved {
		if a.reserved {
			return -1
		}
		return +1
	}
	if a.reserved {
		x, _ := fsm.LabelValue(a.Labels, fsm.OrderLabel)
		y, _ := fsm.LabelValue(b.Labels, fsm.OrderLabel)
		if c := compareNaturally(x, y); c != 0 {
			return c
		}
	}
	if c := slices.CompareFunc(a.path, b.path, compareNaturally); c != 0 {
		return c
	}
	return cmp.Or(compareNaturally(a.Name, b.Name), cmp.Compare(a.Record.Number, b.Record.Number))
}

// compareNaturally compares runs of digits as numbers, so that node2 comes before node10.
func compareNaturally(a, b string) int {
	for x, y := a, b; x != y; {
		if x == "" || y == "" {
			return strings.Compare(x, y)
		}
		// The next token of each string is a number if both begin with digits, and else one byte.
		lenX, lenY := leadingDigits(x), leadingDigits(y)
		var c int
		if lenX > 0 && lenY > 0 {
			m, n := strings.TrimLeft(x[:lenX], "0"), strings.TrimLeft(y[:lenY], "0")
			c = cmp.Or(cmp.Compare(len(m), len(n)), strings.Compare(m, n))
		} else {
			lenX, lenY = 1, 1
			c = cmp.Compare(x[0], y[0])
		}
		if c != 0 {
			return c
		}
		x, y = x[lenX:], y[lenY:]
	}
	return strings.Compare(a, b) // they differ in leading zeros at most
}

func leadingDigits(s string) (n int) {
	for n < len(s) && s[n] >= '0' && s[n] <= '9' {
		n++
	}
	return n
}
