package launch

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc/connectivity"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
)

// knowsEnd begins the names of the worlds by which nodes report that they know how the job has
// ended. The job's world takes no change after its end, and a new world reaches all heads with one
// write. Only a job's own cluster has such worlds, and it ends with them.
const knowsEnd = "knows-end-"

// link connects to all heads, so that close learns when they end.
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

// confirm reports to the heads that this node knows how the job has ended. A node that took no part
// does not.
func (c *jobCluster) confirm(j *job) {
	c.nodes -= j.absent
	if !j.ended {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), headsLinger)
	defer cancel()
	c.link(ctx)
	// If that fails, the heads are gone, or end after headsLinger.
	_, _ = j.cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
		Spec: &musterv1.WorldSpec{World: knowsEnd + randomHex(), Shape: &musterv1.Shape{Open: true}},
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
			if strings.HasPrefix(world.GetWorld(), knowsEnd) {
				count++
			}
		}
	})
	return count
}
