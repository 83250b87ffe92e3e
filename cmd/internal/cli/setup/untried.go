package setup

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
)

// A start that fails can leave state behind, such as a host's token. The service then seems to have
// run, and the corrected command would need --force. So after a failed start, a file lists the
// settings with which the service has never run. The next start that succeeds deletes that file.

func (r *run) untriedPath() string { return r.path("/run/muster-setup/" + r.unit + ".json") }

// findUntried sets r.untried, given the settings before this command.
func (r *run) findUntried(current map[string]string, hasState bool) {
	r.untried = map[string]string{}
	if !hasState {
		maps.Copy(r.untried, current)
		return
	}
	text, err := os.ReadFile(r.untriedPath())
	if err == nil && !r.isRunning() { // systemd may have started the service since.
		_ = json.Unmarshal(text, &r.untried) // Without the list, a change only needs --force.
	}
}

func (r *run) storeUntried(changes []change) error {
	for _, c := range changes {
		r.untried[c.key] = c.value
	}
	text, _ := json.Marshal(r.untried) // strings always marshal
	if err := os.MkdirAll(filepath.Dir(r.untriedPath()), 0o700); err != nil {
		return err
	}
	return os.WriteFile(r.untriedPath(), text, 0o600)
}

func (r *run) hasFailedBefore() bool {
	_, err := os.Stat(r.untriedPath())
	return err == nil
}

func (r *run) forgetUntried() error {
	err := os.Remove(r.untriedPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
