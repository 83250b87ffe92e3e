package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// This file has the three settings by which a world chooses hosts other than by their labels.
//
// With whole_hosts, each place takes a host of its own. The host must be idle, and must have at
// least the room that the ranks ask for. The place then leaves it no unused room, whatever the host
// offers later. So all rules that compare room keep other worlds away. The place gets the GPUs that
// are in service at that time. Its team is charged for those and for the rest of the host.
//
// The list hosts has one of two meanings:
//
//	the world has                              it runs
//	more places than names, and no two of      on all named hosts and on any others
//	its places may share a host                (RequiredHosts)
//	any other layout, or one that may change   only on named hosts
//
// A world never gets a host in avoid_hosts. Neither list needs to name hosts that exist.
//
// These scripts in testdata show the rules: hosts_whole.txt and hosts_named.txt.

// maxNamedHosts bounds WorldSpec.hosts and WorldSpec.avoid_hosts.
const maxNamedHosts = 1024

// checkHostChoice refuses a choice of hosts that is malformed, or that no pool could satisfy.
func checkHostChoice(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const contradicts = musterv1.Reason_REASON_CONTRADICTS
	named, avoided := spec.GetHosts(), spec.GetAvoidHosts()
	if out := cmp.Or(checkHostNames("spec.hosts", named), checkHostNames("spec.avoid_hosts", avoided)); out != nil {
		return out
	}
	for _, name := range named {
		if hasName(avoided, name) {
			return refuseField(contradicts, "spec.avoid_hosts",
				"host %.80q is both named and avoided: remove it from one of the lists", name)
		}
	}
	if spec.GetWholeHosts() && spec.Exec == nil {
		return refuseField(contradicts, "spec.whole_hosts", "only a job with a program can take whole hosts: give a program")
	}
	if len(named) == 0 || spec.Elastic == nil || !needsHostPerPlace(spec) {
		return nil
	}
	if least := spec.Elastic.MinProcs / max(spec.ProcsPerHost, 1); len(named) < int(least) {
		return refuseField(contradicts, "spec.hosts",
			"an elastic job runs only on the hosts that it names, and needs at least %d: name more, or lower its minimum", least)
	}
	return nil
}

// checkHostNames refuses a list that is too long, is not sorted, or has an impossible name.
func checkHostNames(field string, names []string) *musterv1.Outcome {
	const invalid = musterv1.Reason_REASON_INVALID
	if len(names) > maxNamedHosts {
		return refuseField(invalid, field, "%d hosts: at most %d; choose more by a label, with --on", len(names), maxNamedHosts)
	}
	for i, name := range names {
		if name == "" || len(name) > MaxName {
			return refuseField(invalid, field, "the name of a host has %d bytes: must be 1 to %d", len(name), MaxName)
		}
		if i > 0 && names[i-1] >= name {
			return refuseField(invalid, field, "host %.80q follows %.80q: sort them, and give each once", name, names[i-1])
		}
	}
	return nil
}

// needsHostPerPlace reports whether a spec forbids two of its places on one host.
func needsHostPerPlace(spec *musterv1.WorldSpec) bool {
	return spec.GetDistinctHosts() || spec.GetWholeHosts()
}

// Whole hosts.

// allocationOf returns the room for which a place on h counts, on h and in its team.
func (h *host) allocationOf(w *musterv1.WorldRecord, p *musterv1.PlaceRecord) Room {
	room := roomOfPlace(w, p)
	if w.Spec.GetWholeHosts() {
		return h.wholeAllocation(room.Slots, room.GPUs)
	}
	return room
}

// wholeAllocation returns the allocation of a place that takes all of h. The allowance only counts
// as far as ranks use it, since limits on slots are made for the slots that hosts display.
func (h *host) wholeAllocation(ranks, gpus int64) Room {
	room := RoomOf(h.rec.Spec)
	room.Slots = max(room.Slots, ranks)
	room.GPUs = gpus
	return room
}

// roomWithoutPlaces returns the unused room that h would have if all its places ended.
func (h *host) roomWithoutPlaces() Room {
	return h.offered().Minus(h.survivorRoom()).Minus(h.withheld(h.rec.Spec.GetDevices()))
}

// reviewWholeHost updates the allocation of a world that has all of h, after the offer of h has
// changed. The room of h must be withdrawn.
func (s *State) reviewWholeHost(h *host) {
	if !h.isWhole {
		return
	}
	p := h.places[0]
	w := s.worlds[p.World]
	if room := h.allocationOf(w.rec, p); room != h.used {
		s.beforePlacesChange(w)
		s.addTeamAllocation(w, room.Minus(h.used))
		h.used = room
	}
}

// stillFitsWhole reports whether h has the room that a place asks for, and no GPU in service that
// the place lacks. With such a GPU the place is given out again, so that it gets all.
func (h *host) stillFitsWhole(w *musterv1.WorldRecord, p *musterv1.PlaceRecord) bool {
	return h.roomWithoutPlaces().Covers(roomOfPlace(w, p)) && len(h.freeDevices()) == 0
}

// Named hosts.

// hasName reports whether a sorted list has a name.
func hasName(names []string, name string) bool {
	_, found := slices.BinarySearch(names, name)
	return found
}

// RequiredHosts returns the names of the hosts that a world must have beside others. It returns nil
// if the world names no hosts, or runs only on those that it names.
func RequiredHosts(w *musterv1.WorldRecord) []string {
	spec := w.Spec
	hasFixedHostCount := needsHostPerPlace(spec) && !w.ProcsPerHostChosen && spec.Elastic == nil
	if hasFixedHostCount && len(spec.Hosts) < int(equalPlaces(spec)) {
		return spec.Hosts
	}
	return nil
}

// onlyHostsOf returns the names of the only hosts that may run a world; nil if any host may.
func onlyHostsOf(w *musterv1.WorldRecord) []string {
	if len(w.Spec.GetHosts()) == 0 || len(RequiredHosts(w)) > 0 {
		return nil
	}
	return w.Spec.Hosts
}

// AllowsHost reports whether the lists of the world let the host with a name run it.
func (d *Demand) AllowsHost(name string) bool {
	isAmongOnly := len(d.only) == 0 || hasName(d.only, name)
	return isAmongOnly && !hasName(d.avoided, name)
}

// requires reports whether w cannot run without h.
func (w *world) requires(h *host) bool { return hasName(RequiredHosts(w.rec), h.name) }

// checkRequiredHosts returns an error if w would lack a required host. placesOn has the numbers of
// the hosts that it would have. A world is exempt if one of its places has completed and has no
// host, since that place may have had the required one.
func (s *State) checkRequiredHosts(w *world, placesOn map[uint32]int) error {
	if len(placesOn) < int(PlacesOf(w.rec)) {
		return nil
	}
	for _, name := range RequiredHosts(w.rec) {
		if h := s.pool.byName[name]; h == nil || placesOn[h.rec.Number] == 0 {
			return fmt.Errorf("world %s would lack host %s", w.rec.World, name)
		}
	}
	return nil
}

// hostsToCount yields the hosts that a count of the room for w must visit, each with the number of
// hosts for which it stands. Those are the only hosts of w, or else the samples of all classes.
// Samples have no names, so the caller must subtract hostsAvoidedByName.
func (s *State) hostsToCount(w *world) iter.Seq2[*host, int] {
	only := onlyHostsOf(w.rec)
	if only == nil {
		return s.pool.samples
	}
	return func(yield func(*host, int) bool) {
		for _, name := range only {
			if h := s.pool.byName[name]; h != nil && !yield(h, 1) {
				return
			}
		}
	}
}

// hostsAvoidedByName returns the hosts that hostsToCount includes, but that w avoids by name.
func (s *State) hostsAvoidedByName(w *world) (hosts []*host) {
	if onlyHostsOf(w.rec) != nil {
		return nil
	}
	for _, name := range w.rec.Spec.GetAvoidHosts() {
		if h := s.pool.byName[name]; h != nil && h.serves(w.rec.Team) && h.admits(w.rec) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// describeNamedHosts lists the hosts that w names and lacks, such as "a (lost), b". Those that
// cannot take a place now come first, with the reason. anyHasObstacle is true if there are some.
func (s *State) describeNamedHosts(w *world, asks *demand) (text string, anyHasObstacle bool) {
	var unable, others []string
	for _, name := range w.rec.Spec.GetHosts() {
		h := s.pool.byName[name]
		if h == nil || !h.serves(w.rec.Team) { // the reader must not learn of another team's host
			unable = append(unable, name+" (not in the pool)")
			continue
		}
		_, suits := asks.suits(h)
		switch o := asks.obstacleOf(h, suits, h.isReservedFor(w.rec)); {
		case s.hasPlaceOf(h, w) && !MayShareHosts(w.rec):
			if !w.requires(h) {
				others = append(others, name+" (it has that)")
			}
		case o != noObstacle:
			unable = append(unable, name+" ("+s.printObstacle(asks, o)+")")
		default:
			others = append(others, name)
		}
	}
	return clipTo(printNames(append(unable, others...)), maxText/2), len(unable) > 0
}
