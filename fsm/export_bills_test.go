package fsm

import (
	"cmp"

	musterv1 "muster/proto/muster/v1"
)

const MaxPastBillBytes = maxPastBillBytes

// HostedPlace is a place as its host has it.
type HostedPlace struct {
	Job   uint64 // the generation of what was submitted
	Host  *musterv1.HostSpec
	World *musterv1.WorldRecord
	Place *musterv1.PlaceRecord
}

// HostedPlaces returns the places on all hosts.
func (s *State) HostedPlaces() (all []HostedPlace) {
	for _, h := range sorted(s.pool.hosts) {
		for _, p := range h.places {
			rec := s.worlds[p.World].rec
			all = append(all, HostedPlace{cmp.Or(rec.Replica.GetGeneration(), rec.Generation), h.rec.Spec, rec, p})
		}
	}
	return all
}
