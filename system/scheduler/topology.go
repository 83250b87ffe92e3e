package scheduler

import (
	"cmp"
	"slices"
	"strings"
	"unique"

	"muster/fsm"
)

// Hosts are kept in the order of their domains and names, so the hosts of a domain are adjacent.
// Level 0 has the widest domains. At the level after the last key, each host is a domain.

// host is a host with what the scheduler derives from it. It does not change.
type host struct {
	fsm.PoolHost
	size     fsm.Room
	reserved bool
	// These follow from the record, which a pass over all hosts should not have to read.
	number               int
	hasTeam, hasSlotGPUs bool
	// path has its value for each key of the topology. Hosts that lack a label share a domain.
	path []string
	// look is equal for hosts that suit the same worlds, as those of a rack often do.
	look unique.Handle[string]
}

func newHost(from fsm.PoolHost, topology []string) *host {
	h := &host{PoolHost: from, size: fsm.RoomOf(from.Record.Spec), reserved: len(from.Record.Spec.GetWorlds()) > 0}
	h.size.Slots += from.Allowance
	h.size = h.size.Minus(fsm.RoomOut(from.Record, from.Record.Spec.GetDevices()))
	h.number, h.hasTeam = int(h.Record.Number), h.Record.Team != ""
	h.hasSlotGPUs = fsm.RoomOf(h.Record.Spec).GPUs == h.size.Slots-h.Allowance
	h.look = unique.Make(filterOf(&fsm.Demand{On: h.Labels, Needs: h.Record.Spec.GetFeatures(), Same: h.Record.Team}))
	for _, key := range topology {
		value, _ := fsm.LabelValue(h.Labels, key)
		if h.reserved { // their users have ordered them
			value = ""
		}
		h.path = append(h.path, value)
	}
	return h
}

// compareHosts is the order of ranks. Reserved hosts come first.
func compareHosts(a, b *host) int {
	switch {
	case a.reserved && b.reserved:
		x, _ := fsm.LabelValue(a.Labels, fsm.OrderLabel)
		y, _ := fsm.LabelValue(b.Labels, fsm.OrderLabel)
		if c := compareNaturally(x, y); c != 0 {
			return c
		}
	case a.reserved:
		return -1
	case b.reserved:
		return +1
	}
	if c := slices.CompareFunc(a.path, b.path, compareNaturally); c != 0 {
		return c
	}
	return cmp.Or(compareNaturally(a.Name, b.Name), cmp.Compare(a.Record.Number, b.Record.Number))
}

// compareNaturally compares runs of digits as numbers, so that node2 comes before node10.
func compareNaturally(a, b string) int {
	for x, y := a, b; x != y; {
		i, j := leadingDigits(x), leadingDigits(y)
		c := 0
		switch {
		case x == "" || y == "":
			return strings.Compare(x, y)
		case i > 0 && j > 0:
			m, n := strings.TrimLeft(x[:i], "0"), strings.TrimLeft(y[:j], "0")
			c = cmp.Or(cmp.Compare(len(m), len(n)), strings.Compare(m, n))
		default:
			i, j, c = 1, 1, cmp.Compare(x[0], y[0])
		}
		if c != 0 {
			return c
		}
		x, y = x[i:], y[j:]
	}
	return strings.Compare(a, b) // they differ in leading zeros at most
}

func leadingDigits(s string) (n int) {
	for n < len(s) && s[n] >= '0' && s[n] <= '9' {
		n++
	}
	return n
}

// sharedLevels returns on how many levels two nodes are in the same domain.
func (p *pass) sharedLevels(a, b *node) (n int) {
	for n <= p.levels && p.domainOf(a, n) == p.domainOf(b, n) {
		n++
	}
	return n
}

// domainOf returns a number that the nodes of one domain share.
func (p *pass) domainOf(n *node, level int) int {
	if level == p.levels {
		return n.index
	}
	return int(p.domains[n.index*p.levels+level])
}

// numberDomains gives each domain the index of its first node.
func (p *pass) numberDomains() {
	p.domains = make([]int32, len(p.nodes)*p.levels)
	for i := range p.nodes {
		same := i > 0
		if same && p.nodes[i].look == p.nodes[i-1].look && !p.nodes[i-1].reserved { // the same labels
			copy(p.domains[i*p.levels:], p.domains[(i-1)*p.levels:i*p.levels])
			continue
		}
		for level, value := range p.nodes[i].path {
			at := i*p.levels + level
			if same = same && value == p.nodes[i-1].path[level]; same {
				p.domains[at] = p.domains[at-p.levels]
			} else {
				p.domains[at] = int32(i)
			}
		}
	}
}

// domain is adjacent offers, with the sum of their units.
type domain struct {
	offers      []*offer
	units, near int
}

// eachDomain calls visit for the domains of a level.
func (p *pass) eachDomain(offers []*offer, level int, visit func(domain)) {
	for from, to := 0, 0; from < len(offers); from = to {
		d, number := domain{}, p.domainOf(offers[from].node, level)
		for ; to < len(offers) && p.domainOf(offers[to].node, level) == number; to++ {
			d.units, d.near = d.units+offers[to].units, max(d.near, offers[to].near)
		}
		d.offers = offers[from:to:to]
		visit(d)
	}
}

// compareFits puts the domain first that is nearer to the world's hosts, then the fuller one.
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

// pick returns offers with need units, in few domains from a level on. There must be enough. One
// domain is better than two, and a narrow one better than a wide one. If none suffices, the largest
// are taken whole, and the rest goes where it fits most tightly.
func (p *pass) pick(offers []*offer, level, need int) []*offer {
	for l := p.levels; l >= level; l-- {
		var best domain
		p.eachDomain(offers, l, func(d domain) {
			if d.units >= need && (best.offers == nil || compareFits(d, best) < 0) {
				best = d
			}
		})
		switch {
		case best.offers == nil:
		case l == p.levels:
			return best.offers
		default:
			return p.pick(best.offers, l+1, need)
		}
	}
	var domains []domain
	p.eachDomain(offers, level, func(d domain) { domains = append(domains, d) })
	slices.SortFunc(domains, func(a, b domain) int {
		if a.units != b.units {
			return b.units - a.units
		}
		return compareFits(a, b)
	})
	var taken, rest []*offer
	for _, d := range domains {
		if rest == nil && d.units < need {
			taken, need = append(taken, d.offers...), need-d.units
		} else {
			rest = append(rest, d.offers...)
		}
	}
	return append(taken, p.pick(rest, level, need)...)
}
