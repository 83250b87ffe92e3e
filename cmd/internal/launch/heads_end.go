package launch

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc/connectivity"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
)

// confirmationPrefix begins the names of marker worlds. Each node creates an empty marker world to
// confirm that it knows the job's outcome, and the heads count the markers before they exit. The
// job's own world cannot record this, since an ended world accepts no change. Markers exist only in
// a job's own cluster, and vanish with it.
const confirmationPrefix = "knows-end-"

// link connects to all heads, so that close can detect when they exit.
func (c *jobCluster) link(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	for _, head := range c.heads {
		link, err := c.access.NewConn(head.Address)
		if err != nil {
			continue
		}
		link.Connect()
		c.links = append(c.links, link)
	}
	for _, link := range c.links {
		state := link.GetState()
		for state == connectivity.Idle || state == connectivity.Connecting {
			if !link.WaitForStateChange(ctx, state) {
				break
			}
			state = link.GetState()
		}
	}
}

// confirm creates this node's marker world, if the node knows the job's outcome. It also stops
// expecting markers from absent nodes.
func (c *jobCluster) confirm(j *job) {
	c.nodes -= j.absent
	if !j.ended {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), headsLinger)
	defer cancel()
	c.link(ctx)
	// An error is harmless: the heads are gone already, or exit after headsLinger.
	_, _ = j.cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
		Spec: &musterv1.WorldSpec{World: confirmationPrefix + randomHex(), Shape: &musterv1.Shape{Open: true}},
	})
}

// close ends the server of this process when all nodes know how the job has ended, and waits for
// the other heads to end. Otherwise the next job of the same name could meet them.
func (c *jobCluster) close() {
	c.closeOwn()
	ctx, cancel := context.WithTimeout(context.Background(), headsLinger)
	defer cancel()
	for _, link := range c.links {
		link.WaitForStateChange(ctx, connectivity.Ready) // returns at once if the head has ended
		_ = link.Close()
	}
}

// closeOwn ends the server of this process, if it is a head. If the cluster has had a leader, it
// first waits up to headsLinger for all nodes to confirm the end.
func (c *jobCluster) closeOwn() {
	if c.own == nil {
		return
	}
	began := time.Now()
	for c.ready && time.Since(began) < headsLinger {
		if c.confirmed() >= c.nodes {
			time.Sleep(headsSettle)
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	(&node.Local{Nodes: []*node.Node{c.own}}).Close()
}

// confirmed counts the nodes that know how the job has ended. It reads the state of this head,
// since the others may have ended.
func (c *jobCluster) confirmed() (count int) {
	c.own.Read(func(at node.StateAt) {
		view, _ := at.State.View(&musterv1.ViewRequest{OmitProcs: true})
		for _, world := range view.GetWorlds() {
			if strings.HasPrefix(world.GetWorld(), confirmationPrefix) {
				count++
			}
		}
	})
	return count
}
