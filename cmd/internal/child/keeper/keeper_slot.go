package keeper

import (
	"path/filepath"

	"muster/cmd/internal/sys/cgroupfs"
)

// A slot of a host runs one program after the other, and reuses four things:
//
//	PART               HOW IT IS REUSED
//	the keeper         Starter takes it back, and prefers it for the next run in the same group
//	the control group  renamed for the next run, see caller_group_reuse.go
//	its control files  open in the keeper, as this file arranges
//	the directory      renamed for the next run, see caller_reset.go
//
// A process may have escaped an earlier run, as through cron. It only knows the old names, so it
// cannot write to the files of the next run. No program inherits a kept descriptor.

// ownProcDir has the control files of the keeper itself.
const ownProcDir = "/proc/self"

// slot knows the group whose control files are open.
type slot struct {
	group *Group // under the name of the last run; nil if there is none
}

func newSlot() *slot {
	cgroupfs.KeepDir(ownProcDir)
	return &slot{}
}

// prepare keeps the control files of a run's group open, if a later run may reuse the group. If the
// last run had the same group under another name, its files stay open. Otherwise they are closed.
func (s *slot) prepare(spec Spec) {
	last, next := s.group, spec.reusableGroup()
	s.group = next
	if last != nil && next != nil && last.Serial == next.Serial {
		names := next.Dirs()
		for i, dir := range last.Dirs() {
			cgroupfs.RenameKeptDir(dir, names[i])
		}
		return
	}
	if last != nil {
		for _, dir := range last.Dirs() {
			cgroupfs.ReleaseDir(dir)
		}
	}
	if next != nil {
		for _, dir := range next.Dirs() {
			cgroupfs.KeepDir(dir)
			cgroupfs.KeepDir(homeOf(dir))
		}
	}
}

// homeOf returns the group of the keeper, given a directory of a run in cgroup 1.
func homeOf(dir string) string { return filepath.Dir(filepath.Dir(dir)) }
