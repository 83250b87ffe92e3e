package fsm

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// An agent drops the parts of an order that it does not know. So it declares its features, and a
// world only gets hosts that have all those that it needs: those that it names, and those that its
// settings imply.

const (
	maxFeatures    = 32
	maxFeatureName = 32
)

// ValidateFeatures checks the features of a host, or those that a world needs.
func ValidateFeatures(features []string) error {
	if len(features) > maxFeatures {
		return fmt.Errorf("%d features: at most %d", len(features), maxFeatures)
	}
	other := func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '-' }
	for i, name := range features {
		if name == "" || len(name) > maxFeatureName || strings.ContainsFunc(name, other) {
			return fmt.Errorf("feature %+.80q: use 1 to %d lower case letters, digits or '-'", name, maxFeatureName)
		}
		if i > 0 && features[i-1] >= name {
			return fmt.Errorf("feature %s follows %s: sort them, and give each once", name, features[i-1])
		}
	}
	return nil
}

// featureSignalGroup is that of agents that know Exec.SignalTo.
const featureSignalGroup = "signal-group"

// needsOf returns the features that the hosts of a world must have.
func needsOf(spec *musterv1.WorldSpec) []string {
	needs := spec.GetNeeds()
	if spec.GetExec().GetSignalTo() != musterv1.Exec_SIGNAL_TO_GROUP || slices.Contains(needs, featureSignalGroup) {
		return needs
	}
	return append(slices.Clip(needs), featureSignalGroup)
}

// checkSignalTo refuses to change the receiver of signals to one that a host of w does not know. An
// update keeps the hosts, and the ranks would end to wait for others.
func (s *State) checkSignalTo(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	if exec.GetSignalTo() != musterv1.Exec_SIGNAL_TO_GROUP {
		return nil
	}
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); h.lacks(featureSignalGroup) {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec.signal_to",
				"world %s runs on host %s, whose agent lacks the feature %s: upgrade that agent first", w.rec.World, h.name, featureSignalGroup)
		}
	}
	return nil
}

func (h *host) lacks(feature string) bool { return !slices.Contains(h.rec.Spec.GetFeatures(), feature) }

// declareFeatures stores the features in the hello of a host. Version 2 begins with a new leader,
// which every host greets. So an agent that was upgraded before the servers need not join again.
func (s *State) declareFeatures(hm *musterv1.HelloMember) {
	h := s.hostAt(hm.Proc.GetRank())
	if !s.follows(version2) || h == nil || slices.Equal(h.rec.Spec.GetFeatures(), hm.Features) {
		return
	}
	rec := proto.CloneOf(h.rec)
	rec.Spec.Features = hm.Features
	if s.checkHostRecord(rec) != nil {
		return
	}
	s.withdraw(h)
	s.putHost(h, rec)
	s.offer(h)
	s.pool.grown = true // it has the same room, but for other worlds
	s.leaveUnfit(h.places)
}
