package keeper

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
)

// errLate means that Spec.StartBy has passed.
var errLate = errors.New("the time to start the program has passed")

// start starts the program, or returns an exit code and the reason in words for people.
func start(s Spec, f files) (pid int, code uint32, err error) {
	if s.WorkingDirectory != "" {
		if info, err := os.Stat(s.WorkingDirectory); isMachineError(err) {
			return 0, CodeCannotRun, fmt.Errorf("working directory: %w", err)
		} else if err != nil || !info.IsDir() {
			return 0, CodeCannotRun, fmt.Errorf("working directory %q does not exist on this machine; "+
				"'muster submit --upload' sends a directory to the hosts", s.WorkingDirectory)
		}
	}
	path, code, err := lookPath(s)
	if err != nil {
		return 0, code, err
	}
	attributes := &syscall.ProcAttr{
		Dir: s.WorkingDirectory, Env: s.Env, Files: []uintptr{f.stdin.Fd(), f.stdout.Fd(), f.stderr.Fd()},
		Sys: &syscall.SysProcAttr{Setpgid: true},
	}
	if f.terminal {
		attributes.Sys = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	}
	dieWithParent(attributes.Sys)
	attributes.Sys.Credential = s.User
	line, _ := firstLine(path)
	if failsWithCRLF(line) {
		return 0, CodeCannotRun, fmt.Errorf("program %q cannot be run: its lines end with CR LF; save it with LF alone", s.Program)
	}
	args := append([]string{s.Program}, s.Args...)
	forkExec := func(path string, args []string) (int, error) {
		if s.StartBy != 0 && Uptime() >= s.StartBy { // last, since all steps before it may hang
			return 0, errLate
		}
		return syscall.ForkExec(path, args, attributes)
	}
	pid, err = forkExec(path, args)
	if errors.Is(err, syscall.ENOEXEC) && !strings.Contains(line, "\x00") { // a script without #!, which shells run themselves
		pid, err = forkExec("/bin/sh", append([]string{"sh", path}, s.Args...))
	}
	if err != nil {
		return 0, CodeCannotRun, explain(s.Program, path, err)
	}
	return pid, 0, nil
}

// failsWithCRLF reports whether the first line of a script ends in a way that its interpreter would
// misread. Only perl ignores a carriage return after its options.
func failsWithCRLF(line string) bool {
	return strings.HasSuffix(line, "\r") && !strings.Contains(line, "\x00") && !strings.Contains(line, "/perl ")
}

// explain adds what the kernel's error leaves out.
func explain(name, path string, err error) error {
	if errors.Is(err, os.ErrNotExist) {
		if line, _ := firstLine(path); len(line) > 2 && line[:2] == "#!" {
			return fmt.Errorf("program %q cannot be run: its interpreter %q does not exist on this machine", name, line[2:])
		}
	}
	if errors.Is(err, syscall.ENOEXEC) {
		return fmt.Errorf("program %q cannot be run: it is for another kind of machine, or damaged", name)
	}
	return fmt.Errorf("program %q cannot be run: %w", name, err)
}

func firstLine(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	line, err := bufio.NewReader(io.LimitReader(f, 256)).ReadString('\n')
	if err == nil {
		line = line[:len(line)-1]
	}
	return line, err
}
