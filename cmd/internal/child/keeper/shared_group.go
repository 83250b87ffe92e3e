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

// reusableGroup returns the program's own group if a later run may reuse it, and otherwise nil.
// That needs cgroup 1, a keeper that is reused, and no standby. The group must have no limit on
// memory, which would count the remains of the earlier run.
func (s Spec) reusableGroup() *Group {
	g := s.ownGroup()
	if g == nil || g.Unified || g.MemoryBytes > 0 || !s.Reuse || s.Standby != nil {
		return nil
	}
	return g
}
