package serve

import (
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/node/saves"
	"muster/cmd/internal/parse"
)

// saveFlags configure the scheduled saves of a server.
type saveFlags struct{ saves.Schedule }

func (f *saveFlags) register(cmd *cobra.Command) {
	flagdef.DurationOrNever(cmd, &f.Every, "save-every", time.Hour,
		"interval at which the leader writes a backup to --save-dir, or never; it also writes one after each revocation")
	flagdef.Int(cmd, &f.Keep, "save-keep", 48, "number of scheduled backups to keep")
	flagdef.Directory(cmd, &f.Dir, "save-dir", "", "directory for scheduled backups, preferably on another machine's disk (default: DATA-DIR/saves)")
}

func (f *saveFlags) check() error {
	switch {
	case f.Every != 0 && f.Every < time.Second:
		return parse.Usagef("--save-every %v: give at least 1s", f.Every)
	case f.Keep < 1:
		return parse.Usagef("--save-keep %d: give at least 1", f.Keep)
	}
	return nil
}

// maxBytesInDataDir bounds the backups in the default directory, which share the disk of the log.
const maxBytesInDataDir = 1 << 30

// schedule returns the schedule of a server with a data directory.
func (f *saveFlags) schedule(dataDir string) saves.Schedule {
	s := f.Schedule
	if s.Dir == "" {
		s.Dir, s.MaxBytes = filepath.Join(dataDir, "saves"), maxBytesInDataDir
	}
	return s
}
