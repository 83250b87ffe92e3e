package serve

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"muster/transport/input"
)

// DefaultStateDir returns the state directory for the agent of a user.
func DefaultStateDir(uid int) string {
	if uid == 0 {
		return "/var/lib/muster/host"
	}
	// A relative XDG_STATE_HOME counts only if the requested path exists. Ask for the agent's files
	// and not for their directory, which `muster dev` also creates for its logs.
	if file := cmp.Or(input.StateHome.Path("host/key"), input.StateHome.Path("host/token")); file != "" {
		return filepath.Dir(file)
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return filepath.Join(os.TempDir(), fmt.Sprintf("muster-host-%d", uid))
	}
	return filepath.Join(home, ".local", "state", "muster", "host")
}
