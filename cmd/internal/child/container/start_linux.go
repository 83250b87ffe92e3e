package container

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
)

// The standard output and error of the holder are one socket, with this dialogue:
//
//	SENDER   MESSAGE
//	agent    the length of the Plan in four bytes, and the Plan as JSON
//	mounter  one byte, with the overlay
//	holder   readyLine and a surveyResult as JSON, or else an error, after which it closes the socket

const (
	readyLine     = "ready %d %d %s\n"    // with the Pid, the Namespace and the Shell of a keeper.Container
	maxAnswer     = 8 * maxVariablesBytes // with the escapes of JSON
	maxErrorBytes = 600

	namespaceRemedy = "allow user namespaces: set the sysctl user.max_user_namespaces above 0, " +
		"and on Ubuntu install Muster's AppArmor profile"
)

// The holder and the mounter begin here and not in main. So they skip most of the binary's
// initialization, and stay on the main thread, whose capabilities decide access through /proc.
func init() {
	if len(os.Args) < 2 {
		return
	}
	var err error
	switch os.Args[1] {
	case holderCommand:
		err = runHolder()
	case mounterCommand:
		err = runMounter(os.Args[2:])
	default:
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	syscall.Exit(0) // with the race detector, os.Exit would sleep
}

// Start builds a container, which lasts until its holder and all its programs have ended. If the
// holder is not nil, the caller must kill it and wait for it, also after an error. The result has
// only what the holder knows, so its Env has only the variables from scripts.
func Start(ctx context.Context, cfg Config) (holder *keeper.Program, c Info, err error) {
	c.Nsenter, err = findTool("nsenter")
	if err != nil {
		return nil, c, err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, c, fmt.Errorf("make a socket: %w", err)
	}
	_ = unix.SetNonblock(pair[0], true) // so that Close ends a read
	socket, theirs := os.NewFile(uintptr(pair[0]), "holder"), os.NewFile(uintptr(pair[1]), "agent")
	defer socket.Close()
	holder, err = startHolder(cfg, theirs)
	if err != nil {
		return nil, c, err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	context.AfterFunc(ctx, func() { _ = socket.Close() })

	plan, _ := json.Marshal(cfg.Plan) // cannot fail
	length := binary.BigEndian.AppendUint32(nil, uint32(len(plan)))
	_, _ = socket.Write(append(length, plan...)) // after an error, the answer has the reason
	if err := startMounter(cfg, socket, fail); err != nil {
		return holder, c, err
	}
	answer, _ := io.ReadAll(io.LimitReader(socket, maxAnswer))
	if ctx.Err() != nil {
		return holder, c, context.Cause(ctx)
	}
	var found surveyResult
	rest := bytes.NewReader(answer)
	if _, err := fmt.Fscanf(rest, readyLine, &c.Pid, &c.Namespace, &c.Shell); err != nil {
		return holder, c, holderError(string(answer[:min(len(answer), maxErrorBytes)]))
	}
	if err := json.NewDecoder(rest).Decode(&found); err != nil {
		return holder, c, holderError("")
	}
	c.Env, c.Findings = found.Env, found.Findings
	return holder, c, nil
}

// holderError explains an answer that is no readyLine.
func holderError(answer string) error {
	text := strings.ToValidUTF8(strings.Join(strings.Fields(answer), " "), "")
	switch {
	case text == "":
		return errors.New("the process that builds its container could not start, or was killed; " +
			"check the user's limit on processes")
	case strings.Contains(text, "unrecognized option"):
		return errors.New("unshare is too old; install util-linux 2.35 or later")
	case strings.HasPrefix(text, "unshare:"):
		return fmt.Errorf("%s; %s", text, namespaceRemedy)
	}
	return errors.New(text)
}

// findTool finds a program. It prefers /usr/bin, since users may not reach all of the agent's PATH.
func findTool(name string) (string, error) {
	for _, candidate := range []string{"/usr/bin/" + name, name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is missing; install util-linux", name)
}

// startHolder starts the holder, and closes its end of the socket. unshare creates the namespaces,
// since Go would do that before it changes the user, and they would then belong to the agent.
func startHolder(cfg Config, socket *os.File) (*keeper.Program, error) {
	defer socket.Close()
	unshare, err := findTool("unshare")
	if err != nil {
		return nil, err
	}
	self, err := openSelf()
	if err != nil {
		return nil, fmt.Errorf("open the muster binary: %w", err)
	}
	defer self.Close()
	null, err := os.Open(os.DevNull)
	if err != nil {
		return nil, err
	}
	defer null.Close()
	spec := cfg.Holder
	spec.Program = unshare
	// With slave propagation, the container gets the host's later mounts, as from an automounter. The
	// binary is passed as standard input: its path may be closed to the user, or gone in an upgrade.
	spec.Args = []string{
		"--user", "--map-current-user", "--keep-caps", "--mount", "--propagation", "slave", "/proc/self/fd/0", holderCommand,
	}
	spec.Env = []string{"GOMAXPROCS=1", "PATH=" + defaultPath, cfg.Mark}
	spec.WorkingDirectory = "/"
	spec.StopSignal = syscall.SIGKILL
	files := &keeper.Files{Stdin: self, Stdout: socket, Stderr: socket, StdoutReader: null, StderrReader: null}
	return new(keeper.Starter).Start(spec, cfg.Mark, files) // a new Starter, to leave the prestarted keepers to ranks
}

const selfPath = "/proc/self/exe"

// openSelf opens this binary, or a copy if its mode would keep other users from it.
func openSelf() (*os.File, error) {
	const othersReadAndRun = 0o005
	info, err := os.Stat(selfPath)
	isClosedToOthers := err == nil && info.Mode()&othersReadAndRun != othersReadAndRun
	if !isClosedToOthers || os.Geteuid() != 0 { // only root starts holders for other users
		return os.Open(selfPath)
	}
	copied, err := copyOfSelf()
	if err != nil {
		return nil, err
	}
	return os.Open(pathOf(copied))
}

var copyOfSelf = sync.OnceValues(func() (*os.File, error) {
	content, err := os.ReadFile(selfPath)
	if err != nil {
		return nil, err
	}
	file, err := keeper.FileInMemory("muster", content)
	if err != nil {
		return nil, err
	}
	return file, file.Chmod(0o555)
})

// pathOf returns a path of an open file that needs no right to the directories above it.
func pathOf(file *os.File) string { return fmt.Sprint("/proc/self/fd/", file.Fd()) }
