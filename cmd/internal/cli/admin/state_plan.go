package admin

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/render"
	"muster/cmd/internal/statefile"
	"muster/cmd/internal/terminal"
)

// planRestore prints what the restore of a file would change. It fails if the file needs --adopt.
func planRestore(c *base.Globals, cmd *cobra.Command, in io.Reader, adopt bool, p render.Printer) error {
	file, err := statefile.ReadRestorable(in)
	if err != nil {
		return err
	}
	live, err := readLiveState(c, cmd)
	if err != nil {
		return err
	}
	changes := restoredChanges(live, file)
	gone := procsNotInFile(live, file)
	forecast := statefile.Predict(live, file)
	plan := map[string]any{
		"changes": changes, "endedProcs": gone,
		"worlds": forecast.Worlds, "endedPrograms": forecast.EndedPrograms, "unknown": forecast.Unknown,
		"warnings": forecast.Warnings,
	}
	err = p.Value(plan, func(t *render.Buffer) {
		t.Line("Plan: replace the state of cluster %s with %s and %s.\n",
			render.OneLine(live.Header.ClusterId), render.Plural(uint32(len(file.Worlds)), "world"), render.Plural(file.Procs, "proc"))
		render.Changes(t, changes)
		render.Forecast(t, forecast)
		if gone > 0 {
			t.Line("\nThis ends %s of worlds that are not in the file.", render.Plural(gone, "proc"))
		}
		for _, w := range forecast.Warnings {
			t.Line("\nWarning: %s.", render.OneLine(w.Text))
		}
	})
	// Core.Generation is 0 until the cluster creates its first world.
	needsAdopt := file.Header.GetClusterId() != live.Header.GetClusterId() && live.Core.Generation > 0
	if err == nil && needsAdopt && !adopt {
		return fmt.Errorf("the file is from cluster %s, and worlds have already been created in this cluster; add --adopt to replace them",
			render.OneLine(file.Header.ClusterId))
	}
	return err
}

// restoredChanges returns the differences that a restore applies. A restore changes no identities,
// except that a new cluster with the same secret as the file adds the file's identities.
func restoredChanges(live, file *statefile.Summary) []statefile.Change {
	isNew := live.Core.Generation == 0 && live.Core.RestoreEpoch == 0
	security := live.Core.Security
	takesIdentities := isNew && security.GetSecured() && security.Fingerprint == file.Core.Security.GetFingerprint()
	return slices.DeleteFunc(statefile.Diff(live, file), func(c statefile.Change) bool {
		isTaken := takesIdentities && c.Action == "added"
		return c.Kind == statefile.KindIdentity && !isTaken
	})
}

// procsNotInFile counts the procs of the cluster's worlds that the file lacks.
func procsNotInFile(live, file *statefile.Summary) (count uint32) {
	for name, w := range live.Worlds {
		if saved := file.Worlds[name]; saved == nil || saved.Generation != w.Generation {
			count += w.Procs()
		}
	}
	return count
}

// confirmRestore shows the plan and asks the user. After a yes, the file is at its start again.
func confirmRestore(c *base.Globals, cmd *cobra.Command, in io.Reader, adopt bool) error {
	file, canSeek := in.(io.Seeker)
	if canSeek {
		_, err := file.Seek(0, io.SeekCurrent) // A pipe has the method too, but the call fails.
		canSeek = err == nil
	}
	if !canSeek || !terminal.IsTerminal(cmd.InOrStdin()) {
		return parse.Usagef("cannot ask for confirmation: this requires a terminal and a regular file; " +
			"review the changes with --plan, then add --yes")
	}
	if err := planRestore(c, cmd, in, adopt, render.Printer{Out: cmd.ErrOrStderr()}); err != nil {
		return err
	}
	if answer, err := base.Ask(cmd, "\nRestore? Type yes: "); err != nil {
		return err
	} else if answer != "yes" {
		return errors.New("the restore was not confirmed; nothing was changed")
	}
	_, err := file.Seek(0, io.SeekStart)
	return err
}
