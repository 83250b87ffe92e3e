package keeper

import (
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A slot of a host runs one program after the other. It keeps what would be the same each time:
//
//	the keeper         Starter takes it back, and gives it a run in the group that it has left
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
	keepDir(ownProcDir)
	return &slot{}
}

// prepare keeps the files of a run's group from now on, if a later run may get that group. It
// closes those of another group.
func (s *slot) prepare(spec Spec) {
	last, next := s.group, spec.reusableGroup()
	s.group = next
	if last != nil && next != nil && last.Serial == next.Serial {
		names := next.Dirs()
		for i, dir := range last.Dirs() {
			renameKeptDir(dir, names[i])
		}
		return
	}
	if last != nil {
		for _, dir := range last.Dirs() {
			releaseDir(dir)
		}
	}
	if next != nil {
		for _, dir := range next.Dirs() {
			keepDir(dir)
			keepDir(homeOf(dir))
		}
	}
}

// homeOf returns the group of the keeper, given a directory of a run in cgroup 1.
func homeOf(dir string) string { return filepath.Dir(filepath.Dir(dir)) }

// keepDir keeps the control files of a directory open from now on.
func keepDir(dir string) {
	keptDirs.Lock()
	defer keptDirs.Unlock()
	if keptDirs.files[dir] == nil {
		keptDirs.files[dir] = map[controlFileKey]openedFile{}
	}
}

// renameKeptDir notes that the agent has renamed a kept directory.
func renameKeptDir(from, to string) {
	keptDirs.Lock()
	defer keptDirs.Unlock()
	files := keptDirs.files[from]
	delete(keptDirs.files, from)
	keptDirs.files[to] = files
}

// releaseDir closes the files of a kept directory.
func releaseDir(dir string) {
	keptDirs.Lock()
	defer keptDirs.Unlock()
	for _, file := range keptDirs.files[dir] {
		if file.err == nil {
			_ = unix.Close(file.fd)
		}
	}
	delete(keptDirs.files, dir)
}
