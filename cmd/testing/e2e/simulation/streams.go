package simulation

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"muster/cmd/testing/e2e/workload"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	streams       workload.Check     = "streams" // a command starts once, and no byte is lost, doubled or reordered
	streamResumed workload.Situation = "a stream outlasted its leader"
)

// Exec implements client.ExecHandler. The command returns its input, and outlives its rank.
func (p *keeperHold) Exec(_ context.Context, command *client.Command) *musterv1.ExecExit {
	h, name := p.keeper.host, string(command.Order.GetCommand()[0])
	if _, again := h.cluster.commands.LoadOrStore(name, nil); again {
		h.cluster.record.Failf(streams, time.Now(), []string{h.name}, "command %s has started twice", name)
	}
	for {
		frame, err := command.Input()
		if err != nil || frame.GetEnd() {
			return &musterv1.ExecExit{Aborted: err != nil}
		}
		_, _ = command.Stdout().Write(frame.GetStdin())
	}
}

// carryStreams runs one command after another beside the newest rank, and starts none after ctx.
func (c *cluster) carryStreams(ctx context.Context, seed uint64) {
	r, cl := rand.New(rand.NewPCG(seed, execStream)), c.connect("laptop")
	defer cl.Close()
	for n := 0; ctx.Err() == nil; n++ {
		time.Sleep(time.Second)
		runs := c.record.Runs()
		if len(runs) == 0 {
			continue
		}
		run := runs[len(runs)-1]
		e, err := cl.Cluster().Exec(ctx, &musterv1.ExecStart{World: run.World, Rank: run.Rank, Command: [][]byte{fmt.Append(nil, "echo", n)}})
		if err != nil {
			continue
		}
		if err := c.echo(e, r); err != nil {
			c.record.Failf(streams, time.Now(), []string{run.World, run.Host, "laptop"}, "command echo%d: %v", n, err)
		}
	}
}

// echo returns a violation. A fault may end the command, but that must be said.
func (c *cluster) echo(e *client.Exec, r *rand.Rand) error {
	var writing sync.WaitGroup
	defer writing.Wait()
	defer e.Close()
	sent, leader := make([]byte, 1+r.IntN(400_000)), c.leader()
	_, _ = rand.NewChaCha8([32]byte{byte(r.Uint32())}).Read(sent)
	writing.Go(func() {
		for rest := sent; len(rest) > 0; time.Sleep(between(r, 0, time.Second)) {
			n, err := e.Write(rest[:min(len(rest), pick(r, 1, 100, 3000, 40_000))])
			if rest = rest[n:]; err != nil {
				return
			}
		}
		_ = e.CloseInput()
	})
	ctx, cancel := context.WithTimeout(context.Background(), faultTime+progressTime)
	defer cancel()
	for got := 0; ; {
		_, frame, err := e.Next(ctx)
		switch exit := frame.GetExit(); {
		case ctx.Err() != nil:
			return fmt.Errorf("it hangs after %d of %d bytes", got, len(sent))
		case !bytes.HasPrefix(sent[got:], frame.GetStdout()), strings.Contains(exit.GetFailure(), "broken the rules"):
			return fmt.Errorf("it has returned other bytes after %d", got)
		case err != nil, exit.GetAborted():
			c.record.Notef("laptop", "a command was cut off: %v %s", err, exit.GetFailure())
			return nil
		case exit != nil && got < len(sent):
			return fmt.Errorf("it has ended after %d of %d bytes", got, len(sent))
		case exit != nil:
			if now := c.leader(); leader != nil && now != leader {
				c.record.Reach(streamResumed, "laptop")
			}
			return nil
		}
		got += len(frame.GetStdout())
	}
}
