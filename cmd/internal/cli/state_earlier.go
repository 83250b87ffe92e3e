package cli

import (
	"io"
	"strings"

	"github.com/spf13/cobra"

	"muster/proto/earlier"
	"muster/system/migrate"
)

// maxConverted is the size of the largest file that a cluster restores.
const maxConverted = 1 << 30

// converted returns a state file in the present format. If it is one of the earlier release, it
// prints what the conversion changes. With -o json, that goes to standard error.
func (c *cli) converted(cmd *cobra.Command, in io.Reader) (io.Reader, error) {
	in, report, err := migrate.Open(in, maxConverted)
	if report == nil {
		return in, err
	}
	p := c.printer(cmd)
	if p.json {
		p = printer{out: cmd.ErrOrStderr()}
	}
	return in, p.text(func(t *textBuffer) { writeConversion(t, report) })
}

func writeConversion(t *textBuffer, r *migrate.Report) {
	t.line("The file is of the earlier release %s and was converted in memory (runbook: migrate.md).", earlier.Release)
	if len(r.Ended) > 0 {
		t.line("  Worlds that end, since running programs cannot be taken over: %s", oneLine(strings.Join(r.Ended, ", ")))
	}
	if len(r.Waiting) > 0 {
		t.line("  Worlds that never ran, and start on any hosts with room: %s", oneLine(strings.Join(r.Waiting, ", ")))
	}
	if r.Hosts > 0 {
		t.line("  Hosts that are lost until new agents join: %d", r.Hosts)
	}
	if r.Members > 0 {
		t.line("  Procs that joined by themselves, and expire unless they join again: %d", r.Members)
	}
	for _, change := range r.Changes {
		t.line("  Changed: %s", oneLine(change))
	}
	t.line("")
}
