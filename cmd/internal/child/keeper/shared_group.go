package keeper

import "muster/cmd/internal/sys/cgroupfs"

// Group is the control group of a run.
type Group = cgroupfs.Group

// ownGroup returns nil if the program has no group, or is a guest in it.
func (s Spec) ownGroup() *Group {
	if s.Guest {
		return nil
	}
	return s.Group
}

// reusableGroup returns nil unless a later run may get the group of the program. A limit on memory
// must not count the remains of another run.
func (s Spec) reusableGroup() *Group {
	g := s.ownGroup()
	if g == nil || g.Unified || g.MemoryBytes > 0 || !s.Reuse || s.Standby != nil {
		return nil
	}
	return g
}
