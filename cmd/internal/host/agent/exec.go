package agent

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/collectives"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A command of `muster exec` runs below a keeper of its own, without a directory. So it ends with
// the agent, with all its processes, and nothing that it does counts as an act of the rank. Only
// an agent that replaces itself passes its commands on: see exec_reload.go.

const (
	featureExec = "exec"
	// commandGrace is how long a command has to end when its caller has gone.
	commandGrace = 2 * time.Second
	// A command that was killed, or could not start, waits for news that its rank has ended. The
	// keeper of a rank kills its whole control group and cleans up before it reports that.
	newsAfterKill    = 5 * time.Second
	newsAfterFailure = 500 * time.Millisecond
)

// rankOnlyVariables would let a command report the progress of the rank, or join in its place.
var rankOnlyVariables = []string{"MUSTER_PROGRESS", "MUSTER_TOKEN", batchnode.ConfigVariable}

// shellScript runs the shell of the present user. An account of a service has none, and gets bash.
// getent also finds the users of LDAP. With arguments it runs those instead, and only sets SHELL.
// shell.go explains when bash replaces sh.
const shellScript = `for shell in "$( (getent passwd "$(id -u)" | cut -d: -f7) 2>/dev/null)" /bin/bash /bin/sh; do
	case $shell in */nologin | */false) continue ;; */sh | */dash) shell=${BASH:-$shell} ;; esac
	[ -x "$shell" ] && SHELL=$shell exec "${@:-$shell}"
done`

// command is a running command of `muster exec`. It changes only within a client.Command.Step.
type command struct {
	program *keeper.Program // nil for a visit: see exec_visit.go
	streams *commandStreams
	mark    string
	news    []byte // all status messages read from its keeper so far, for the next agent
}

// Exec runs a command beside a rank, and returns its exit. It implements client.ExecHandler.
func (a *Agent) Exec(ctx context.Context, c *client.Command) *musterv1.ExecExit {
	one := a.run(c.Order.GetOrder())
	log := a.log
	rankEnded := make(chan struct{})
	if one == nil {
		close(rankEnded)
	} else if simulated, ok := one.program.(client.ExecHandler); ok {
		return simulated.Exec(ctx, c) // only the programs of the simulation run commands themselves
	} else {
		rankEnded = one.done
		log = a.logOf(one.rank)
	}
	if isVisit(c.Order) {
		return a.visit(ctx, one, c)
	}
	log = log.With("caller", c.Order.GetCaller())
	running, err := a.openCommand(one, c, log)
	if err != nil {
		return &musterv1.ExecExit{Aborted: true, Failure: err.Error()}
	}
	program, streams := running.program, running.streams
	defer a.commands.Delete(c)
	defer program.Close()
	defer streams.close()
	defer context.AfterFunc(ctx, func() { program.StopNow(commandGrace) })()
	streams.relay(c)
	ended := make(chan struct{})
	go func() {
		select {
		case <-rankEnded:
			program.Kill() // the next run may need its devices
		case <-ended:
		}
	}()
	news := io.MultiReader(bytes.NewReader(running.news), newsReader{running, c})
	status, _ := program.WaitOn(news) // it fails only after Close
	close(ended)
	exit := commandExit(status, rankEnded)
	log.Info("exec ended", "code", status.Code, "signal", status.Signal, "failure", exit.GetFailure())
	if status.Left != "" {
		log.Error("an exec left processes that this agent may not end: end them by hand", "left", status.Left)
	}
	streams.drain()
	c.Finish(exit) // before the files close, since a reload may still pass them on
	return exit
}

// openCommand starts a command, or takes it over from the agent before this one.
func (a *Agent) openCommand(one *run, c *client.Command, log hclog.Logger) (running *command, err error) {
	c.Step(func() {
		message := "exec started"
		if c.Inherited != nil {
			message = "exec goes on"
			running, err = a.cfg.Inherited.command(c)
		} else {
			running, err = a.startCommand(one, c)
		}
		if err == nil {
			log.Info(message)
			a.commands.Store(c, running)
		}
	})
	return running, err
}

// startCommand starts a command beside a run. The run is nil if it has ended.
func (a *Agent) startCommand(one *run, c *client.Command) (*command, error) {
	order := c.Order
	if !a.cfg.AllowExec && order.GetLaunch() == "" {
		return nil, errors.New("its host refuses exec")
	}
	if one == nil {
		return nil, errors.New("it has ended")
	}
	spec, err := one.program.Beside() // the rank's user, variables, limits and container
	if err == nil {
		err = a.enterAsGuest(&spec, one)
	}
	if err != nil {
		return nil, err
	}
	if order.GetLaunch() != "" {
		order, err = a.asDelivery(one, spec, order) // a launch of mpirun, which the rank itself carries out
	} else if order.GetSsh() {
		order, err = asSSHServer(one, spec, order)
	}
	if err != nil {
		return nil, err
	}
	if spec.Container != nil {
		spec.Env = append(rankenv.Delete(spec.Env, "SHELL"), "SHELL="+spec.Container.Shell)
	}
	// The command has its own mark, so that the death of its keeper kills no process of the rank.
	mark := rankenv.Mark(c.Rank.Number, rand.Text())
	spec.Env = a.fence.presentNumbers(spec, one.rank.Order) // the GPUs may have been renumbered
	spec = keepingVariables(commandSpec(spec, order, mark)) // uses bash if sh would drop variables
	if order.GetSsh() {
		spec.Env = a.withSSHSettings(spec.Env, one, order)
	}
	spec.StartBy = keeper.Uptime() // read first, so that a delay makes the deadline earlier
	spec.StartBy += c.StartWithin()
	streams, files, err := openCommandStreams(order, spec.User)
	if err != nil {
		return nil, fmt.Errorf("open the files of the command: %w", err)
	}
	program, err := new(keeper.Starter).Start(spec, mark, files) // the keepers that are ready are for ranks
	if err != nil {
		streams.close()
		return nil, fmt.Errorf("start a keeper: %w", err)
	}
	return &command{program: program, streams: streams, mark: mark}, nil
}

// commandSpec completes the Spec that a command has inherited from its rank.
func commandSpec(spec keeper.Spec, order *musterv1.ExecSpawn, mark string) keeper.Spec {
	spec.Program, spec.Args = "/bin/sh", []string{"-c", shellScript, scriptName}
	if command := order.GetCommand(); len(command) > 0 {
		spec.Program, spec.Args = string(command[0]), nil
		for _, arg := range command[1:] {
			spec.Args = append(spec.Args, string(arg))
		}
	}
	if order.GetLaunch() == "" { // only the processes of mpirun belong to the training
		spec.Env = rankenv.Delete(spec.Env, collectives.SocketVariable)
	}
	spec.Env = append(rankenv.Delete(spec.Env, rankOnlyVariables...), mark)
	spec.StopSignal = syscall.SIGTERM
	spec.SignalGroup = true
	spec.Grace = commandGrace
	if terminal := order.GetTerminal(); terminal != nil {
		spec.Env = append(rankenv.Delete(spec.Env, "TERM", "LINES", "COLUMNS"), "TERM="+cmp.Or(terminal.GetTerm(), "dumb"))
		spec.StopSignal = syscall.SIGHUP // interactive shells ignore SIGTERM
	}
	return spec
}

// commandExit returns the exit of a command. It is Aborted if the rank or the host has caused it.
func commandExit(status keeper.Status, rankEnded <-chan struct{}) *musterv1.ExecExit {
	if status.Signal == uint32(syscall.SIGKILL) || !status.Started {
		delay := newsAfterFailure
		if status.Started && !status.HostFault {
			delay = newsAfterKill
		}
		select {
		case <-rankEnded:
			return &musterv1.ExecExit{Aborted: true, Failure: "the rank has ended, and the command with it"}
		case <-time.After(delay):
		}
	}
	if status.Late || status.HostFault {
		return &musterv1.ExecExit{Aborted: true, Failure: cmp.Or(status.Failure, "its host has ended the command")}
	}
	return &musterv1.ExecExit{Code: status.Code, Signal: status.Signal, Failure: status.Failure}
}
