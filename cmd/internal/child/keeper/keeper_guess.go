package keeper

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/sys/userpath"
)

// The search for an MPI program among the arguments of a wrapper is only for a warning. It is
// bounded, since an argument may lead into a dead mount that the program never uses.
const maxWrappedWords, wrappedTimeout = 64, 500 * time.Millisecond

// mpiLaunchers start the processes of an MPI program themselves.
var mpiLaunchers = []string{"mpirun", "mpiexec", "orterun", "prterun", "srun", "muster"}

// plainWrappers run one command with their own variables and descriptors, so PMI reaches it.
var plainWrappers = []string{
	"nice", "ionice", "chrt", "choom", "taskset", "numactl", "hwloc-bind", "prlimit", "setarch",
	"timeout", "stdbuf", "nohup", "setsid", "time",
}

// guess is what the files of a command show about its program, which may follow env. An MPI program
// may also follow plainWrappers.
type guess struct {
	linked mpiFamily
	python bool // it is the interpreter, or a script for that
	stamp  Stamp
}

// guessProgram reads only files that the command will run. path is its first, with its first line.
func guessProgram(files userpath.FS, s Spec, path, line string) (g guess) {
	if s.MPI == nil && s.Standby == nil {
		return g
	}
	if filepath.Base(s.Program) == "env" && strings.HasPrefix(line, elfMagic) {
		s, _ = BehindEnv(s)
		path, line = readProgram(files, s)
	}
	if s.MPI != nil && strings.HasPrefix(line, elfMagic) {
		g.linked = linkedBehindWrappers(files, s, path)
	}
	if s.Standby != nil {
		g.stamp, g.python = stampOf(files, path, s.Args, s.WorkingDirectory), isPython(files, s, path, line)
	}
	return g
}

// linkedBehindWrappers is linkedMPI for the program that a command runs in the end. path is that of
// its first program.
func linkedBehindWrappers(files userpath.FS, s Spec, path string) mpiFamily {
	for range maxWrappedWords {
		var inner Spec
		switch name := filepath.Base(s.Program); {
		case name == "env":
			inner, _ = BehindEnv(s)
		case slices.Contains(plainWrappers, name):
			inner = behindWrapper(files, s)
		default:
			return linkedMPI(files, s, path)
		}
		if len(inner.Args) == len(s.Args) { // it runs no command that is known
			return linkedMPI(files, s, path)
		}
		var line string
		s = inner
		if path, line = readProgram(files, s); !strings.HasPrefix(line, elfMagic) {
			break
		}
	}
	return noMPI
}

// behindWrapper returns the command of one of the plainWrappers, or s if it finds none. That begins
// at the first word that names a program, since no value of their options does.
func behindWrapper(files userpath.FS, s Spec) Spec {
	for i, word := range s.Args[:min(len(s.Args), maxWrappedWords)] {
		if strings.HasPrefix(word, "-") {
			continue
		}
		command := s
		command.Program, command.Args = word, s.Args[i+1:]
		if _, _, err := lookPath(files, command); err == nil {
			return command
		}
	}
	return s
}

// readProgram returns the path and the first line of a program; empty if it cannot be run.
func readProgram(files userpath.FS, s Spec) (path, line string) {
	path, _, err := lookPath(files, s)
	if err != nil {
		return "", ""
	}
	return path, firstLine(files, path)
}

// isPython reports whether a program is the interpreter, or names it in its first line.
func isPython(files userpath.FS, s Spec, path, line string) bool {
	if isInterpreter(files, path, line) {
		return true
	}
	line, isScript := strings.CutPrefix(line, "#!")
	words := slices.DeleteFunc(strings.Fields(line), func(word string) bool { return word == "-S" }) // with it, env splits the rest
	if !isScript || len(words) == 0 {
		return false
	}
	s.Program, s.Args = words[0], words[1:]
	s, _ = BehindEnv(s)
	path, line = readProgram(files, s)
	return isInterpreter(files, path, line)
}

// isInterpreter refuses a wrapper with Python's name. That would do its work, such as choosing a
// checkpoint, long before the restart. The shims of pyenv and asdf only choose a version.
func isInterpreter(files userpath.FS, path, line string) bool {
	var shim []byte
	if filepath.Base(filepath.Dir(path)) == "shims" {
		_ = files.Read(path, func(file *os.File) { shim, _ = io.ReadAll(io.LimitReader(file, 4<<10)) })
	}
	isShim := bytes.Contains(shim, []byte(`pyenv" exec `)) || bytes.Contains(shim, []byte("asdf exec "))
	return hasPythonsName(path) && (isShim || strings.HasPrefix(line, elfMagic))
}

func hasPythonsName(program string) bool {
	version, ok := strings.CutPrefix(filepath.Base(program), "python")
	return ok && strings.Trim(version, "0123456789.t") == ""
}

// warnOfLoneRanks warns in the output of rank 0 if the ranks of an MPI program will form no job.
func (k *process) warnOfLoneRanks(linked mpiFamily) {
	s, name := k.spec, "this program"
	if s.MPI == nil || s.MPI.Rank != 0 || s.Standby.parks() || linked == mpich {
		return
	}
	if linked == noMPI {
		name, linked = k.awaitWrappedMPI(s)
	}
	const text = "%s %s, so each rank runs alone as a job of size 1: use %s, or --mpi=false to hide this warning"
	switch {
	case linked == openMPI:
		warnProgram(k.files.stderr, fmt.Sprintf(text, name, "is linked against Open MPI", "--mpirun"))
	case linked == mpich && s.MPI.IfLinked:
		warnProgram(k.files.stderr, fmt.Sprintf(text, name, "is an MPI program behind a wrapper", "--mpi"))
	case linked == eitherMPI && s.MPI.IfLinked:
		warnProgram(k.files.stderr, fmt.Sprintf(text, name, "does not show which MPI it uses", "--mpi for MPICH, --mpirun for Open MPI"))
	}
}

// awaitWrappedMPI is wrappedMPI, but gives up after wrappedTimeout.
func (k *process) awaitWrappedMPI(s Spec) (string, mpiFamily) {
	var name string
	var family mpiFamily
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = userpath.As(s.User, nil, func(files userpath.FS) { name, family = wrappedMPI(filesOf(s, files), s) })
	}()
	select {
	case <-done:
		return fmt.Sprintf("%.200q", name), family
	case <-time.After(wrappedTimeout):
		k.stuck = true
		_ = userpath.As(s.User, nil, func(userpath.FS) {}) // its return makes the keeper dumpable again
		return "", noMPI
	}
}

// wrappedMPI returns the first word of a command, or of a shell's line in it, that names an MPI
// program. The words after Python or a launcher belong to those.
func wrappedMPI(files userpath.FS, s Spec) (string, mpiFamily) {
	s, _ = BehindEnv(s)
	line := os.Expand(strings.Join(s.Args, " "), func(name string) string { return valueOf(s.Env, name) })
	line = strings.NewReplacer(`"`, "", "'", "", ";", " ; ", "&", " ; ", "|", " ; ", "\n", " ; ").Replace(line)
	words := append([]string{s.Program}, strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t()<>", r) })...)
	var owner string // of the words until the end of a shell's command
	for i, word := range words[:min(len(words), maxWrappedWords)] {
		switch stem, _, _ := strings.Cut(filepath.Base(word), "."); {
		case word == ";":
			owner = ""
		case hasPythonsName(owner) && words[i-1] == "-m" && stem == "mpi4py":
			return stem, eitherMPI
		case owner != "" || strings.HasPrefix(word, "-"):
		case i > 0 && words[i-1] == "cd":
			s.WorkingDirectory = pathFrom(s.WorkingDirectory, word)
		case hasPythonsName(word) || slices.Contains(mpiLaunchers, stem):
			owner = word
		case i > 0:
			s.Program = word
			if path, _, err := lookPath(files, s); err == nil {
				if family := linkedMPI(files, s, path); family != noMPI {
					return word, family
				}
			}
		}
	}
	return "", noMPI
}

// valueOf returns the value of a variable; empty if env lacks it.
func valueOf(env []string, name string) string {
	for _, v := range env {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value
		}
	}
	return ""
}
