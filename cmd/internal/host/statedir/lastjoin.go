package statedir

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"

	"muster/cmd/internal/host/machine"
)

const joinedFile = "joined"

// LastJoin records the last join that the cluster accepted. It is empty in a new state directory,
// and in a directory that release 72d4c91 has written.
type LastJoin struct {
	Name    string
	Servers []string
	// Stamp identifies the state directory and the boot at the time of the join: see Dir.stamp.
	Stamp string
	// GPUs is the number of devices that the host offered, and AskedDevices is what --devices
	// selected. Releases before v1.6.0 store neither.
	GPUs         int      `json:",omitempty"`
	AskedDevices []string `json:",omitempty"`
}

// MayBeOf reports whether the join used any of these servers, or its servers are unknown.
func (j LastJoin) MayBeOf(servers []string) bool {
	return len(j.Servers) == 0 || slices.ContainsFunc(servers, func(s string) bool { return slices.Contains(j.Servers, s) })
}

// ReadLastJoin returns the last join in the state directory of any agent; empty after an error.
func ReadLastJoin(m machine.Machine, stateDir string) (j LastJoin) {
	text, _ := m.ReadFile(filepath.Join(stateDir, joinedFile))
	if json.Unmarshal(text, &j) != nil {
		return LastJoin{}
	}
	return j
}

// LastJoin returns the join that NoteJoin has stored.
func (d *Dir) LastJoin() LastJoin {
	if d.path == "" {
		return LastJoin{}
	}
	return ReadLastJoin(d.machine, d.path)
}

// NoteJoin stores a join, with the present stamp. It ignores errors: a full disk must not keep an
// agent from its programs.
func (d *Dir) NoteJoin(j LastJoin) {
	if d.path == "" {
		return
	}
	j.Stamp = d.stamp()
	text, _ := json.Marshal(j) // cannot fail
	path := filepath.Join(d.path, joinedFile)
	if stored, _ := d.machine.ReadFile(path); !bytes.Equal(stored, text) {
		_ = d.machine.WriteFile(path, text, machine.Durable)
	}
}

// IsOriginal reports whether a join was made with this very directory. It returns false for a copy
// of the directory. It also does after a reboot, but no programs are left then.
func (d *Dir) IsOriginal(j LastJoin) bool { return j.Stamp != "" && j.Stamp == d.stamp() }

// stamp identifies the lock file and the boot of the machine; empty if they are unknown.
func (d *Dir) stamp() string {
	if d.lock == nil {
		return ""
	}
	boot := d.machine.Boot()
	info, err := d.lock.Stat()
	if err != nil || boot == "" {
		return ""
	}
	file := info.Sys().(*syscall.Stat_t)
	return fmt.Sprintf("%s/%d/%d", boot, file.Dev, file.Ino)
}
