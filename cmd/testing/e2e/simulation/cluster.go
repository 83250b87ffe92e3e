package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/node"
	"muster/cmd/testing/e2e/inprocess"
	"muster/cmd/testing/e2e/workload"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// The times in which the cluster must recover, from the end of the last fault.
const (
	leaderTime   = 30 * time.Second
	progressTime = 3 * time.Minute
)

var firstServers = []string{"n1", "n2", "n3"}

// cluster is all machines of one run.
type cluster struct {
	finish func(*workload.Record) // see execute

	setup   setup
	record  *workload.Record
	network *raftnodetest.Network
	links   *raftLinks
	disks   *disks
	chance  *chance
	moments moments
	secret  *tlsconf.Secret
	hosts   []*host
	heir    atomic.Pointer[host] // has taken the name of one of the hosts; nil if none has
	users   *workload.Workload
	// admin changes the servers. No fault strikes its machine.
	admin *client.Cluster
	// changing has a value while servers are changed, which operators do one at a time.
	changing    chan struct{}
	wasReplaced atomic.Bool // some server, so the first ones are no longer the peers
	hostIsGone  atomic.Bool // one will never return
	commands    sync.Map    // the names of those that have started

	nextSecret                 atomic.Pointer[tlsconf.Secret] // nil before addSecret
	keyOfAttempt, attemptOfKey sync.Map                       // see checkKey

	mu      sync.Mutex
	servers []*server // without those that were removed
	named   int       // servers so far
	clients []string  // the machines of the workload
}

// execute runs a plan in a synctest bubble, and leaves the cluster running. It ends with a call of
// finish, which must not return. After some violations, another goroutine makes that call at once.
func execute(p plan, finish func(*workload.Record)) {
	setup, run := newSetup(p), (*cluster).executeUsual
	switch p.Variant {
	case greedyPlan:
		setup, run = setup.forGreedy(), (*cluster).executeGreedy
	case gpuPlan:
		setup, run = setup.forGPUs(), (*cluster).executeGPUs
	case pullPlan:
		setup, run = setup.forPulls(), (*cluster).executePulls
	case batchPlan:
		setup, run = setup.forBatch(), (*cluster).executeBatch
	case holdPlan:
		setup, run = setup.forHolds(), (*cluster).executeHolds
	case cutPlan:
		setup, run = setup.forCuts(), (*cluster).executeCuts
	case allocationPlan:
		setup, run = setup.forBatch(), (*cluster).executeAllocations
	}
	c := newCluster(p.Seed, setup, finish)
	go c.compareReplicas()
	if !eventually(leaderTime, func() bool { return c.leader() != nil }) {
		c.record.Failf(workload.Progress, time.Now(), nil, "a new cluster has no leader after %v", leaderTime)
		finish(c.record)
	}
	c.noteFirstRules()
	users := workload.Config{
		Seed: p.Seed, Record: c.record, Connect: c.connect, Hosts: c.setup.hosts, Lease: lease, Program: []string{"act"}, Restores: c.setup.restores,
		ConnectAs: c.connectAs(), Uploads: true, Images: true, Starts: true, Cuts: cuts, IsOff: c.isOff,
	}
	if !setup.keepFollowsJob {
		users.Keep = keep
	}
	run(c, p, users)
	c.record.CheckOneWriter()
	c.checkPauses()
	finish(c.record)
}

func (c *cluster) executeUsual(p plan, users workload.Config) {
	c.users = workload.Start(users)
	striking, cancel := context.WithTimeout(context.Background(), faultTime)
	defer cancel()
	var faults, calling sync.WaitGroup
	calling.Go(func() { c.carryStreams(striking, p.Seed) })
	for _, f := range p.Faults {
		faults.Go(func() { c.strike(striking, f) })
	}
	<-striking.Done()
	c.checkLeader()
	// An operator may still be changing servers, or wait for ever for a service that does not stop.
	const longestFault = 15 * time.Minute
	overdue := time.AfterFunc(longestFault, func() {
		c.record.Failf(workload.Progress, time.Now(), nil, "a fault has not ended after %v", longestFault)
		c.finish(c.record)
	})
	faults.Wait()
	overdue.Stop()
	c.record.Notef("", "the faults have ended")
	c.users.Finish(progressTime)
	calling.Wait()
	c.checkLeftovers()
	c.checkConverged()
}

func newCluster(seed uint64, setup setup, finish func(*workload.Record)) *cluster {
	c := &cluster{
		setup: setup, record: workload.NewRecord(), chance: &chance{random: rand.New(rand.NewPCG(seed, chanceStream))},
		secret: tlsconf.NewSecret(), changing: make(chan struct{}, 1), network: raftnodetest.NewNetwork(),
	}
	c.network.Unbounded, c.record.OnReach = true, c.moments.pass
	c.record.Notef("setup", "%+v", setup)
	c.network.SetDelay(c.setup.networkDelay)
	c.links = newRaftLinks(seed, c.record)
	c.network.SetTaps(c.links.newTap)
	c.finish = finish
	c.disks = newDisks(c.record, finish)
	for range firstServers {
		c.addServer(c.setup.rules)
	}
	for _, offer := range c.setup.hosts {
		h := c.newHost(offer.Name, offer)
		c.hosts = append(c.hosts, h)
		go h.supervise(h.run)
	}
	c.admin = c.newClient(c.newSockets("admin")).Cluster()
	return c
}

// newHost returns a machine that does not run yet. It takes the name of the offer from any other.
func (c *cluster) newHost(machineName string, offer workload.Host) *host {
	return &host{
		machine: machine{name: machineName, cluster: c}, offer: offer, ports: map[string]bool{},
		pages: map[keeper.LeaseID]*keeper.Lease{}, drift: (c.chance.intN(3) - 1) * maxDrift,
	}
}

// allHosts includes a machine that has taken a name.
func (c *cluster) allHosts() []*host {
	if heir := c.heir.Load(); heir != nil {
		return append(slices.Clone(c.hosts), heir)
	}
	return c.hosts
}

// isOff is workload.Config.IsOff. The operator leaves the keepers of an abandoned host their
// --keep.
func (c *cluster) isOff(name string) bool {
	h := c.gpuHost(name)
	return h.isAbandoned.Load() && len(h.running()) == 0
}

func (c *cluster) addServer(rules uint32) *server {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.named++
	s := &server{machine: machine{name: fmt.Sprint("n", c.named), cluster: c}, joins: c.named > len(firstServers)}
	s.Peer = inprocess.PeerAt(s.name)
	s.rules.Store(rules)
	c.servers = append(c.servers, s)
	go s.supervise(s.run)
	return s
}

// dropServer takes a server away for ever.
func (c *cluster) dropServer(s *server) {
	s.powerOff()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.servers = slices.DeleteFunc(c.servers, func(other *server) bool { return other == s })
}

func (c *cluster) allServers() []*server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.servers)
}

// addresses returns those that an operator would configure now.
func (c *cluster) addresses() (all []string) {
	for _, s := range c.allServers() {
		all = append(all, s.Address)
	}
	return all
}

// leader returns the server that leads in the highest term; nil if none leads.
func (c *cluster) leader() *server {
	return inprocess.LeaderOf(c.allServers(), func(s *server) *node.Node { return s.node.Load() })
}

// keys returns nil for an open cluster.
func (c *cluster) keys() *tlsconf.Keyring {
	if !c.setup.secured {
		return nil
	}
	if next := c.nextSecret.Load(); next != nil {
		return tlsconf.NewKeyring(c.secret, next)
	}
	return tlsconf.NewKeyring(c.secret)
}

func (c *cluster) newSockets(machine string) *raftnodetest.Sockets {
	return c.network.NewSockets(inprocess.PeerAt(machine).Address)
}

func (c *cluster) newClient(s *raftnodetest.Sockets) *client.Client {
	return c.newClientAs(client.Config{Keys: c.keys(), Insecure: !c.setup.secured}, s.Dial)
}

func (c *cluster) newClientAs(cfg client.Config, dial func(context.Context, string) (net.Conn, error)) *client.Client {
	cfg.Servers, cfg.Dial = c.addresses(), dial
	cl, err := client.New(cfg)
	if err != nil {
		panic(fmt.Sprintf("make a client: %v", err))
	}
	return cl
}

// connect is workload.Config.Connect.
func (c *cluster) connect(machine string) *client.Client {
	c.mu.Lock()
	if !slices.Contains(c.clients, machine) {
		c.clients = append(c.clients, machine)
	}
	c.mu.Unlock()
	return c.newClient(c.newSockets(machine))
}

// connectAs returns workload.Config.ConnectAs. An open cluster knows no callers, and so no teams.
func (c *cluster) connectAs() func(machine, token string) *client.Client {
	if !c.setup.secured {
		return nil
	}
	return func(machine, token string) *client.Client {
		return c.newClientAs(client.Config{Token: token}, c.newSockets(machine).Dial)
	}
}

func (c *cluster) clientMachines() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Sorted(slices.Values(c.clients))
}
