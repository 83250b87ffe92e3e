package simulation

import (
	"io"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
)

// bugs are parts of the messages with which Muster reports a bug of its own.
var bugs = []string{"please report", "the state machine panicked", "the states of nodes differ", "the node has parked"}

// logger returns that of a process. It passes each message to read, and prints nothing.
func (c *cluster) logger(machine string, p *process, read func(message string)) hclog.Logger {
	divert := func(_ hclog.Level, message string, args ...any) (exclude bool) {
		if p.alive.Err() != nil {
			return true
		}
		c.record.Notef(machine+".log", "%s %v", message, args) // only the whole timeline has this subject
		read(message)
		for _, bug := range bugs {
			if strings.Contains(message, bug) {
				c.record.Failf(bugReported, time.Now(), []string{machine}, "%s logs: %s %v", machine, message, args)
			}
		}
		return true
	}
	return hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: io.Discard, Exclude: divert})
}
