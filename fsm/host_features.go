package fsm

import (
	"cmp"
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

const (
	featureSignalGroup = "signal-group" // it knows Exec.SignalTo
	featureNotices     = "notices"      // it knows Notices
	featureUpload      = "upload"       // it knows SpawnOrder.Upload
	// Earlier agents take ranks with the same devices for rivals, and end one for the other.
	featureGPUs = "gpus"
)

// needsOf returns the features that the hosts of a world must have.
func needsOf(spec *musterv1.WorldSpec) []string {
	needs := spec.GetNeeds()
	add := func(isImplied bool, feature string) {
		if isImplied && !slices.Contains(needs, feature) {
			needs = append(slices.Clip(needs), feature)
		}
	}
	add(spec.GetExec().GetSignalTo() == musterv1.Exec_SIGNAL_TO_GROUP, featureSignalGroup)
	add(spec.GetExec().GetMpirun(), featureMpirun)
	add(spec.GetExec().GetJax(), featureJAX)
	add(spec.GetExec().GetMpi(), featurePMI)
	add(spec.GetWarn() != nil, featureNotices)
	add(spec.GetUpload() != nil, featureUpload)
	add(spec.GetLogFile() != "", featureLogFile)
	add(spec.GetPrivate(), featurePrivate)
	add(spec.GetEnvironment() != nil, featureEnvironment)
	add(spec.GetResources() != nil && spec.Resources.Gpus != nil, featureGPUs)
	return needs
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

// declareFeatures stores the features, processors and memory in the hello of a host. Version 2
// begins with a new leader, which every host greets. So an agent that was upgraded before the
// servers need not join again.
func (s *State) declareFeatures(hm *musterv1.HelloMember) {
	h := s.hostAt(hm.Proc.GetRank())
	if !s.follows(HostsDeclareFeatures) || h == nil {
		return
	}
	spec := h.rec.Spec
	cpus, memory := cmp.Or(hm.MilliCpus, spec.MilliCpus), cmp.Or(hm.MemoryBytes, spec.MemoryBytes)
	if slices.Equal(spec.Features, hm.Features) && cpus == spec.MilliCpus && memory == spec.MemoryBytes {
		return
	}
	rec := proto.CloneOf(h.rec)
	rec.Spec.Features, rec.Spec.MilliCpus, rec.Spec.MemoryBytes = hm.Features, cpus, memory
	if s.checkHostRecord(rec) != nil {
		return
	}
	s.withdraw(h)
	s.putHost(h, rec)
	s.offer(h)
	s.leaveUnfit(h.places)
}
