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

// LastJoin is what a state directory has of the last agent that the cluster accepted. It is empty
// in a new directory, and in one of the release 72d4c91.
type LastJoin struct {
	Name    string
	Servers []string
	// Stamp is that of the directory at the time.
	Stamp string
}

// MayBeOf reports whether some servers may be those of the join.
func (j LastJoin) MayBeOf(servers []string) bool {
	return len(j.Servers) == 0 || slices.ContainsFunc(servers, func(s string) bool { return slices.Contains(j.Servers, s) })
}

// ReadLastJoin reads the state directory of any agent.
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

// NoteJoin stores a join. It ignores errors: a full disk must not keep an agent from its programs.
func (d *Dir) NoteJoin(name string, servers []string) {
	if d.path == "" {
		return
	}
	text, _ := json.Marshal(LastJoin{name, servers, d.stamp()}) // cannot fail
	path := filepath.Join(d.path, joinedFile)
	if stored, _ := d.machine.ReadFile(path); !bytes.Equal(stored, text) {
		_ = d.machine.WriteFile(path, text, machine.Durable)
	}
}

// IsOriginal reports whether a join was made with this very directory, and not with one of which
// this is a copy. After a reboot it returns false, but no programs are left then.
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
