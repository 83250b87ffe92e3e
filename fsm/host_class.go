package fsm

import (
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// A hostClass is the hosts that no world can distinguish. Rules that only count hosts visit the
// host classes, of which even a large pool has few, unless each host has a label of its own.
type hostClass struct {
	profile profile
	sample  host // a copy of one of them, without its name and places
	hosts   int
}

// profile is what the hosts of a host class have in common.
type profile struct {
	team, labels        string
	features            string
	reserved            bool
	closed              obstacle
	offered, size, free Room
	allowance           int64
}

func (h *host) profile() profile {
	var labels []byte
	for _, l := range h.labels {
		labels = strconv.AppendQuote(strconv.AppendQuote(labels, l.Key), l.Value)
	}
	features := strings.Join(h.rec.Spec.GetFeatures(), " ")
	return profile{h.rec.Team, string(labels), features, h.isReserved(), h.closed, h.offered(), h.size, h.free, h.allowance}
}

// offered returns the agent's offer and the allowance, even if the host is closed.
func (h *host) offered() Room { return RoomOf(h.rec.Spec).Plus(Room{Slots: h.allowance}) }

// enlist adds a host to its host class.
func (p *pool) enlist(h *host) {
	p.delist(h)
	profile := h.profile()
	if h.class = p.classes[profile]; h.class == nil {
		rec := &musterv1.HostRecord{Team: h.rec.Team, Spec: h.rec.Spec}
		sample := host{rec: rec, labels: h.labels, closed: h.closed, free: h.free, size: h.size, allowance: h.allowance}
		h.class = &hostClass{profile: profile, sample: sample}
		p.classes[profile] = h.class
	}
	h.class.hosts++
}

// delist removes a host from its host class, if it has one.
func (p *pool) delist(h *host) {
	if c := h.class; c != nil {
		if c.hosts--; c.hosts == 0 {
			delete(p.classes, c.profile)
		}
	}
	h.class = nil
}

// samples yields a sample of each host class with its number of hosts. The caller must not depend
// on their order.
func (p *pool) samples(yield func(*host, int) bool) {
	for _, c := range unsorted(nil, p.classes) {
		if !yield(&c.sample, c.hosts) {
			return
		}
	}
}

// hasClosed reports whether any host takes no place for this reason.
func (p *pool) hasClosed(why obstacle) bool {
	for h := range p.samples {
		if h.closed == why {
			return true
		}
	}
	return false
}
