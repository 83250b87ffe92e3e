package serve

import (
	"io"

	"github.com/hashicorp/go-hclog"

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
func newLogger(name, level string, out io.Writer) (hclog.Logger, error) {
	l := hclog.LevelFromString(level)
	if l == hclog.NoLevel {
		return nil, parse.Usagef("--log-level %q: give trace, debug, info, warn or error", level)
	}
	options := &hclog.LoggerOptions{Name: name, Level: l, Output: out}
	if l >= hclog.Info {
		quiet := &hclog.ExcludeByMessage{}
		for _, message := range noise {
			quiet.Add(message)
		}
		options.Exclude = quiet.Exclude
	}
	return hclog.New(options), nil
}

func readLogLevel(text string) (clean, warning string, err error) {
	if parse.Word(text) == "warning" {
		text = "warn"
	}
	return parse.ReadWord(text)
}
