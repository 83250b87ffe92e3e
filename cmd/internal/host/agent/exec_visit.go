package agent

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/slurm"
	"muster/cmd/internal/sys/peer"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A visit is an exec through which srun reaches a batch job from outside: see batchnode/visit.go.
// It is a command without a program, whose input and output are one socket to the job's head.

const (
	featureSrun = slurm.FeatureSrun
	// headTimeout is how long the head may take to connect. It needs no other node for that.
	headTimeout = 30 * time.Second
	// maxSubmittedNames is in bytes. It keeps a node's Config far below Linux's bound for a variable.
	maxSubmittedNames = 16 << 10
)

func isVisit(order *musterv1.ExecSpawn) bool {
	command := order.GetCommand()
	return len(command) == 1 && string(command[0]) == batchnode.VisitCommand && order.GetLaunch() == ""
}

// describeVisits adds to a node's Config what it needs for visits.
func (a *Agent) describeVisits(cfg *batchnode.Config, order *musterv1.SpawnOrder) {
	cfg.Own.TakesVisits = a.cfg.AllowExec
	if !a.cfg.AllowExec || cfg.Rank != 0 {
		return
	}
	explicit := slices.Clone(cfg.Secrets)
	for _, v := range order.GetExec().GetVariables() {
		explicit = append(explicit, v.GetKey())
	}
	size := 0
	for pair := range strings.SplitSeq(string(order.GetEnvironment().GetVariables()), "\x00") {
		name, _, isPair := strings.Cut(pair, "=")
		size += len(name)
		if isPair && size <= maxSubmittedNames && !slices.Contains(explicit, name) {
			cfg.Submitted = append(cfg.Submitted, name)
		}
	}
}

// visit copies bytes between a caller and the head, until one of them has gone.
func (a *Agent) visit(ctx context.Context, one *run, c *client.Command) *musterv1.ExecExit {
	running, err := a.openVisit(ctx, one, c)
	if err != nil {
		return &musterv1.ExecExit{Aborted: true, Failure: err.Error()}
	}
	streams := running.streams
	defer a.commands.Delete(c)
	defer streams.close()
	defer context.AfterFunc(ctx, func() { _ = streams.stdout.SetDeadline(time.Now()) })()
	streams.relay(c)
	streams.copying.Wait()
	notice := noticeOfVisit(c, batchnode.AgentAddress{})
	notice.ExecHasEnded = errors.Is(context.Cause(ctx), client.ErrExecEnded)
	if notice.ExecHasEnded && notice.Guest.Lease != "" && one != nil { // else the head would await its return
		one.program.Tell(notice.Line())
	}
	exit := &musterv1.ExecExit{}
	c.Finish(exit) // before the socket closes, since a reload may still pass it on
	return exit
}

func noticeOfVisit(c *client.Command, address batchnode.AgentAddress) batchnode.Notice {
	claim := c.Order.GetClaim()
	guest := batchnode.Guest{Owner: claim.GetOwner().GetName(), Lease: hex.EncodeToString(claim.GetLease())}
	return batchnode.Notice{Visitor: &address, Guest: guest, Exec: hex.EncodeToString(claim.GetKey())}
}

// openVisit connects to the head, or takes the socket over from the agent before this one.
func (a *Agent) openVisit(ctx context.Context, one *run, c *client.Command) (*command, error) {
	if c.Inherited != nil {
		return a.openCommand(one, c, a.log.With("caller", c.Order.GetCaller()))
	}
	if err := a.checkVisit(one); err != nil {
		return nil, err
	}
	socket, err := a.awaitHead(ctx, one, c) // not within a Step, which would hold up a reload
	if err != nil {
		return nil, err
	}
	// No process has the mark. An older agent that inherits the command looks for it.
	running := &command{streams: &commandStreams{stdin: socket, stdout: socket}, mark: rankenv.Mark(c.Rank.Number, rand.Text())}
	c.Step(func() { a.commands.Store(c, running) })
	one.log.Info("srun has entered the job", "caller", c.Order.GetCaller())
	return running, nil
}

// checkVisit refuses a visit to a run, which is nil if it has ended.
func (a *Agent) checkVisit(one *run) error {
	switch {
	case !a.cfg.AllowExec:
		return errors.New("its host refuses exec")
	case one == nil:
		return errors.New("it has ended")
	case !isBatchNode(one.rank.Order):
		return fmt.Errorf("only a job of sbatch, salloc or srun has steps; use 'muster exec %s'", one.rank.Order.GetProc().GetWorld())
	}
	spec, err := one.program.Spec()
	if err == nil && !batchnode.TakesVisits(spec.Env) {
		return errors.New("the agent of its host had --no-exec or an older release when it began; use 'muster exec'")
	}
	return err
}

// awaitHead asks the node of a run to connect, and returns that socket.
func (a *Agent) awaitHead(ctx context.Context, one *run, c *client.Command) (*os.File, error) {
	address := batchnode.AgentAddress{Socket: "@muster-visit-" + rand.Text(), PID: os.Getpid(), User: uint32(os.Geteuid())}
	listener, err := a.machine.ListenUnix(address.Socket)
	if err != nil {
		return nil, fmt.Errorf("listen for its first node: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	go func() {
		select {
		case <-ctx.Done():
		case <-one.done:
		}
		_ = listener.Close()
	}()
	one.program.Tell(noticeOfVisit(c, address).Line())
	for {
		conn, err := listener.AcceptUnix()
		if err != nil {
			return nil, fmt.Errorf("its first node has ended, or does not answer; see 'muster explain %s'", one.rank.Order.GetProc().GetWorld())
		}
		pid, _, err := peer.Of(conn)
		if err != nil || !one.program.IsParentOf(pid) { // anyone on the machine can connect
			_ = conn.Close()
			continue
		}
		_ = conn.SetWriteBuffer(batchnode.SocketBuffer) // the default is rarely larger
		socket, err := conn.File()
		_ = conn.Close()
		return socket, err
	}
}
