package keeper

import (
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"syscall"

	"muster/cmd/internal/userpath"
)

// errLate means that Spec.StartBy has passed.
var errLate = errors.New("the time to start the program has passed")

// start starts the program, or returns an exit code and the reason in words for people.
func (k *process) start() (pid int, code uint32, err error) {
	s, f := k.spec, k.files
	var path, line string
	var guessed guess
	refused := userpath.As(s.User, &k.starting.trace, func(files userpath.FS) {
		if path, code, err = findProgram(files, s); err != nil {
			return
		}
		line = firstLine(files, path)
		if words := strings.Fields(strings.TrimPrefix(line, "#!")); strings.HasPrefix(line, "#!") && len(words) > 0 {
			_, _ = files.Stat(words[0]) // if execve waited for the interpreter, the trace would name the script
		}
		guessed = guessProgram(files, s, path, line)
	})
	if refused != nil {
		return 0, CodeCannotRun, refused
	}
	if err != nil {
		return 0, code, err
	}
	attributes := &syscall.ProcAttr{
		Dir: s.WorkingDirectory, Env: s.Env, Files: []uintptr{f.stdin.Fd(), f.stdout.Fd(), f.stderr.Fd()},
		Sys: &syscall.SysProcAttr{Setpgid: true},
	}
	k.warnOfLoneRanks(guessed.linked)
	if k.pmi, err = offerPMI(s.MPI, guessed.linked, f.stderr); err != nil {
		return 0, CodeCannotRun, err
	}
	if k.pmi != nil {
		attributes.Env, attributes.Files = k.pmi.environment(s.Env), append(attributes.Files, k.pmi.theirs.Fd())
	}
	if f.terminal {
		attributes.Sys = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	}
	dieWithParent(attributes.Sys)
	attributes.Sys.Credential = s.User
	if failsWithCRLF(line) {
		return 0, CodeCannotRun, fmt.Errorf("program %q cannot be run: its lines end with CR LF; save it with LF alone", s.Program)
	}
	if s.Standby != nil {
		if pid, err = k.prepareStandby(attributes, guessed); err != nil {
			return 0, CodeCannotRun, err
		} else if pid != 0 {
			return pid, 0, nil
		}
	}
	args := append([]string{s.Program}, s.Args...)
	forkExec := func(path string, args []string) (int, error) {
		defer k.starting.trace.Enter(path + orInterpreter)()
		// The runtime cannot stop this thread until the child has called execve. A collection would
		// wait for it, with all other goroutines.
		debug.SetGCPercent(-1)
		defer debug.SetGCPercent(startupGCPercent)
		return s.Group.forkInside(attributes.Sys, func() (int, error) {
			defer k.starting.beginFork()()
			if s.StartBy != 0 && Uptime() >= s.StartBy { // last, since all steps before it may hang
				return 0, errLate
			}
			defer s.Ulimits.lend()()
			return syscall.ForkExec(path, args, attributes)
		})
	}
	pid, err = forkExec(path, args)
	if errors.Is(err, syscall.ENOEXEC) && !strings.Contains(line, "\x00") { // a script without #!, which shells run themselves
		pid, err = forkExec("/bin/sh", append([]string{"sh", path}, s.Args...))
	}
	if err != nil {
		return 0, CodeCannotRun, explain(s.Program, line, err)
	}
	return pid, 0, nil
}

// findProgram checks the working directory, and then is lookPath.
func findProgram(files userpath.FS, s Spec) (path string, code uint32, err error) {
	if s.WorkingDirectory == "" {
		return lookPath(files, s)
	}
	const remedy = "; 'muster submit --upload' sends a directory to the hosts"
	switch info, err := files.Stat(s.WorkingDirectory); {
	case errors.Is(err, os.ErrPermission) || err == nil && info.IsDir() && !files.MayExecute(s.WorkingDirectory):
		return "", CodeCannotRun, fmt.Errorf("working directory %q is closed to the program's user on this machine"+remedy, s.WorkingDirectory)
	case errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ENOTDIR):
		return "", CodeCannotRun, fmt.Errorf("working directory %q does not exist on this machine"+remedy, s.WorkingDirectory)
	case err != nil:
		return "", CodeCannotRun, fmt.Errorf("working directory %q: %w", s.WorkingDirectory, err)
	case !info.IsDir():
		return "", CodeCannotRun, fmt.Errorf("working directory %q is no directory", s.WorkingDirectory)
	}
	return lookPath(files, s)
}

// failsWithCRLF reports whether the first line of a script ends in a way that its interpreter would
// misread. Only perl ignores a carriage return after its options.
func failsWithCRLF(line string) bool {
	return strings.HasSuffix(line, "\r") && !strings.Contains(line, "\x00") && !strings.Contains(line, "/perl ")
}

// explain adds what the kernel's error leaves out. line is the first of the program's file.
func explain(name, line string, err error) error {
	if errors.Is(err, os.ErrNotExist) && len(line) > 2 && line[:2] == "#!" {
		return fmt.Errorf("program %q cannot be run: its interpreter %q does not exist on this machine", name, line[2:])
	}
	if errors.Is(err, syscall.ENOEXEC) {
		return fmt.Errorf("program %q cannot be run: it is for another kind of machine, or damaged", name)
	}
	return fmt.Errorf("program %q cannot be run: %w", name, err)
}

// firstLine is empty for a program that may be run but not read.
func firstLine(files userpath.FS, path string) (line string) {
	_ = files.Read(path, func(file *os.File) {
		var start [256]byte
		n, _ := file.ReadAt(start[:], 0)
		line, _, _ = strings.Cut(string(start[:n]), "\n")
	})
	return line
}
