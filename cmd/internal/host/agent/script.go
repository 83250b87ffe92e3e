package agent

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/scratch"
	"muster/transport/client"
)

// A run with Exec.Script gets a copy of the script in its order. The copy belongs to the user of
// the run. Its directory belongs to the agent, so that user can plant no link in it.
//
// The copy lies below the run's directory, so it outlasts an agent and is deleted with the run.
// With Exec.Standby it lies beside the world's TMPDIR instead, and lasts as long as the TMPDIR. The
// reason is that a parked process has the path in its arguments, and becomes the next run.

// copyScript provides the stored script of an order, if it has one, and puts the path of the copy
// into the command.
func (s *rankStart) copyScript() error {
	spec, order := &s.spec, s.order
	scriptArg := order.GetExec().GetScript()
	if scriptArg == "" {
		return nil
	}
	command := append([]string{spec.Program}, spec.Args...)
	position := slices.Index(command, scriptArg)
	if position < 0 {
		return fmt.Errorf("the stored script %.80q is no word of the command: submit the job again", scriptArg)
	}
	script, err := unpackScript(order.GetEnvironment().GetScript())
	if err != nil {
		return err
	}
	if s.progress == "" {
		return unwellError{errors.New("copy the stored script: the rank has no directory")}
	}
	dir := filepath.Join(agentsDir(s.progress), "script")
	if order.Exec.Standby {
		dir = cmp.Or(scratch.ScriptDir(spec.Scratch), dir)
	}
	path := filepath.Join(dir, nameOfCopy(scriptArg))
	if err := s.agent.machine.WritePrivate(path, script, spec.User); err != nil {
		return unwellError{fmt.Errorf("copy the stored script: %w", err)}
	}
	command[position] = path
	if position == 0 && isOnNoexecMount(path) {
		interpreter, ok := interpreterOf(script)
		if !ok {
			return fmt.Errorf("program %.80q cannot be run: it is no script, and %s is mounted noexec; use --upload", scriptArg, dir)
		}
		command = append(interpreter, command...)
	}
	spec.Program, spec.Args = command[0], command[1:]
	return nil
}

// pinScript passes the submitted content of a script to the keeper, which may read the user's file.
func (s *rankStart) pinScript() error {
	pinned := s.order.GetExec().GetPinnedScript()
	if pinned == nil {
		return nil
	}
	all, err := unpackScript(s.order.GetEnvironment().GetScript())
	if err != nil {
		return err
	}
	from, to := uint64(pinned.Offset), uint64(pinned.Offset)+uint64(pinned.Size)
	if to > uint64(len(all)) {
		return fmt.Errorf("the cluster lacks the content of %.80q: submit the job again", pinned.Word)
	}
	s.spec.Script = &keeper.Script{Word: pinned.Word, Content: all[from:to]}
	if s.progress != "" {
		s.spec.Script.SpareDir = filepath.Dir(s.progress)
	}
	return nil
}

// unpackScript returns the content of a stored script, which may be compressed with gzip.
func unpackScript(stored []byte) (script []byte, _ error) {
	const gzipMagic = "\x1f\x8b"
	if len(stored) == 0 {
		return nil, errors.New("the cluster has no stored script for the job: submit it again")
	}
	if !bytes.HasPrefix(stored, []byte(gzipMagic)) {
		return stored, nil
	}
	packed, err := gzip.NewReader(bytes.NewReader(stored))
	if err == nil {
		script, err = io.ReadAll(io.LimitReader(packed, client.MaxScript+1))
	}
	if err != nil {
		return nil, fmt.Errorf("the stored script is damaged (%w): submit the job again", err)
	}
	if len(script) > client.MaxScript {
		return nil, fmt.Errorf("the stored script has more than %d KiB: shorten it, or use --upload", client.MaxScript>>10)
	}
	return script, nil
}

// nameOfCopy returns the base name of scriptArg, or "script" if that is no valid file name.
func nameOfCopy(scriptArg string) string {
	const maxFileName = 255
	name := filepath.Base(scriptArg)
	if len(name) > maxFileName || slices.Contains([]string{".", "..", "/"}, name) {
		return "script"
	}
	return name
}

// isOnNoexecMount reports whether the kernel refuses to run a file whose mode allows it.
func isOnNoexecMount(path string) bool { return errors.Is(unix.Access(path, unix.X_OK), unix.EACCES) }

// interpreterOf returns the words that precede the path of a script when it is run. Like Linux, it
// takes all that follows the interpreter as one argument. ok is false for a compiled program.
func interpreterOf(script []byte) (words []string, ok bool) {
	const blanks = " \t"
	firstLine, _, _ := bytes.Cut(script, []byte("\n"))
	if slices.Contains(firstLine, 0) { // a NUL byte marks a binary
		return nil, false
	}
	line, namesInterpreter := strings.CutPrefix(string(firstLine), "#!")
	line = strings.Trim(line, blanks)
	if !namesInterpreter || line == "" {
		return []string{"/bin/sh"}, true
	}
	if end := strings.IndexAny(line, blanks); end >= 0 {
		return []string{line[:end], strings.TrimLeft(line[end:], blanks)}, true
	}
	return []string{line}, true
}
