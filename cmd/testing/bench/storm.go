package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/testing/rig"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// stormConfig is for the measurement of large pools through a kill of the leader.
type stormConfig struct {
	pools                     string
	busy, slots               int
	interval, lease, election time.Duration
	quiet, within             time.Duration
	hangs                     bool
}

const (
	// stormWorld is how many hosts a world of the pool runs on.
	stormWorld = 4096
	// doomedHost dies together with the leader. Its expiry shows that leases still end, and that any
	// other silent host would have expired by then.
	doomedHost = "doomed"
)

func (cfg *stormConfig) flags() *flag.FlagSet {
	f := flag.NewFlagSet("storm", flag.ExitOnError)
	f.StringVar(&cfg.pools, "pools", "4096,16384/256,32768/256,65536/256", "numbers of hosts; HOSTS/N share N connections to each server")
	f.IntVar(&cfg.busy, "busy", stormWorld, "hosts that run ranks")
	f.IntVar(&cfg.slots, "slots", 1, "ranks on each of those")
	f.DurationVar(&cfg.interval, "interval", 10*time.Second, "report interval")
	f.DurationVar(&cfg.lease, "lease", 0, "lease of the hosts; 0 = 30s, and 2m for more than 32,768")
	f.DurationVar(&cfg.election, "election-timeout", 2*time.Second, "election timeout; long, as the hosts share this machine")
	f.BoolVar(&cfg.hangs, "hang", false, "freeze the leader instead of killing it, so that it is silent as behind a cut")
	f.DurationVar(&cfg.quiet, "quiet", 5*time.Second, "how long the pool is measured before the kill")
	f.DurationVar(&cfg.within, "within", 10*time.Minute, "time limit for each pool")
	return f
}

// stormPool is a number of hosts, and of the clients that they share.
type stormPool struct{ hosts, clients int }

// lease is long enough for two cores. Hosts pause for at most a quarter of it between attempts.
func (p stormPool) lease() time.Duration {
	if p.hosts > 32768 {
		return 2 * time.Minute
	}
	return 30 * time.Second
}

func parsePools(text string) (pools []stormPool, err error) {
	for part := range strings.SplitSeq(text, ",") {
		hosts, clients, shared := strings.Cut(part, "/")
		if !shared {
			clients = hosts
		}
		h, errHosts := strconv.Atoi(hosts)
		c, errClients := strconv.Atoi(clients)
		if errHosts != nil || errClients != nil || h < 2 || c < 1 || c > h {
			return nil, fmt.Errorf("-pools: %q is no pool; give at least 2 hosts and at most as many connections, such as 4096/64", part)
		}
		pools = append(pools, stormPool{h, c})
	}
	return pools, nil
}

// stormResult is what a kill of the leader has cost.
type stormResult struct {
	cores            float64       // of all servers, before the kill
	leader, follower float64       // resident bytes before the kill
	successor        float64       // resident bytes when all hosts are back
	back, doomed     time.Duration // from the kill until all hosts are back, and until doomedHost is lost
	elections        uint64        // since the cluster began
	expired          int           // of healthy hosts, since the cluster began
	cost             stormCost     // from the kill until all hosts are back
}

// run measures each pool in a new cluster. It fails if a healthy host expires or could pause.
func (cfg *stormConfig) run(ctx context.Context) error {
	pools, err := parsePools(cfg.pools)
	if err != nil {
		return err
	}
	rows := [][]string{{"HOSTS", "CONNECTIONS", "CORES", "LEADER MiB", "FOLLOWER MiB", "NEXT LEADER MiB", "ALL BACK s", "DEAD HOST LOST s",
		"ELECTIONS", "FALSE EXPIRIES", "FALSE PAUSES", "CALLS/HOST", "HANDSHAKES/HOST", "HOSTS CPU s", "SERVERS CPU s"}}
	var failed error
	for _, pool := range pools {
		var r stormResult
		err := cluster.Run(ctx, muster, cfg.within, func(ctx context.Context, c *cluster.Cluster) (err error) {
			r, err = cfg.measure(ctx, c, pool)
			return err
		})
		if err == nil {
			rows = append(rows, []string{
				fmt.Sprint(pool.hosts), fmt.Sprint(pool.clients), rig.Number(r.cores), rig.Number(r.leader / (1 << 20)),
				rig.Number(r.follower / (1 << 20)), rig.Number(r.successor / (1 << 20)), rig.Number(r.back.Seconds()),
				rig.Number(r.doomed.Seconds()), fmt.Sprint(r.elections), fmt.Sprint(r.expired), fmt.Sprint(r.cost.lapses),
				fmt.Sprintf("%.2f", r.cost.calls/float64(pool.hosts)), fmt.Sprintf("%.2f", r.cost.handshakes/float64(pool.hosts)),
				rig.Number(r.cost.hostsCPU), rig.Number(r.cost.serversCPU),
			})
		}
		if err == nil && (r.expired > 0 || r.cost.lapses > 0) {
			err = fmt.Errorf("%d healthy hosts have expired, and %d could have paused their ranks", r.expired, r.cost.lapses)
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("pool of %d hosts: %w", pool.hosts, err))
		}
	}
	rig.Table(os.Stdout, rows)
	return failed
}

// storm is one pool in its cluster.
type storm struct {
	*stormConfig
	stormPool
	simulatedPool
}

// measure starts a cluster, fills it, and kills its leader.
func (cfg *stormConfig) measure(ctx context.Context, c *cluster.Cluster, pool stormPool) (r stormResult, err error) {
	s := &storm{stormConfig: cfg, stormPool: pool, simulatedPool: simulatedPool{c: c, began: time.Now()}}
	defer s.close()
	lease := cmp.Or(cfg.lease, pool.lease()).String()
	c.Flags = append(c.Flags, "--report-interval", cfg.interval.String(), "--lease", lease,
		"--delivery-timeout", lease, "--election-timeout", cfg.election.String())
	if err := c.Start(ctx); err != nil {
		return r, err
	}
	firstTerm := c.Term(ctx)
	doomed, err := client.New(c.Root())
	if err != nil {
		return r, err
	}
	defer doomed.Close()
	if err := s.fill(ctx, doomed); err != nil {
		return r, err
	}
	quiet, err := s.usage(ctx, cfg.quiet)
	if err != nil {
		return r, err
	}
	r.cores, r.leader, r.expired = quiet.cores, quiet.leader[resident], int(quiet.leader[expiries])
	r.follower = max(quiet.followers[0][resident], quiet.followers[1][resident])
	leader, err := c.Leader(ctx)
	if err != nil {
		return r, err
	}
	before, err := s.costAt(ctx, s.began, leader)
	if err != nil {
		return r, err
	}

	s.logf("the leader is killed; it had %.0f MiB, and the servers used %.2f cores", r.leader/(1<<20), r.cores)
	killed := time.Now()
	if err := errors.Join(cfg.fail(leader), doomed.Close()); err != nil {
		return r, err
	}
	dead := time.Now() // later acknowledgements are those of another leader
	group, waiting := errgroup.WithContext(ctx)
	group.Go(func() error {
		after, err := s.costAt(waiting, dead, leader)
		r.back, r.cost = after.at.Sub(killed), after.since(before)
		if err == nil {
			s.logf("all hosts are back")
		}
		return err
	})
	group.Go(func() error {
		err := s.awaitDoomed(waiting)
		r.doomed = time.Since(killed)
		return err
	})
	if err := group.Wait(); err != nil {
		return r, err
	}
	r.expired-- // doomedHost
	for _, server := range c.Servers {
		if server == leader {
			continue
		}
		metrics, err := rig.Metrics(ctx, "http://"+server.Address)
		if err != nil {
			return r, err
		}
		r.successor, r.expired = max(r.successor, metrics[resident]), r.expired+int(metrics[expiries])
		r.elections = max(r.elections, uint64(metrics["muster_raft_term"])-firstTerm)
	}
	return r, nil
}

// fail kills or freezes a server.
func (cfg *stormConfig) fail(server *cluster.Server) error {
	if cfg.hangs {
		return server.Process.Signal(syscall.SIGSTOP)
	}
	return server.Process.Kill()
}

// fill adds the hosts, and starts their ranks. doomedHost is the last host, and runs nothing.
func (s *storm) fill(ctx context.Context, doomed *client.Client) error {
	operator, err := s.c.Operator(ctx)
	if err != nil {
		return err
	}
	if err := s.join(ctx, rackConfig{Token: operator.Token, Clients: s.clients, Hosts: s.hosts - 1, Slots: s.slots}); err != nil {
		return err
	}
	if err := s.occupy(ctx, min(s.busy, s.hosts-1), stormWorld, s.slots); err != nil {
		return err
	}
	if _, err := doomed.Join(ctx, simulatedHost(doomedHost, 1)); err != nil {
		return err
	}
	return s.awaitConnections(ctx)
}

// awaitConnections waits until each server has the connections that clients keep in reserve.
func (s *storm) awaitConnections(ctx context.Context) error {
	for _, url := range s.c.URLs() {
		for {
			metrics, err := rig.Metrics(ctx, url)
			if err != nil {
				return err
			}
			if metrics[`muster_limited_total{limit="open_connections"}`] > 0 {
				return fmt.Errorf("a server may not open %d connections; raise ulimit -n, or share them: -pools %d/1024", s.clients, s.hosts)
			}
			if int(metrics["process_open_fds"]) >= s.clients {
				break
			}
			if err := load.Sleep(ctx, time.Second); err != nil {
				return fmt.Errorf("wait for the connections of all clients: %w", err)
			}
		}
	}
	s.logf("all servers have their connections")
	return nil
}

// awaitDoomed waits until doomedHost has expired.
func (s *storm) awaitDoomed(ctx context.Context) error {
	for {
		view, err := s.c.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{doomedHost}})
		if hosts := view.GetHosts(); len(hosts) == 1 && hosts[0].GetHealth() == musterv1.Health_HEALTH_EXPIRED {
			return nil
		}
		if ended := load.Sleep(ctx, 250*time.Millisecond); ended != nil {
			return fmt.Errorf("wait for the expiry of the dead host: %w", errors.Join(ended, err))
		}
	}
}
