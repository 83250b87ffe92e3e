package serve

import (
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/parse"
)

// logBoundFlag is --log-dir-bytes of the commands that keep logs: host and dev.
type logBoundFlag struct{ bytes int64 }

func (f *logBoundFlag) register(cmd *cobra.Command) {
	flagdef.Size(cmd, &f.bytes, "log-dir-bytes", 0,
		"maximum total size of the logs in --log-dir; above it, the oldest logs of finished runs are deleted "+
			"(default: a quarter of the file system, but no more than the remaining free space)")
}

// logs returns a log store in dir whose size is limited by the flag.
func (f *logBoundFlag) logs(dir string) (logs.Store, error) {
	if f.bytes < 0 {
		return logs.Store{}, parse.Usagef("--log-dir-bytes %d: give a size above 0, or 0 for the default", f.bytes)
	}
	return logs.Store{Dir: dir, MaxBytes: f.bytes}, nil
}
