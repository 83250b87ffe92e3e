package serve

import (
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/node/saves"
	"muster/cmd/internal/parse"
)

// saveFlags configure the scheduled saves of a server.
type saveFlags struct{ saves.Schedule }

func (f *saveFlags) register(cmd *cobra.Command) {
	flagdef.DurationOrNever(cmd, &f.Every, "save-every", 0, "interval at which the leader writes a backup to --save-dir (default: never)")
	flagdef.Int(cmd, &f.Keep, "save-keep", 48, "number of scheduled backups to keep")
	flagdef.Directory(cmd, &f.Dir, "save-dir", "", "directory for scheduled backups, preferably on another machine's disk")
}

func (f *saveFlags) check() error {
	switch {
	case f.Every != 0 && f.Every < time.Second:
		return parse.Usagef("--save-every %v: give at least 1s", f.Every)
	case (f.Every == 0) != (f.Dir == ""):
		return parse.Usagef("give --save-every and --save-dir together")
	case f.Keep < 1:
		return parse.Usagef("--save-keep %d: give at least 1", f.Keep)
	}
	return nil
}
