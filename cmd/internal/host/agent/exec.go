package agent

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"syscall"
	"time"

	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A command of `muster exec` runs below a keeper of its own, without a directory. So it ends with
// the agent, with all its processes, and nothing that it does counts as an act of the rank.

const (
	featureExec = "exec"
	// commandGrace is how long a command has to end when its caller has gone.
	commandGrace = 2 * time.Second
	// A command that was killed, or could not start, waits for news that its rank has ended. The
	// keeper of a rank kills its whole control group and cleans up before it reports that.
	newsAfterKill, newsAfterFailure = 5 * time.Second, 500 * time.Millisecond
)

// rankOnlyVariables would let a command report the progress of the rank, or join in its place.
var rankOnlyVariables = []string{"MUSTER_PROGRESS", "MUSTER_TOKEN"}

// shellScript runs the shell of the present user. An account of a service has none, and gets bash.
// getent also finds the users of LDAP. With arguments it runs those instead, and only sets SHELL.
const shellScript = `for shell in "$( (getent passwd "$(id -u)" | cut -d: -f7) 2>/dev/null)" /bin/bash /bin/sh; do
	case $shell in */nologin | */false) continue ;; esac
	[ -x "$shell" ] && SHELL=$shell exec "${@:-$shell}"
done`

// Exec implements client.ExecHandler.
func (a *Agent) Exec(ctx context.Context, c *client.Command) *musterv1.ExecExit {
	one := a.run(c.Rank.Number)
	program, streams, err := a.startCommand(one, c)
	if err != nil {
		return &musterv1.ExecExit{Aborted: true, Failure: err.Error()}
	}
	log := a.logOf(c.Rank).With("caller", c.Order.GetCaller())
	log.Info("exec started")
	a.commands.Store(program, nil)
	defer a.commands.Delete(program)
	defer program.Close()
	defer streams.close()
	defer context.AfterFunc(ctx, func() { program.StopNow(commandGrace) })()
	streams.relay(c)
	ended := make(chan struct{})
	go func() {
		select {
		case <-one.done:
			program.Kill() // the next run may need its devices
		case <-ended:
		}
	}()
	status, _ := program.Wait(nil) // it fails only after Close
	close(ended)
	exit := commandExit(status, one)
	log.Info("exec ended", "code", status.Code, "signal", status.Signal, "failure", exit.GetFailure())
	if status.Left != "" {
		log.Error("an exec left processes that this agent may not end: end them by hand", "left", status.Left)
	}
	streams.drain()
	return exit
}

// stopCommands does not wait. A command that splices from a dead mount holds the lock of its
// pipe, and a thread that reads that pipe keeps the agent from replacing itself.
func (a *Agent) stopCommands() {
	for program := range a.commands.Range {
		program.(*keeper.Program).Stop(commandGrace, "the agent of its host is being replaced")
	}
}

// startCommand starts a command beside a run, which may be nil.
func (a *Agent) startCommand(one *run, c *client.Command) (*keeper.Program, *commandStreams, error) {
	order := c.Order
	if !a.cfg.AllowExec && order.GetLaunch() == "" {
		return nil, nil, errors.New("its host refuses exec")
	}
	if one == nil {
		return nil, nil, errors.New("it has ended")
	}
	rank, local := one.program.(*keeper.Program)
	if !local {
		return nil, nil, errors.New("its host cannot run commands")
	}
	spec, err := rank.Beside()
	if err != nil {
		return nil, nil, err
	}
	if order.GetLaunch() != "" {
		order, err = a.asDelivery(one, order)
	} else if order.GetSsh() {
		order, err = asSSHServer(one, order)
	}
	if err != nil {
		return nil, nil, err
	}
	mark := rankenv.Mark(c.Rank.Number, rand.Text()) // after the death of its keeper, only the command is killed
	spec = commandSpec(spec, order, mark)
	spec.StartBy = keeper.Uptime() // read first, so that a delay makes the deadline earlier
	spec.StartBy += c.StartWithin()
	streams, files, err := openCommandStreams(order, spec.User)
	if err != nil {
		return nil, nil, fmt.Errorf("open the files of the command: %w", err)
	}
	program, err := new(keeper.Starter).Start(spec, mark, files) // the keepers that are ready are for ranks
	if err != nil {
		streams.close()
		return nil, nil, fmt.Errorf("start a keeper: %w", err)
	}
	return program, streams, nil
}

// commandSpec completes the Spec of a guest.
func commandSpec(spec keeper.Spec, order *musterv1.ExecSpawn, mark string) keeper.Spec {
	spec.Program, spec.Args = "/bin/sh", []string{"-c", shellScript}
	if command := order.GetCommand(); len(command) > 0 {
		spec.Program, spec.Args = string(command[0]), nil
		for _, arg := range command[1:] {
			spec.Args = append(spec.Args, string(arg))
		}
	}
	spec.Env = append(rankenv.Delete(spec.Env, rankOnlyVariables...), mark)
	spec.StopSignal, spec.SignalGroup, spec.Grace = syscall.SIGTERM, true, commandGrace
	if terminal := order.GetTerminal(); terminal != nil {
		spec.Env = append(rankenv.Delete(spec.Env, "TERM", "LINES", "COLUMNS"), "TERM="+cmp.Or(terminal.GetTerm(), "dumb"))
		spec.StopSignal = syscall.SIGHUP // interactive shells ignore SIGTERM
	}
	return spec
}

// commandExit tells the command's own end from one that its rank or its host has caused.
func commandExit(status keeper.Status, beside *run) *musterv1.ExecExit {
	if status.Signal == uint32(syscall.SIGKILL) || !status.Started {
		delay := newsAfterFailure
		if status.Started && !status.HostFault {
			delay = newsAfterKill
		}
		select {
		case <-beside.done:
			return &musterv1.ExecExit{Aborted: true, Failure: "the rank has ended, and the command with it"}
		case <-time.After(delay):
		}
	}
	if status.Late || status.HostFault {
		return &musterv1.ExecExit{Aborted: true, Failure: cmp.Or(status.Failure, "its host has ended the command")}
	}
	return &musterv1.ExecExit{Code: status.Code, Signal: status.Signal, Failure: status.Failure}
}
