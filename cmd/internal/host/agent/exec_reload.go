package agent

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/transport/client"
)

// An agent that replaces itself leaves the files of its commands open, so their keepers notice
// nothing. If the next agent fails, the files close with it, which ends the commands.

const (
	// commandsVariable lists the inherited descriptors. The first is a file with the saved commands.
	commandsVariable = "MUSTER_AGENT_COMMANDS"
	// inheritTimeout ends the commands of an agent that does not join.
	inheritTimeout = time.Minute
)

// savedCommand is the state of a command that the next agent needs. Later releases read it.
type savedCommand struct {
	// Files are the descriptors of news, control, stdin, stdout and stderr; 0 = closed.
	Files [5]int
	Mark  string
	News  []byte
	Input inputPosition
}

// newsReader reads the status messages of a command's keeper, and keeps a copy for the next agent.
type newsReader struct {
	*command
	of *client.Command
}

func (r newsReader) Read(p []byte) (int, error) {
	news, _ := r.program.Pipes()
	var data []byte
	err := step(r.of, news, syscall.RawConn.Read, func(fd int) (err error) {
		data, err = readOnce(fd, p)
		r.news = append(r.news, data...)
		return err
	})
	return len(data), err
}

// Bequeath freezes the commands, and returns the variables by which the next agent in this process
// finds them. inherits reports whether that agent can take them over. If not, they end when it
// starts. If the replacement fails, the caller must call takeBack, which thaws the commands.
func (a *Agent) Bequeath(inherits func() bool) (variables []string, takeBack func()) {
	m := a.member.Load()
	if m == nil {
		return nil, func() {}
	}
	var descriptors []int
	frozen := map[any]bool{}
	file, createErr := keeper.FileInMemory("commands", nil) // without it, only the writes fail
	count, thaw, writeErr := m.FreezeCommandsTo(file, func(c *client.Command) ([]byte, bool) {
		frozen[c] = true
		running, started := a.commands.Load(c)
		if !started {
			return nil, c.Inherited == nil // an inherited command cannot be saved before it is taken over
		}
		saved, own, ok := running.(*command).save()
		descriptors = append(descriptors, own...)
		return saved, ok
	})
	// Stop the commands that could not be frozen. A command that splices from a dead mount holds the
	// lock of its pipe, and a thread that reads that pipe keeps the agent from replacing itself.
	for c, running := range a.commands.Range {
		program := running.(*command).program
		if !frozen[c] && program != nil {
			program.Stop(commandGrace, "the agent of its host is being replaced")
		}
	}
	if writeErr != nil {
		a.log.Warn("the commands of 'muster exec' end with this agent", "error", cmp.Or(createErr, writeErr))
	}
	if writeErr != nil || count == 0 || !inherits() {
		closeFiles(file)
		return nil, thaw
	}
	descriptors = append([]int{int(file.Fd())}, descriptors...)
	syscall.ForkLock.RLock() // no child process may inherit the descriptors
	var list []string
	for _, fd := range descriptors {
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0) // clears close-on-exec; cannot fail on an open file
		list = append(list, strconv.Itoa(fd))
	}
	return []string{commandsVariable + "=" + strings.Join(list, " ")}, func() {
		for _, fd := range descriptors {
			unix.CloseOnExec(fd)
		}
		syscall.ForkLock.RUnlock()
		_ = file.Close()
		thaw()
	}
}

// save returns the encoded state and the descriptors of a frozen command. The descriptors stay open
// until the command is thawed.
func (c *command) save() (state []byte, descriptors []int, ok bool) {
	saved := savedCommand{Mark: c.mark, News: c.news, Input: c.streams.input}
	var news, control *os.File
	if c.program != nil {
		news, control = c.program.Pipes()
	}
	files := []*os.File{news, control, c.streams.stdin, c.streams.stdout, c.streams.stderr}
	if c.streams.isTerminal() {
		files = files[:3] // stdout is the same file as stdin, and there is no stderr
	}
	for i, file := range files {
		if conn, err := file.SyscallConn(); err == nil { // Fd would make it blocking
			_ = conn.Control(func(fd uintptr) {
				saved.Files[i] = int(fd)
				descriptors = append(descriptors, int(fd))
			})
		}
	}
	state, err := json.Marshal(saved)
	return state, descriptors, err == nil
}

// Inheritance is what Bequeath has left in this process.
type Inheritance struct {
	state *os.File
	files sync.Map // by descriptor, until a command takes them
}

// Inherit collects the files that Bequeath has left open. Call it before starting any process.
func Inherit() *Inheritance {
	in := &Inheritance{}
	list := os.Getenv(commandsVariable)
	_ = os.Unsetenv(commandsVariable)
	for i, word := range strings.Fields(list) {
		fd, err := strconv.Atoi(word)
		if err != nil || fd <= syscall.Stderr {
			break
		}
		unix.CloseOnExec(fd)
		file := os.NewFile(uintptr(fd), "command")
		if i == 0 {
			_, _ = file.Seek(0, io.SeekStart) // a failure only loses the commands
			in.state = file
			continue
		}
		in.files.Store(fd, file)
		time.AfterFunc(inheritTimeout, func() { closeFiles(in.file(fd)) })
	}
	return in
}

var _ client.ExecHeir = (*Agent)(nil)

// FrozenCommands implements client.ExecHeir. It returns the state once.
func (a *Agent) FrozenCommands() io.ReadCloser {
	in := a.cfg.Inherited
	if in == nil || in.state == nil {
		return nil
	}
	state := in.state
	in.state = nil
	return state
}

// file hands out the inherited file with a descriptor. Later calls for that descriptor return nil.
func (in *Inheritance) file(fd int) *os.File {
	found, _ := in.files.LoadAndDelete(fd)
	file, _ := found.(*os.File)
	return file
}

func (in *Inheritance) command(c *client.Command) (*command, error) {
	var saved savedCommand
	err := json.Unmarshal(c.Inherited, &saved)
	var files [len(saved.Files)]*os.File
	for i, fd := range saved.Files {
		files[i] = in.file(fd)
		if files[i] == nil && fd != 0 {
			err = errors.New("the new agent of its host has found no leader in time")
		}
	}
	if err != nil {
		closeFiles(files[:]...)
		return nil, err
	}
	news, control, stdin, stdout, stderr := files[0], files[1], files[2], files[3], files[4]
	streams := &commandStreams{stdin: stdin, stdout: stdout, stderr: stderr, input: saved.Input}
	if streams.isTerminal() {
		streams.stdout = streams.stdin
	}
	running := &command{streams: streams, mark: saved.Mark, news: saved.News}
	if !isVisit(c.Order) {
		running.program = keeper.Inherit(news, control, saved.Mark)
	}
	return running, nil
}
