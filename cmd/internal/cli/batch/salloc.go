package batch

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/slurm"
)

func newSalloc(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "salloc [OPTIONS] [COMMAND [ARGS…]]",
		Short: "Allocate nodes for a command or shell that runs on this machine",
		Long: `Allocate nodes as Slurm's salloc does, and then run a command or your $SHELL on this machine. From that
command or shell, use srun to start steps on the nodes. The options for job size, hosts and images are
the same as for sbatch, and can also be set with SALLOC_* environment variables. --immediate[=SECONDS]
limits how long salloc waits for the nodes.

The job ends when the command exits, or about a minute after salloc loses its connection. salloc
returns the command's exit code. The job is never requeued. If the job ends first, the command keeps
running unless you specify --kill-command.

With --no-shell, salloc only prints the job number. The job then holds its nodes until you cancel it
with scancel or it reaches its time limit. Use 'srun --jobid' to start steps in it.`,
		Example: `  muster salloc --time 10 srun echo hello
  muster salloc --nodes 2 --gres gpu:8 --time 2:00:00`,
	}, syntax{options: slurm.SallocOptions, hasProgram: true}, runSalloc)
}

// A session is one run of salloc.
type session struct {
	*allocation
	// killSignal goes to the command if the job ends first; 0 without --kill-command.
	killSignal syscall.Signal
}

func runSalloc(k *call) (err error) {
	forgetEnclosingJob()
	given := slices.Concat(slurm.PyxisVariables(os.LookupEnv), slurm.SallocVariables(os.LookupEnv), k.given)
	s := &session{}
	if setting, isGiven := given.Last("kill-command"); isGiven {
		s.killSignal = syscall.Signal(specflags.ParseSignal(cmp.Or(setting.Value, "TERM")))
		if s.killSignal == 0 {
			return setting.Errorf("there is no such signal: specify a name such as HUP")
		}
	}
	name := "interactive" // Lightning knows by this name that it must start its own workers
	if given.Has("no-shell") {
		name = "no-shell"
	}
	s.allocation, err = k.newAllocation(name, given)
	if err != nil {
		return err
	}
	return s.run(s.use)
}

// use runs the command, and ends the job after it.
func (s *session) use() (code int, _ error) {
	if s.given.Has("no-shell") {
		err := s.hold.Detach()
		if err == nil {
			s.infof("Granted job allocation %d", s.id)
		}
		return 0, err
	}
	signals := make(chan os.Signal, 8)
	daemon.Notify(signals, syscall.SIGHUP, syscall.SIGTERM, syscall.SIGQUIT)
	defer signal.Stop(signals)
	s.infof("Granted job allocation %d", s.id)
	s.printNotes()
	dir, err := os.MkdirTemp("", "muster-salloc-")
	if err != nil { // a profile may set TMPDIR to a disk that only the hosts have
		dir, err = os.MkdirTemp("/tmp", "muster-salloc-")
	}
	var command *exec.Cmd
	if err == nil {
		defer os.RemoveAll(dir)
		lock, _ := keeper.HoldDir(nil, dir, nil) // without it, systemd-tmpfiles deletes old links
		defer lock.Close()
		command, err = s.start(dir)
	}
	if err != nil {
		s.relinquish(batchnode.Status{Code: base.ExitFailed})
		return 0, fmt.Errorf("cannot run the command: %w", err)
	}
	return s.supervise(command, signals), nil
}

// start starts the command. Slurm's commands are first in its PATH, as links below dir.
func (s *session) start(dir string) (*exec.Cmd, error) {
	program, err := installedPath()
	if err != nil {
		return nil, err
	}
	links := filepath.Join(dir, slurm.CommandsDir)
	if _, err := createLinks(program, links); err != nil {
		return nil, err
	}
	words := slices.Clone(s.args)
	if len(words) == 0 {
		words = []string{loginShell()}
	}
	path := links + ":" + batchnode.WithoutCommands(os.Getenv("PATH"))
	command := &exec.Cmd{
		Path: batchnode.LookPath(words[0], path, s.submission.dir), Args: words, Dir: s.submission.dir,
		Stdin: s.cmd.InOrStdin(), Stdout: s.cmd.OutOrStdout(), Stderr: s.cmd.ErrOrStderr(),
	}
	isOfEnclosingNode := func(pair string) bool { return strings.HasPrefix(pair, slurm.NodeVariable+"=") }
	inherited := slices.DeleteFunc(command.Environ(), isOfEnclosingNode)
	command.Env = slices.Concat(inherited, s.visit.Variables(), s.accessVariables(), []string{"PATH=" + path})
	if err := command.Start(); err != nil {
		return nil, fmt.Errorf("%.80q in %s: %w", words[0], command.Dir, cmp.Or(errors.Unwrap(err), err))
	}
	return command, nil
}

func loginShell() string {
	bash, _ := exec.LookPath("bash")
	return cmp.Or(os.Getenv("SHELL"), bash, "/bin/sh")
}

// accessVariables lead the command to the cluster that the flags of salloc have named.
func (s *session) accessVariables() (env []string) {
	if s.given.Has("servers") {
		env = append(env, "MUSTER_SERVERS="+s.Servers)
	}
	if s.given.Has("insecure") {
		env = append(env, "MUSTER_INSECURE=1")
	}
	if s.given.Has("secret-file") {
		path, _ := filepath.Abs(s.Access.SecretFile) // translate has found the working directory
		env = append(env, "MUSTER_SECRET_FILE="+path)
	}
	return env
}

// supervise returns the exit code of salloc. The command shares the terminal, so it gets Ctrl-C and
// Ctrl-\ by itself. After SIGHUP the job ends at once, since the user is gone.
func (s *session) supervise(command *exec.Cmd, signals <-chan os.Signal) (code int) {
	exited := make(chan batchnode.Status, 1)
	go func() { exited <- awaitStatus(command) }()
	revoked := s.hold.Ended()
	finish := s.relinquish
	for {
		select {
		case status := <-exited:
			finish(status)
			return exitCodeOfSalloc(status)
		case <-revoked:
			revoked = nil
			finish = func(batchnode.Status) {}
			s.reportRevocation()
			s.lease.Close() // If only the user's access has ended, the lease would keep the job.
			if s.killSignal != 0 {
				_ = command.Process.Signal(s.killSignal) // it may have exited
			}
		case received := <-signals:
			if received != syscall.SIGQUIT {
				_ = command.Process.Signal(received)
			}
			if received == syscall.SIGHUP {
				finish(batchnode.Status{})
				return base.ExitFailed
			}
		}
	}
}

// relinquish ends the job, and waits for that, so that the caller's next command finds it ended.
func (s *session) relinquish(status batchnode.Status) {
	revocation := s.hold.Release(status)
	if revocation != nil {
		s.reportRevocation()
		return
	}
	s.infof("Relinquishing job allocation %d", s.id)
	_, _ = s.awaitEnd() // the first node has the status, and reports it when it can
}

func awaitStatus(command *exec.Cmd) batchnode.Status {
	_ = command.Wait() // the state has the result
	if command.ProcessState == nil {
		return batchnode.Status{Code: base.ExitFailed}
	}
	status := command.ProcessState.Sys().(syscall.WaitStatus)
	if status.Signaled() {
		return batchnode.Status{Signal: status.Signal()}
	}
	return batchnode.Status{Code: status.ExitStatus()}
}

// exitCodeOfSalloc follows Slurm, for which the signals that users send to a shell are no failure.
func exitCodeOfSalloc(status batchnode.Status) int {
	switch status.Signal {
	case 0, syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGKILL:
		return status.Code
	}
	return base.ExitFailed
}
