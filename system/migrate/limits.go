package migrate

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// fitLimits gives new settings their defaults. The earlier release accepted wider ranges, so other
// values may have to move.
func (s *state) fitLimits() {
	settings, defaults := s.core.Settings, fsm.DefaultSettings()
	settings.ReserveAfterNs, settings.SharedMembers = defaults.ReserveAfterNs, defaults.SharedMembers
	before := fsm.ListSettings(settings)
	fsm.FitSettings(settings)
	for i, after := range fsm.ListSettings(settings) {
		if after != before[i] {
			s.noteChange("the setting %s is %s instead of %s, which is out of range now", after.Name, after, before[i])
		}
	}
	s.core.GraceUntilNs = min(s.core.GraceUntilNs, s.core.ClockNs+settings.GraceNs)
	for _, w := range s.worlds {
		s.fitWorld(w.WorldRecord)
		for _, member := range slices.Concat(w.procs, w.hosts) {
			fsm.FitTimeouts(member.Timeouts)
		}
	}
	for _, w := range s.ended {
		s.fitWorld(w)
	}
	for _, member := range s.detached {
		fsm.FitTimeouts(member.Timeouts)
	}
	for _, op := range s.stops {
		fsm.FitStop(op, s.core.ClockNs)
	}
}

func (s *state) fitWorld(w *musterv1.WorldRecord) {
	before := proto.CloneOf(w.Timeouts)
	if fsm.FitTimeouts(w.Timeouts); proto.Equal(w.Timeouts, before) {
		return
	}
	s.noteChange("world %s has timeouts that are out of range now; it gets the nearest valid ones", w.World)
	// The spec has the timeouts that were asked for, with which the world would run again.
	asked := w.Spec.GetTimeouts().ProtoReflect()
	asked.Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
		asked.Set(field, w.Timeouts.ProtoReflect().Get(field))
		return true
	})
}
