package serve

import (
	"io"
	"slices"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/node/diagnostics"
	"muster/cmd/internal/parse"
)

const logLevelUsage = "log level: trace, debug, info, warn or error"

// noise lists messages that Raft logs as errors or warnings although nothing is wrong, for example
// many times a second while a peer is down. The node itself logs the consequences.
var noise = []string{
	"failed to decode incoming command",
	"failed to flush response",
	"failed to get previous log",
	"failed to heartbeat to",
	"failed to appendEntries to",
	"failed to pipeline appendEntries",
	"failed to start pipeline replication to",
	"peer has newer term, stopping replication",
	"failed to make requestVote RPC",
	"failed to pre-vote request",
	"no known peers, aborting election",
	"appendEntries rejected, sending older logs",
	"pipelining replication",
	"aborting pipeline replication",
}

// newLogger returns a logger with a name and a level. It omits noise from level info upwards.
func newLogger(name, level string, out io.Writer) (hclog.InterceptLogger, error) {
	l := hclog.LevelFromString(level)
	if l == hclog.NoLevel {
		return nil, parse.Usagef("--log-level %q: give trace, debug, info, warn or error", level)
	}
	options := &hclog.LoggerOptions{Name: name, Level: l, Output: out}
	if l >= hclog.Info {
		options.Exclude = isNoise
	}
	return hclog.NewInterceptLogger(options), nil
}

// newServerLogger is newLogger for a process with a server, which also keeps its recent entries in
// memory for `muster debug`.
func newServerLogger(name, level string, out io.Writer) (hclog.Logger, error) {
	logger, err := newLogger(name, level, out)
	if err != nil {
		return nil, err
	}
	logger.RegisterSink(diagnostics.LogSink(isNoise))
	return logger, nil
}

func isNoise(_ hclog.Level, message string, _ ...any) bool { return slices.Contains(noise, message) }

func readLogLevel(text string) (clean, warning string, err error) {
	if parse.Word(text) == "warning" {
		text = "warn"
	}
	return parse.ReadWord(text)
}
