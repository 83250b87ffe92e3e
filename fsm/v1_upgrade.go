package fsm

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// version1Settings returns the settings that a cluster of version 1 has without flags.
func version1Settings() *musterv1.Settings {
	s := DefaultSettings()
	s.UnrequestedDevices, s.MinRunNs, s.PreemptWaitNs = "", 0, 0
	return s
}

// leaveVersion1 hands a state that followed version 1 to the scheduler. Worlds keep their hosts and
// their turn, and their time and usage count from now. unrequested-devices stays as it was.
func (s *State) leaveVersion1() {
	settings, defaults := proto.CloneOf(s.core.Settings), DefaultSettings()
	settings.MinRunNs, settings.PreemptWaitNs = defaults.MinRunNs, defaults.PreemptWaitNs
	s.core.Settings = settings
	s.core.PlaceFrom, s.core.PlaceAgain, s.pool.demands = 0, false, nil
	for _, w := range s.worldsFrom("") {
		w.demand, w.queued = nil, nil
		if w.places.Len() > 0 {
			s.charge(w)
			s.keepTime(w)
		}
	}
}

// seedNewSettings takes the settings that version 1 lacked from the flags of the leader, as a new
// cluster does. unrequested-devices stays, since its default would take GPUs away from programs.
func (s *State) seedNewSettings(flags *musterv1.Settings) {
	if !s.follows(upgradeSeedsSettings) || ValidateSettings(flags) != nil {
		return
	}
	settings := proto.CloneOf(s.core.Settings)
	settings.MinRunNs, settings.PreemptWaitNs, settings.Topology = flags.MinRunNs, flags.PreemptWaitNs, flags.Topology
	settings.UploadLimitBytes, settings.UploadSpaceBytes = flags.UploadLimitBytes, flags.UploadSpaceBytes
	settings.NotifyAllow = flags.NotifyAllow
	s.core.Settings = settings
}

func refuseVersion1() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_UNSUPPORTED, "this requires rules of version 2; see 'muster cluster upgrade-check'")
}
