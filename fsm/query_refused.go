package fsm

import (
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// describeLoss returns why a host is not alive. If the cluster refuses its credential, the text
// also has the remedy. That part is not stored, since a credential can end after the loss.
func (s *State) describeLoss(h *host) (text string, refused bool) {
	rec := s.hostRecord(h)
	if text = rec.cause(); !isLost(rec) {
		return text, false
	}
	why := s.whyRefused(h)
	if why == "" {
		return text, false
	}
	if !strings.Contains(text, why) {
		text += "; it cannot return, since " + why
	}
	return fmt.Sprintf("%s; start its agent with a new invitation or token for %s, from `muster access add`", text, groupOf(h.rec.Owner)), true
}

// explainRefused notes one lost host that needs a new credential: that of the first cause, one with
// a place of the world, or one for which the world waits.
func (s *State) explainRefused(r *musterv1.ExplainResponse, rights Rights, rec *musterv1.WorldRecord) {
	noted := func(h *host) bool {
		text, refused := s.describeLoss(h)
		if !refused || !rights.seesHost(h) {
			return false
		}
		note(r, "host %s is lost: %s", h.name, text)
		return true
	}
	w, first := s.byGeneration[rec.Generation], s.pool.byName[rec.FirstCause.GetMachine()]
	if first != nil && noted(first) || w == nil || !s.pool.hasClosed(isLostHost) {
		return
	}
	asks, visited := demandOf(w), 0
	isOwn := func(p *musterv1.PlaceRecord) bool { return p.World == rec.World }
	isReserved := func(r *musterv1.ReservedWorld) bool { return r.World == rec.World }
	awaits := func(h *host) bool {
		_, suits := asks.suits(h)
		return suits && len(w.vacant) > 0 && h.serves(rec.Team) &&
			(!h.isReserved() && !OnlyReserved(rec.Spec) || slices.ContainsFunc(h.rec.Spec.GetWorlds(), isReserved))
	}
	for number := range s.pool.members.members.from(0) {
		h := s.hostAt(number)
		if visited++; visited > explainStep || h.closed == isLostHost && (slices.ContainsFunc(h.places, isOwn) || awaits(h)) && noted(h) {
			return
		}
	}
}
