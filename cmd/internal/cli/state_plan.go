package cli

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/statefile"
)

// planRestore prints what the restore of a file would change. It fails if the file needs --adopt.
func (c *cli) planRestore(cmd *cobra.Command, in io.Reader, adopt bool, p printer) error {
	file, err := statefile.Read(in, nil)
	if err != nil {
		return err
	}
	live, err := c.readLiveState(cmd)
	if err != nil {
		return err
	}
	isNew := live.Core.Generation == 0 && live.Core.RestoreEpoch == 0
	takesIdentities := isNew && live.Core.Security.GetSecured() && live.Core.Security.Fingerprint == file.Core.Security.GetFingerprint()
	changes := slices.DeleteFunc(statefile.Diff(live, file), func(c statefile.Change) bool {
		return c.Kind == statefile.KindIdentity && (!takesIdentities || c.Action != "added")
	})
	var gone uint32
	for name, w := range live.Worlds {
		if saved := file.Worlds[name]; saved == nil || saved.Generation != w.Generation {
			gone += w.Procs()
		}
	}
	forecast := statefile.Predict(live, file)
	plan := map[string]any{
		"changes": changes, "endedProcs": gone,
		"worlds": forecast.Worlds, "endedPrograms": forecast.EndedPrograms, "unknown": forecast.Unknown,
	}
	err = p.value(plan, func(t *textBuffer) {
		t.line("Plan: replace the state of cluster %s with %s and %s.\n",
			oneLine(live.Header.ClusterId), plural(uint32(len(file.Worlds)), "world"), plural(file.Procs, "proc"))
		writeChanges(t, changes)
		writeForecast(t, forecast)
		if gone > 0 {
			t.line("\nThis ends %s of worlds that are not in the file.", plural(gone, "proc"))
		}
	})
	if err == nil && !adopt && file.Header.ClusterId != live.Header.ClusterId && live.Core.Generation > 0 {
		return fmt.Errorf("the file is from cluster %s, and this cluster has had worlds of its own; add --adopt to replace them", oneLine(file.Header.ClusterId))
	}
	return err
}

// writeForecast writes nothing if a restore affects no job.
func writeForecast(t *textBuffer, f statefile.Forecast) {
	var rows [][]string
	for _, w := range f.Worlds {
		rows = append(rows, []string{w.World, cmp.Or(w.Now, "-"), w.Outcome, fmt.Sprint(w.EndedPrograms), w.Detail})
	}
	if len(rows) > 0 {
		t.line("\nAfter the restore:\n")
		t.table("WORLD NOW OUTCOME PROGRAMS-ENDED DETAIL", rows)
	}
	if f.EndedPrograms > 0 {
		t.line("\nThis ends %s.", plural(f.EndedPrograms, "running program"))
	}
	if len(f.Unknown) > 0 {
		t.line("\nThis cluster has no record of what happened after the save.\n%s", strings.Join(f.Unknown, "\n"))
	}
}

// confirmRestore shows the plan and asks the user. After a yes, the file is at its start again.
func (c *cli) confirmRestore(cmd *cobra.Command, in io.Reader, adopt bool) error {
	file, seeks := in.(io.Seeker)
	if seeks {
		_, err := file.Seek(0, io.SeekCurrent)
		seeks = err == nil
	}
	if !seeks || !isTerminal(cmd.InOrStdin()) {
		return usagef("cannot ask for confirmation: that needs a terminal and a regular file; review the changes with --plan, then add --yes")
	}
	if err := c.planRestore(cmd, in, adopt, printer{out: cmd.ErrOrStderr()}); err != nil {
		return err
	}
	fmt.Fprint(cmd.ErrOrStderr(), "\nRestore? Type yes: ")
	answers := make(chan string, 1)
	go func() { // after an interrupt, it ends with the process
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
		answers <- strings.TrimSpace(line)
	}()
	select {
	case <-cmd.Context().Done():
		return cmd.Context().Err()
	case answer := <-answers:
		if answer != "yes" {
			return errors.New("the restore was not confirmed; nothing was changed")
		}
	}
	_, err := file.Seek(0, io.SeekStart)
	return err
}
