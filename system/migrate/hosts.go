package migrate

import (
	"cmp"
	"fmt"
	"slices"

	"muster/fsm"
	"muster/proto/earlier"
	musterv1 "muster/proto/muster/v1"
)

// An earlier agent was a member of each world that it served. It becomes one host of the pool, and
// is reserved for those worlds. No later server can reach it, so it is expired until a new agent
// joins under its name.

const (
	hostCause = "its agent is of the earlier release " + earlier.Release + ": start a new agent"
	// These are the limits of a HostSpec.
	maxSlots, maxReserved = 4096, 64
)

type host struct {
	member *musterv1.ProcRecord
	spec   *musterv1.HostSpec
}

func (s *state) poolHosts() {
	byKey, names := map[string]*host{}, map[string]int{}
	for _, w := range s.worlds {
		for _, member := range w.hosts {
			member.Key = cmp.Or(member.Key, fmt.Sprint("incarnation ", member.Proc.Incarnation))
			h := byKey[member.Key]
			if h == nil {
				h = s.addHost(member, names)
				byKey[member.Key] = h
			}
			h.addLabels(member.Labels)
			h.spec.Slots = min(h.spec.Slots+min(max(w.Spec.GetProcsPerHost(), 1), maxSlots), maxSlots)
			if len(h.spec.Worlds) < maxReserved {
				h.spec.Worlds = append(h.spec.Worlds, &musterv1.ReservedWorld{World: w.World, Generation: w.Generation})
				w.reserved = true
			}
		}
	}
	s.report.Hosts = uint32(len(s.hosts))
}

// addHost moves a member to the pool. names counts how often each name was wanted.
func (s *state) addHost(member *musterv1.ProcRecord, names map[string]int) *host {
	// Agents could share the name of a machine, or have none.
	wanted := cmp.Or(member.Machine, "host")
	name := wanted
	for names[name] > 0 {
		names[wanted]++
		name = fmt.Sprintf("%.*s-%d", fsm.MaxName/8, wanted, names[wanted])
	}
	if names[name] = 1; name != member.Machine {
		s.noteChange("a host on the machine %q has the name %s, since each host needs its own", member.Machine, name)
	}
	member.Machine = name
	// Omits World: a host belongs to no world.
	member.Proc = &musterv1.ProcRef{Role: musterv1.Role_ROLE_HOST, Rank: uint32(len(s.hosts)), Incarnation: member.Proc.Incarnation}
	member.Mode = musterv1.Mode_MODE_MANAGED_BY_SYSTEM
	s.expire(member, hostCause)
	h := &host{member, &musterv1.HostSpec{}}
	s.hosts = append(s.hosts, h)
	return h
}

// addLabels adds the labels that an agent had in another world, as far as they fit.
func (h *host) addLabels(labels []*musterv1.Label) {
	for _, l := range labels {
		i, found := slices.BinarySearchFunc(h.member.Labels, l, func(a, b *musterv1.Label) int { return cmp.Compare(a.Key, b.Key) })
		if found {
			continue
		}
		if more := slices.Insert(slices.Clone(h.member.Labels), i, l); fsm.CanHaveLabels(more) {
			h.member.Labels = more
		}
	}
}

// expire ends the life of a member that is still alive.
func (s *state) expire(member *musterv1.ProcRecord, cause string) {
	if member.Health == musterv1.Health_HEALTH_ALIVE {
		member.Health, member.Cause, member.SinceUnixMs = musterv1.Health_HEALTH_EXPIRED, cause, s.core.WallMs
	}
}
