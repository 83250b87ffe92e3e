package inprocess

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Short names of the values that tests compare most.
const (
	AwaitingCreation = musterv1.Status_STATUS_AWAITING_CREATION
	Pending          = musterv1.Status_STATUS_PENDING
	Live             = musterv1.Status_STATUS_LIVE
	Starting         = musterv1.Status_STATUS_STARTING
	Unhealthy        = musterv1.Status_STATUS_UNHEALTHY
	Stopping         = musterv1.Status_STATUS_STOPPING
	Stopped          = musterv1.Status_STATUS_STOPPED
	Failed           = musterv1.Status_STATUS_FAILED
	Completed        = musterv1.Status_STATUS_COMPLETED

	Alive   = musterv1.Health_HEALTH_ALIVE
	Expired = musterv1.Health_HEALTH_EXPIRED

	Worker = musterv1.Role_ROLE_WORKER
)

// View returns the whole state, ended worlds included, as the leader has it.
func (c *Cluster) View() *musterv1.ViewResponse {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	v, err := c.viewClient().Cluster().ViewAll(ctx, &musterv1.ViewRequest{IncludeEnded: true})
	if err != nil {
		c.t.Fatalf("view: %v", err)
	}
	return v
}

func (c *Cluster) viewClient() *client.Client {
	if c.viewer == nil {
		c.viewer = c.Client()
	}
	return c.viewer
}

// World returns the newest generation of a world, or nil if there is none.
func (c *Cluster) World(world string) *musterv1.WorldView {
	c.t.Helper()
	var newest *musterv1.WorldView
	for _, w := range c.View().Worlds {
		if w.World == world && (newest == nil || w.Generation > newest.Generation) {
			newest = w
		}
	}
	return newest
}

// Condition returns the condition of the newest generation of a world.
func (c *Cluster) Condition(world string) *musterv1.Condition {
	c.t.Helper()
	return c.World(world).GetCondition()
}

// Status returns the status of the newest generation of a world.
func (c *Cluster) Status(world string) musterv1.Status {
	c.t.Helper()
	return c.Condition(world).GetStatus()
}

// Proc returns a member of a world, or nil if it is not there.
func (c *Cluster) Proc(world string, rank uint32) *musterv1.ProcView {
	c.t.Helper()
	for _, p := range c.World(world).GetProcs() {
		if p.Proc.Rank == rank {
			return p
		}
	}
	return nil
}

// Host returns a host of the pool, or nil if it is not there.
func (c *Cluster) Host(name string) *musterv1.HostView {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	r, err := c.viewClient().Cluster().Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{name}})
	if err != nil {
		c.t.Fatalf("hosts: %v", err)
	}
	if len(r.Hosts) == 0 {
		return nil
	}
	return r.Hosts[0]
}

// Health returns the health of a worker.
func (c *Cluster) Health(world string, rank uint32) musterv1.Health {
	c.t.Helper()
	return c.Proc(world, rank).GetHealth()
}

// AwaitStatus waits until the newest generation of a world has a status.
func (c *Cluster) AwaitStatus(world string, want musterv1.Status) {
	c.t.Helper()
	c.Eventually(fmt.Sprintf("%s to be %v", world, want), func() bool { return c.Status(world) == want })
}

// AwaitExpiry waits until a member of a world has expired.
func (c *Cluster) AwaitExpiry(world string, rank uint32) {
	c.t.Helper()
	c.Eventually(fmt.Sprintf("rank %d of %s to expire", rank, world), func() bool { return c.Health(world, rank) == Expired })
}

// AwaitLoss waits until a host is lost.
func (c *Cluster) AwaitLoss(host string) {
	c.t.Helper()
	c.Eventually("the loss of host "+host, func() bool { return c.Host(host).GetHealth() == Expired })
}

// NonceOf returns the nonce of the join that made a member, which a test needs to open a session
// for it. It returns zeros if p is not the current incarnation.
func (c *Cluster) NonceOf(p *musterv1.ProcRef) []byte {
	c.t.Helper()
	var file []byte
	var err error
	read := c.Leader().Node.System().Read(context.Background(), true, func(st *fsm.State) { file, err = fsmtest.Encode(st) })
	if read != nil || err != nil {
		c.t.Fatalf("nonce of %v: %v, %v", p, read, err)
	}
	records, _, _ := fsmtest.Records(file)
	for _, b := range records {
		r := &musterv1.Record{}
		if err := proto.Unmarshal(b, r); err != nil {
			c.t.Fatalf("nonce of %v: %v", p, err)
		}
		proc := cmp.Or(r.GetProc(), r.GetDetached())
		if proc.GetProc().GetIncarnation() == p.GetIncarnation() && len(proc.GetNonce()) > 0 {
			return proc.Nonce
		}
	}
	return make([]byte, 16)
}
