package scheduler

import (
	"fmt"
	"slices"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A hindrance is why one host could not take a place of a world, even if the host were idle. All
// answers about single hosts come from hindranceOn, which counts ranks as a search does (ranksIn).
//
// Lasting hindrances come first: a cordoned host that is also too small is called too small, since
// an uncordon would not help. For example, a host with 4 GPUs, of which one has failed, has GPUs
// out for a rank with 4 GPUs, and is too small for a rank with 5.
//
// Script in fsm/testdata: hosts_hindrances.txt.
type hindrance uint8

const (
	noHindrance hindrance = iota

	// The host is out of service, so a wait may help.
	hasGPUsOut
	hasSurvivor
	isLate
	isLost
	isDown // its agent was stopped
	isSetAside
	isCordoned
	isDrainedTooSoon // it has backfill, and the world would not end in time
	isDraining

	// A wait does not help.
	isTooSmall
	lacksPath
	lacksUser
	isUnsuited
	isReservedForOthers
	isNotInPool
)

func (h hindrance) isLasting() bool   { return h >= isTooSmall }
func (h hindrance) isTemporary() bool { return h != noHindrance && !h.isLasting() }

// offeredView is the room of an idle host with all its GPUs, including those that are out or
// missing.
func offeredView(n *node) fsm.Room {
	expected := int64(n.Record.ExpectedGpus)
	return fsm.RoomOf(n.Record.Spec).Max(fsm.Room{Slots: expected, GPUs: expected}).Plus(fsm.Room{Slots: n.Allowance})
}

// hindranceOn returns the hindrance of w on a host, which may be nil. w must not stand for a gang.
func (p *pass) hindranceOn(w *world, n *node) hindrance {
	if n == nil || (n.hasTeam && n.Record.Team != w.team) { // the reader must not learn of such a host
		return isNotInPool
	}
	_, suits := w.suits(n)
	switch state := n.Record.Scheduling.GetState(); {
	case n.reserved && !slices.Contains(w.Reserved, n.Record.Number):
		return isReservedForOthers
	case !suits || (w.onlyReserved && !n.reserved):
		return isUnsuited
	case fsm.LacksUser(w.Record, n.Record.Number):
		return lacksUser
	case slices.Contains(w.lacking, n.Name):
		return lacksPath
	case w.fleesSurvivorOn(n):
		return hasSurvivor
	case fsm.IsLateFor(w.Record, n.Record.Number):
		return isLate
	case w.placesIn(n, offeredView) == 0:
		return isTooSmall
	case state == musterv1.Scheduling_STATE_DRAINING:
		return isDraining
	case state != musterv1.Scheduling_STATE_UNSPECIFIED && !n.Record.Scheduling.Backfill:
		return isCordoned
	case n.HasLeft:
		return isDown
	case n.Record.Unwell != "":
		return isSetAside
	case !n.Open && n.BackfillEndNs == 0:
		return isLost
	case !p.isOpenTo(w, n):
		return isDrainedTooSoon
	case w.placesIn(n, idleView) == 0:
		return hasGPUsOut
	}
	return noHindrance
}

// placesIn returns how many places of w fit in some room of a host.
func (w *world) placesIn(n *node, room view) int {
	return unrestrained.ranksIn(w, n, room(n)) / w.placeSize()
}

var hindranceWords = [...]string{
	hasGPUsOut:          "has GPUs out of service",
	hasSurvivor:         "still has a process of its last attempt",
	isLate:              "has just started, and is not ready for it",
	isLost:              "is lost",
	isDown:              "is down",
	isSetAside:          "is set aside",
	isCordoned:          "is cordoned",
	isDrainedTooSoon:    "is drained before the job would end",
	isDraining:          "is draining",
	lacksPath:           "lacks its program or directory",
	lacksUser:           "lacks its Unix user",
	isUnsuited:          "lacks a label or a feature that it needs",
	isReservedForOthers: "is reserved for other jobs",
	isNotInPool:         "is not in the pool",
}

// describe returns a clause such as "host a is lost".
func (h hindrance) describe(w *world, host string) string {
	if h == isTooSmall {
		return "host " + host + " is too small for " + printPlace(w)
	}
	return "host " + host + " " + hindranceWords[h]
}

// joinHindrances lists the first results of describe.
func joinHindrances(clauses []string) string {
	const maxListed = 3
	if more := len(clauses) - maxListed; more > 0 {
		clauses = append(clauses[:maxListed], fmt.Sprintf("and %d more cannot run it", more))
	}
	return strings.Join(clauses, ", ")
}

// outOfService describes the hosts that would take more places of w if they were in service with
// all their GPUs. It returns "" if there are none.
func (p *pass) outOfService(w *world) string {
	var clauses []string
	for _, n := range p.labelled(w) {
		h := p.hindranceOn(w, n)
		if h == noHindrance && w.placesIn(n, idleView) < w.placesIn(n, offeredView) {
			h = hasGPUsOut
		}
		if h.isTemporary() {
			clauses = append(clauses, h.describe(w, n.Name))
		}
	}
	return joinHindrances(clauses)
}
