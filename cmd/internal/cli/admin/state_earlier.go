package admin

import (
	"io"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	"muster/proto/earlier"
	"muster/system/migrate"
)

// maxConverted bounds a file of the earlier release, which is converted in memory.
const maxConverted = 1 << 30

// convertIfOld returns the state file in the present format. For a file of the earlier release, it
// prints what the conversion changes. With -o json, that report goes to standard error.
func convertIfOld(c *base.Globals, cmd *cobra.Command, in io.Reader) (io.Reader, error) {
	in, report, err := migrate.Open(in, maxConverted)
	if report == nil {
		return in, err
	}
	p := c.Printer(cmd)
	if p.JSON {
		p = render.Printer{Out: cmd.ErrOrStderr()}
	}
	return in, p.Text(func(t *render.Buffer) { writeConversion(t, report) })
}

func writeConversion(t *render.Buffer, r *migrate.Report) {
	t.Line("The file is of the earlier release %s and was converted in memory (runbook: migrate.md).", earlier.Release)
	if len(r.Ended) > 0 {
		t.Line("  Worlds that end, since running programs cannot be taken over: %s", render.OneLine(strings.Join(r.Ended, ", ")))
	}
	if len(r.Waiting) > 0 {
		t.Line("  Worlds that never ran, and are held until 'muster release --restored': %s", render.OneLine(strings.Join(r.Waiting, ", ")))
	}
	if r.Hosts > 0 {
		t.Line("  Hosts that are lost until new agents join: %d", r.Hosts)
	}
	if r.Members > 0 {
		t.Line("  Procs that joined by themselves, and expire unless they join again: %d", r.Members)
	}
	for _, change := range r.Changes {
		t.Line("  Changed: %s", render.OneLine(change))
	}
	t.Line("")
}
