package batch

import (
	"bytes"
	"io"

	"muster/cmd/internal/terminal"
	"muster/transport/input"
)

// Some clients read both streams of a submission as one, and take the fourth word for the id. So
// the line with the id comes first, and is the only one unless something changes the result:
//
//	KIND                                 IS PRINTED
//	a warning, whatever its source       after the id
//	a note on what only concerns a site  after the id, and only to a terminal
//	the progress of an upload            at once, and only to a terminal

// heldWarnings stands in for the standard error during a submission.
type heldWarnings struct {
	bytes.Buffer
	stderr io.Writer
	// releaseInput prints the warnings of package input, which does not know the command.
	releaseInput func()
}

// Progress implements submit.ProgressSplitter.
func (h *heldWarnings) Progress() io.Writer {
	if terminal.IsTerminal(h.stderr) {
		return h.stderr
	}
	return io.Discard
}

// holdWarnings keeps back all that the command writes to its standard error, until releaseWarnings.
func (k *call) holdWarnings() {
	k.cmd.Root().SetErr(&heldWarnings{stderr: k.cmd.ErrOrStderr(), releaseInput: input.HoldWarnings()})
}

// releaseWarnings prints what holdWarnings has kept back, if anything.
func (k *call) releaseWarnings() {
	held, isHeld := k.cmd.ErrOrStderr().(*heldWarnings)
	if !isHeld {
		return
	}
	k.cmd.Root().SetErr(held.stderr)
	held.releaseInput()
	_, _ = held.WriteTo(held.stderr)
}

// printNotes prints all that follows the id of a job. A refused job gets none of its notes.
func (s *submission) printNotes(k *call) {
	k.releaseWarnings()
	for _, note := range s.notes {
		k.notef("%s", note)
	}
	k.noteOfSite(s.ignoredNote)
	for _, note := range s.siteNotes {
		k.noteOfSite(note)
	}
}

// noteOfSite prints a note, unless it is empty or a program would read it.
func (k *call) noteOfSite(note string) {
	if note != "" && terminal.IsTerminal(k.cmd.ErrOrStderr()) {
		k.notef("%s", note)
	}
}
