package keeper

import (
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"syscall"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/proc"
	"muster/cmd/internal/sys/userpath"
)

// errLate means that Spec.StartBy has passed.
var errLate = errors.New("the time to start the program has passed")

// start starts the program, or returns an exit code and the reason in words for people.
func (k *process) start() (pid int, code uint32, err error) {
	s := k.spec
	if err := checkUnchanged(s.ownGroup()); err != nil {
		return 0, CodeCannotRun, err
	}
	k.pauser, err = newPauser(s.Pause)
	if err != nil {
		return 0, CodeCannotRun, err
	}
	var file programFile
	inspect := inspectProgram
	if s.Container != nil {
		inspect = inspectInContainer
	}
	userErr := userpath.As(s.User, &k.starting.trace, func(files userpath.FS) {
		s.WorkingDirectory = chooseDirectory(files, s)
		if s.Script != nil {
			var word string
			if word, err = k.pinScript(files, s); err != nil {
				code = CodeCannotRun
				return
			} else if word != "" {
				s, k.runsCopy = withScript(s, word), true
			}
		}
		file, code, err = inspect(files, s)
	})
	if userErr != nil {
		return 0, CodeCannotRun, userErr
	}
	if err != nil {
		return 0, code, err
	}
	attributes := &syscall.ProcAttr{
		Dir:   s.WorkingDirectory,
		Env:   s.Env,
		Files: []uintptr{k.files.stdin.Fd(), k.files.stdout.Fd(), k.files.stderr.Fd()},
		Sys:   k.systemAttributes(),
	}
	if err := k.refuseLoneRanks(file.guessed.linked); err != nil {
		return 0, CodeCannotRun, err
	}
	k.pmi, err = offerPMI(s.MPI, file.guessed.linked, k.files.stderr)
	if err != nil {
		return 0, CodeCannotRun, err
	}
	if k.pmi != nil {
		attributes.Env = k.pmi.environment(s.Env)
		attributes.Files = append(attributes.Files, k.pmi.theirs.Fd())
	}
	if s.Channel {
		k.channel, err = newChannel()
		if err != nil {
			return 0, CodeCannotRun, err
		}
		attributes.Files = append(attributes.Files, uintptr(k.channel.theirs))
	}
	if failsWithCRLF(file.line) {
		return 0, CodeCannotRun, fmt.Errorf(
			"program %q cannot be run: its lines end with CR LF; save it with LF alone", s.Program)
	}
	if s.Standby != nil {
		woken, err := k.prepareStandby(attributes, file.guessed)
		if err != nil {
			return 0, CodeCannotRun, err
		}
		if woken != 0 {
			return woken, 0, nil
		}
	}
	path, args := file.path, append([]string{s.Program}, s.Args...)
	if s.Container != nil {
		path, args = s.Container.Nsenter, file.wrapper.args
		attributes.Dir = "/" // nsenter enters the working directory
		attributes.Env = file.wrapper.environment(attributes.Env)
	}
	pid, err = k.forkExec(path, args, attributes)
	isBareScript := errors.Is(err, syscall.ENOEXEC) && !strings.Contains(file.line, "\x00")
	if isBareScript { // it lacks #!, and shells run such a script themselves
		pid, err = k.forkExec("/bin/sh", append([]string{"sh", file.path}, s.Args...), attributes)
	}
	if err != nil {
		return 0, CodeCannotRun, explain(s.Program, file.line, err)
	}
	return pid, 0, nil
}

// programFile is what a start has read about its program.
type programFile struct {
	path    string
	line    string // the first line of the file
	guessed guess
	wrapper wrapper // only in a container
}

// inspectProgram finds the program and reads its file. With an error it returns an exit code.
func inspectProgram(files userpath.FS, s Spec) (_ programFile, code uint32, err error) {
	path, code, err := findProgram(files, s)
	if err != nil {
		return programFile{}, code, err
	}
	line := exe.FirstLine(files, path)
	if interpreter := interpreterOf(line); interpreter != "" {
		_, _ = files.Stat(interpreter) // if execve waited for the interpreter, the trace would name the script
	}
	return programFile{path: path, line: line, guessed: guessProgram(files, s, path, line)}, 0, nil
}

// interpreterOf returns the program that the first line of a script names; empty if it names none.
func interpreterOf(line string) string {
	command, isScript := strings.CutPrefix(line, "#!")
	if words := strings.Fields(command); isScript && len(words) > 0 {
		return words[0]
	}
	return ""
}

// systemAttributes gives the program its user and a process group, or a session with its terminal.
func (k *process) systemAttributes() *syscall.SysProcAttr {
	attributes := &syscall.SysProcAttr{Setpgid: true}
	if k.files.terminal {
		attributes = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	}
	dieWithParent(attributes)
	attributes.Credential = k.spec.User
	return attributes
}

// forkExec creates the process in its control group, unless Spec.StartBy has passed.
func (k *process) forkExec(path string, args []string, attributes *syscall.ProcAttr) (pid int, err error) {
	defer k.starting.trace.Enter(path + orInterpreter)() // names the path if the start hangs
	// The runtime cannot stop this thread until the child has called execve. A garbage collection
	// would block all goroutines until then, so it is disabled.
	debug.SetGCPercent(-1)
	defer debug.SetGCPercent(startupGCPercent)
	if k.spec.Guest {
		defer k.spec.Group.AnnounceVisit()() // delays a removal of the group, which would kill this keeper
	}
	return forkInside(k.spec.Group, attributes.Sys, func() (int, error) {
		defer k.starting.beginFork()()
		if k.spec.StartBy != 0 && Uptime() >= k.spec.StartBy { // last, since all steps before it may hang
			return 0, errLate
		}
		defer k.spec.Ulimits.Lend()() // the child inherits the limits
		// The affinity is also needed with a cpuset, which some kernels ignore in CLONE_INTO_CGROUP.
		defer proc.CPUs(k.spec.Group.PinnedTo()).Lend()()
		return syscall.ForkExec(path, args, attributes)
	})
}

// chooseDirectory returns the directory in which the program starts.
func chooseDirectory(files userpath.FS, s Spec) string {
	if s.SpareDirectory == "" {
		return s.WorkingDirectory
	}
	info, err := files.Stat(s.WorkingDirectory)
	canEnter := err == nil && info.IsDir() && files.MayExecute(s.WorkingDirectory)
	if canEnter {
		return s.WorkingDirectory
	}
	return s.SpareDirectory
}

// findProgram checks the working directory, and then looks up the program with exe.LookPath.
func findProgram(files userpath.FS, s Spec) (path string, code uint32, err error) {
	if s.WorkingDirectory == "" {
		return exe.LookPath(files, s.command())
	}
	remedy := "; 'muster submit --upload' sends a directory to the hosts"
	if s.Container != nil {
		remedy = ", or its image hides it; mount it, or choose another one"
	}
	dir := s.WorkingDirectory
	info, err := files.Stat(dir)
	cannotEnter := err == nil && info.IsDir() && !files.MayExecute(dir)
	switch {
	case errors.Is(err, os.ErrPermission) || cannotEnter:
		return "", CodeCannotRun, fmt.Errorf(
			"working directory %q is closed to the program's user on this machine%s", dir, remedy)
	case errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ENOTDIR):
		return "", CodeCannotRun, fmt.Errorf("working directory %q does not exist on this machine%s", dir, remedy)
	case err != nil:
		return "", CodeCannotRun, fmt.Errorf("working directory %q: %w", dir, err)
	case !info.IsDir():
		return "", CodeCannotRun, fmt.Errorf("working directory %q is no directory", dir)
	}
	return exe.LookPath(files, s.command())
}

// failsWithCRLF reports whether the first line of a script ends in a way that its interpreter would
// misread. Only perl ignores a carriage return after its options.
func failsWithCRLF(line string) bool {
	return strings.HasSuffix(line, "\r") && !strings.Contains(line, "\x00") && !strings.Contains(line, "/perl ")
}

// explain turns an error of execve into a message for the user. line is the program's first line.
func explain(name, line string, err error) error {
	interpreter, isScript := strings.CutPrefix(line, "#!")
	if errors.Is(err, os.ErrNotExist) && isScript && interpreter != "" {
		return fmt.Errorf("program %q cannot be run: its interpreter %q does not exist on this machine", name, interpreter)
	}
	if errors.Is(err, syscall.ENOEXEC) {
		return fmt.Errorf("program %q cannot be run: it is for another kind of machine, or damaged", name)
	}
	return fmt.Errorf("program %q cannot be run: %w", name, err)
}
