package serve

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/daemon"
)

// The upgrade of an agent.
//
// At SIGHUP, the agent executes the binary on disk in its own process, with the same arguments.
// The ranks keep running, and the new agent takes them over. If CheckHandover or the exec fails,
// the old agent goes on.
//
// A restart of the service needs a new process, since the flags and the unit may have changed.
// systemd announces it with SIGQUIT. The agent then exits without stopping its ranks or leaving the
// cluster, and the next agent takes over as after a crash.

// replacedVariable is set if this agent has replaced an earlier one in its process. The earlier
// agent left SIGHUP ignored, so that a second signal cannot end the process before catchHangups.
// The value is the end of the boot grace, which a replacement must not renew.
const replacedVariable = "MUSTER_AGENT_REPLACED"

// catchHangups returns a channel that receives SIGHUP. A host of the pool needs the signal for
// upgrades and catches it even under nohup, as does an agent that has replaced another. SIGHUP
// never ends an agent, so the agent still outlives its terminal.
func catchHangups(servesPool bool) chan os.Signal {
	hangups := make(chan os.Signal, 1)
	if servesPool || os.Getenv(replacedVariable) != "" {
		_ = os.Unsetenv(replacedVariable) // Programs must not inherit this variable.
		signal.Notify(hangups, syscall.SIGHUP)
	} else {
		daemon.Notify(hangups, syscall.SIGHUP) // This has no effect under nohup.
	}
	return hangups
}

// predecessor is what an upgrade needs of the running agent.
type predecessor interface {
	CheckHandover() error
	Release()
	Bequeath(isInherited func() bool) (variables []string, takeBack func())
	GraceEnd() time.Duration
}

// noRanks is the predecessor on a login node, which has nothing to hand over.
type noRanks struct{}

func (noRanks) CheckHandover() error                    { return nil }
func (noRanks) Release()                                {}
func (noRanks) Bequeath(func() bool) ([]string, func()) { return nil, func() {} }
func (noRanks) GraceEnd() time.Duration                 { return 0 }

// replaceOnHangup replaces this process by the binary on disk at SIGHUP. The new agent takes over
// the ranks. A shutdown cancels the upgrade, also one that has begun.
func replaceOnHangup(ctx context.Context, hangups chan os.Signal, running predecessor, service *daemon.Systemd, log hclog.Logger) {
	binary, err := os.Executable() // This comes first, since a file that was replaced has no path.
	if err != nil {
		log.Error("SIGHUP will have no effect", "error", err)
	}
	if signal.Ignored(syscall.SIGHUP) {
		log.Warn("SIGHUP will not upgrade this agent: it was started with that signal ignored; start it with setsid instead of nohup")
	}
	for range hangups {
		if daemon.ComesWithStop(ctx) {
			return
		}
		if err := running.CheckHandover(); err != nil {
			log.Error("not replacing this agent; it goes on", "error", err)
			continue
		}
		log.Info("replacing this agent by the binary on disk", "path", binary)
		signal.Ignore(syscall.SIGHUP)
		// End this agent's helper processes, and freeze the commands of `muster exec` for the next one.
		running.Release()
		commandVariables, takeBack := running.Bequeath(func() bool { return inheritsCommands(ctx, binary) })
		replaced := replacedVariable + "=" + running.GraceEnd().String()
		env := slices.Concat(os.Environ(), service.Variables, commandVariables, []string{replaced})
		// A stop signal to the whole process group may have ended the steps above before it arrives
		// here.
		if daemon.ComesWithStop(ctx) {
			takeBack()
			return
		}
		err := daemon.Exec(binary, env)
		takeBack()
		if errors.Is(err, daemon.ErrEnding) {
			return
		}
		signal.Notify(hangups, syscall.SIGHUP)
		log.Error("replacing this agent failed; it goes on", "error", err)
	}
}

// exitOnRestart ends this process when systemd restarts the service. Outside a service, SIGQUIT
// keeps its usual effect, which prints the goroutines and leaves the ranks alone, too.
func exitOnRestart(running predecessor, service *daemon.Systemd, log hclog.Logger) {
	if !service.IsService() {
		return
	}
	restarts := make(chan os.Signal, 1)
	daemon.NotifyEnd(restarts, syscall.SIGQUIT)
	go func() {
		<-restarts
		// Unlike a reload, a restart cannot be refused. The next agent would kill these ranks, or give
		// their GPUs to others, so they get their grace now.
		if err := running.CheckHandover(); err != nil {
			log.Error("this agent cannot hand its ranks over, so the restart stops them", "error", err)
			if self, err := os.FindProcess(os.Getpid()); err == nil {
				_ = self.Signal(syscall.SIGTERM) // if that fails, systemd kills this process
			}
			return
		}
		log.Info("exiting for a restart; the next agent takes over the ranks")
		running.Release()
		os.Exit(0)
	}()
}

// inheritsFlag has no effect, but marks a binary that can take over the commands of `muster exec`.
// An older binary would keep their files open for ever, and leak them to other users' programs.
const inheritsFlag = "inherits-commands"

// inheritsCommands reports whether a binary accepts inheritsFlag.
func inheritsCommands(ctx context.Context, binary string) bool {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return exec.CommandContext(ctx, binary, "host", "--"+inheritsFlag, "--help").Run() == nil
}
