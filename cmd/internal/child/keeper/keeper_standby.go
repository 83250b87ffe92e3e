package keeper

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/userpath"
)

// With a Standby, a second keeper runs the program of a rank once more. That process prepares
// itself and waits: it is parked. Its keeper gets the Spec of the next run, and wakes it in place
// of a start. Until then both end with the agent.
//
// A program learns its role from standbyVariable, which has the id of its keeper and the words
// "parked" and "python". It inherits these files:
//
//	FILE       CONTENT
//	journalFD  a file in memory. A rank that can be parked appends, and the parked process reads
//	channelFD  a socket to the keeper; only a parked process has it
//	hookFD     a zip archive at the head of PYTHONPATH, with which Python does all this by itself
//
// This is the dialogue on the socket. It must stay compatible with the SDKs of all releases.
//
//	SENDER   MESSAGE
//	program  "ready NOTE\n" or "busy\n", at any time, or "again REASON\n" to be replaced
//	keeper   the changed variables: "NAME=value\0" or "NAME\0" for each, and then "\0"
//	program  "yes\n", or at any time "no REASON\n". With "yes whole\n", none of its output may be lost
//	keeper   one byte, with standard input, output and error, and the journal of the new run

const (
	standbyVariable = "MUSTER_STANDBY"
	// The numbers are above those that scripts use.
	journalFD, channelFD, hookFD = 60, 61, 62
)

// stampOf returns the Stamp of a command. If the program is a shell, its script counts too.
func stampOf(userFS userpath.FS, program string, args []string, directory string) (s Stamp) {
	files := []string{program}
	if len(args) > 0 && slices.Contains([]string{"sh", "bash", "dash", "ksh", "zsh"}, filepath.Base(program)) {
		files = append(files, exe.PathFrom(directory, args[0]))
	}
	for _, file := range files {
		if info, err := userFS.Stat(file); err == nil {
			stat := info.Sys().(*syscall.Stat_t)
			s.Program += fmt.Sprintln(stat.Dev, stat.Ino, stat.Size, info.ModTime().UnixNano())
		}
	}
	if info, err := userFS.Stat(cmp.Or(directory, ".")); err == nil {
		stat := info.Sys().(*syscall.Stat_t)
		s.Directory = fmt.Sprint(stat.Dev, stat.Ino)
	}
	return s
}

// since returns what has changed; empty if nothing has.
func (s Stamp) since(earlier Stamp) string {
	switch {
	case s.Program != earlier.Program:
		return "the file of the program has changed"
	case s.Directory != earlier.Directory:
		return "the working directory was replaced"
	}
	return ""
}

// standbyFiles are the keeper's copies of the files that a program with a Standby inherits.
type standbyFiles struct{ journal, channel, hook *os.File }

func (f *standbyFiles) close() {
	for _, file := range []*os.File{f.journal, f.channel, f.hook} {
		_ = file.Close()
	}
}

func newMemoryFile(name string, content []byte) (*os.File, error) {
	fd, err := memoryFile(name)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), name)
	_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, unix.O_APPEND)
	if err == nil {
		_, err = file.Write(content)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// overriddenByEnv returns a reason for a cold start if env(1) in the command sets or unsets a
// variable that differs between the runs. Waking the process would overwrite that variable.
func overriddenByEnv(parked, next Spec) string {
	_, names := exe.BehindEnv(next.command())
	for _, name := range names {
		if exe.ValueOf(parked.Env, name) != exe.ValueOf(next.Env, name) {
			return "the command overrides " + name + ", which changes with the attempt"
		}
	}
	return ""
}

// prepareStandby wakes the parked process and returns its id. If no process can be woken, it
// returns 0, and adds the files and variables of standby to the attributes for a cold start.
func (k *process) prepareStandby(attributes *syscall.ProcAttr, guessed guess) (woken int, err error) {
	s := k.spec.Standby
	status := &StandbyStatus{Stamp: guessed.stamp, Cold: s.Cold}
	k.status.Standby = status
	switch {
	case s.parks() && guessed.stamp != *s.Beside: // a changed program might not park, and run as a second rank
		return 0, errors.New(guessed.stamp.since(*s.Beside))
	case k.pmi != nil:
		status.Unfit = "the program uses PMI"
	case k.runsCopy:
		status.Unfit = "its script has changed since it was submitted"
	case k.files.terminal:
		status.Unfit = "the rank has a terminal"
	default:
		err := k.standby.create(s.Hook, k.spec.Tag)
		switch {
		case err == nil:
			status.Journal = int(k.standby.journal.Fd())
		case s.parks():
			return 0, err
		default:
			status.Unfit = "create a file in memory: " + err.Error()
		}
	}
	if k.parked != nil {
		if err := k.wakeOrKillParked(status); err != nil {
			return 0, err
		}
		if status.Warm {
			return k.parked.pid, nil
		}
	}
	if status.Cold != "" {
		_, _ = fmt.Fprintln(k.files.stderr, "muster: cold start:", status.Cold)
	}
	if status.Unfit == "" {
		k.standby.pass(attributes, guessed.python)
	}
	return 0, nil
}

// wakeOrKillParked wakes the parked process if it can become the program, and else kills it. It
// records the result in status. The only error is errLate.
func (k *process) wakeOrKillParked(status *StandbyStatus) (err error) {
	p := k.parked
	status.Cold = cmp.Or(status.Unfit, status.Stamp.since(p.stamp), overriddenByEnv(p.spec, k.spec))
	if status.Cold == "" {
		status.Cold, err = p.wake(k.spec, &k.files, k.standby.journal)
	}
	status.Warm = status.Cold == "" && err == nil
	if !status.Warm {
		p.kill()
		return err
	}
	status.Mark = p.spec.Env[len(p.spec.Env)-1] // Park puts the mark last
	return nil
}

// create creates the hook, and a journal unless the agent has passed one.
func (f *standbyFiles) create(hook []byte, tag uint64) (err error) {
	f.hook, err = newMemoryFile("muster-hook", hook)
	if err == nil && f.journal == nil {
		f.journal, err = newMemoryFile(journalName(tag), nil)
	}
	return err
}

// pass adds the files, and the variables that announce them.
func (f *standbyFiles) pass(attributes *syscall.ProcAttr, python bool) {
	const closed = ^uintptr(0)
	padding := slices.Repeat([]uintptr{closed}, hookFD+1-len(attributes.Files))
	attributes.Files = append(attributes.Files, padding...)
	attributes.Files[journalFD] = f.journal.Fd()
	attributes.Files[hookFD] = f.hook.Fd()
	role := fmt.Sprint(standbyVariable, "=", os.Getpid())
	if f.channel != nil {
		attributes.Files[channelFD] = f.channel.Fd()
		role += ",parked"
	}
	if python {
		role += ",python"
	}
	pythonPath := fmt.Sprint("PYTHONPATH=/proc/self/fd/", hookFD)
	attributes.Env = slices.DeleteFunc(slices.Clone(attributes.Env), func(v string) bool {
		name, value, _ := strings.Cut(v, "=")
		if name == "PYTHONPATH" && value != "" {
			pythonPath += ":" + value
		}
		return name == "PYTHONPATH" || name == standbyVariable
	})
	attributes.Env = append(attributes.Env, role, pythonPath)
}
