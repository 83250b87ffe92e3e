package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/bench/flood"
	"muster/cmd/testing/rig"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// overloadConfig is for the measurement of floods. ann, of the team vision, floods a full pool in
// which her jobs wait, while another person makes small writes.
type overloadConfig struct {
	binary, only string
	queued       int
	callers      int
	duration     time.Duration
}

// floodTasks is the size of ann's array, and of the pool.
const floodTasks = 64

// floodTimeLimit outlasts the benchmark, and gives the forecast the whole queue to work on.
const floodTimeLimit = 2 * time.Hour

func (cfg *overloadConfig) flags() *flag.FlagSet {
	flags := flag.NewFlagSet("overload", flag.ExitOnError)
	flags.StringVar(&cfg.binary, "binary", muster, "the binary of the servers")
	flags.StringVar(&cfg.only, "only", "", "regular expression for the floods to measure, such as 'list team|etcd'")
	flags.IntVar(&cfg.queued, "queued", 10_000, "number of waiting jobs")
	flags.IntVar(&cfg.callers, "callers", 0, "number of callers; 0 for 1, 10 and 100 times as many as saturate the leader")
	flags.DurationVar(&cfg.duration, "duration", 4*time.Second, "duration of each measurement")
	return flags
}

const floodColumns = "%-18s %7v %8v %6v | %5v %6v %6v %9v | %v\n"

func printFlood(name string, r flood.Result, memory string) {
	fmt.Printf(floodColumns, name, r.Callers, rig.Number(r.Rate), r.Failed,
		rig.Number(r.IdleP50), rig.Number(r.Writes.P50), rig.Number(r.Writes.P99), r.UntilRecovery.Milliseconds(), memory)
}

func (cfg *overloadConfig) run(ctx context.Context) error {
	only, err := regexp.Compile(cfg.only)
	if err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	fmt.Println("The flood's calls | the other person's writes, in ms | the leader's memory")
	fmt.Printf(floodColumns, "FLOOD", "CALLERS", "CALLS/S", "FAILED", "IDLE", "P50", "P99", "RECOVERY", "MIB")
	if only.MatchString("range etcd") { // first, while this process is not pinned
		var results []flood.Result
		if err := runJSON(ctx, &results, etcd, "-duration", cfg.duration.String(), "overload"); err != nil {
			return err
		}
		for _, r := range results {
			printFlood("range etcd", r, "")
		}
	}
	flags := []string{"--report-interval", "2s", "--lease", "10s", "--start-timeout", "2h"}
	return onClusterOf(ctx, cfg.binary, time.Hour, flags, func(ctx context.Context, c *cluster.Cluster, _ *members.Client) error {
		scene, err := newFloodScene(ctx, c, cfg.queued)
		if err != nil {
			return err
		}
		var pids []int
		for _, s := range scene.servers {
			pids = append(pids, s.Process.PID())
		}
		if err := flood.Pin(pids[0], pids[1:]...); err != nil {
			return err
		}
		for _, kind := range floodKinds {
			for _, source := range scene.sources {
				if only.MatchString(kind.name + " " + source.name) {
					err = errors.Join(err, scene.measure(ctx, kind.name, source, cfg))
				}
			}
		}
		return err
	})
}

type floodScene struct {
	c       *cluster.Cluster
	servers []*cluster.Server // the leader first
	sources []floodSource
}

// floodSource is who floods, as seen by the person who writes.
type floodSource struct {
	name   string
	tokens []string
	writer *client.Cluster
}

// passTaker is a host that hands over the passes of its ranks.
type passTaker struct {
	simulated
	passes chan string
}

func (h passTaker) Spawn(r *client.Rank) {
	r.Started()
	h.passes <- r.Order.GetPass()
}

func newFloodScene(ctx context.Context, c *cluster.Cluster, queued int) (*floodScene, error) {
	ann, annErr := invitePerson(ctx, c, "ann", "vision")
	colleague, colleagueErr := invitePerson(ctx, c, "cat", "vision")
	stranger, strangerErr := invitePerson(ctx, c, "bob", "audio")
	leader, leaderErr := c.Leader(ctx)
	if err := errors.Join(annErr, colleagueErr, strangerErr, leaderErr); err != nil {
		return nil, err
	}
	limits := &musterv1.TeamLimits{DefaultTimeNs: int64(floodTimeLimit)}
	if _, err := c.Client.Cluster().SetTeam(ctx, &musterv1.SetTeamRequest{Team: "vision", Limits: limits}); err != nil {
		return nil, err
	}
	passes, err := startTasks(ctx, c, ann)
	if err != nil {
		return nil, err
	}
	var filling errgroup.Group
	filling.SetLimit(64)
	for range queued {
		filling.Go(func() error { return ann.submit(ctx) })
	}
	at := slices.Index(c.Servers, leader)
	own := []string{ann.config.Token}
	return &floodScene{
		c: c, servers: slices.Concat(c.Servers[at:], c.Servers[:at]),
		sources: []floodSource{{"team", own, stranger.api}, {"colleague", own, colleague.api}, {"array", passes, colleague.api}},
	}, filling.Wait()
}

// invitePerson returns a new user, whose client lasts as long as ctx.
func invitePerson(ctx context.Context, c *cluster.Cluster, name, team string) (*script, error) {
	config, err := c.Identity(ctx, name, &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR, Team: team})
	if err != nil {
		return nil, err
	}
	conn, err := client.New(config)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return &script{config: config, api: conn.Cluster()}, nil
}

// startTasks adds a host, fills it with an array, and returns the passes of its tasks.
func startTasks(ctx context.Context, c *cluster.Cluster, owner *script) (passes []string, err error) {
	host, taker := simulatedHost("host", floodTasks), passTaker{passes: make(chan string, floodTasks)}
	host.Host = taker
	if _, err := c.Client.Join(ctx, host); err != nil {
		return nil, err
	}
	task := &musterv1.WorldSpec{Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "true"}}
	_, err = owner.api.SubmitJob(ctx, &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
		Job: floodedArray, Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: floodTasks - 1}}},
		Roles: []*musterv1.RoleSpec{{Name: "task", World: task}},
	}})
	for err == nil && len(passes) < floodTasks {
		select {
		case pass := <-taker.passes:
			passes = append(passes, pass)
		case <-ctx.Done():
			err = fmt.Errorf("wait for the tasks of the array: %w", context.Cause(ctx))
		}
	}
	return passes, err
}

// measure prints the rows of one flood. It fails on an election, an expiry or a failed write.
func (s *floodScene) measure(ctx context.Context, kind string, source floodSource, cfg *overloadConfig) error {
	name, term := kind+" "+source.name, s.c.Term(ctx)
	plan := flood.Plan{Kind: kind, Tokens: source.tokens, Duration: cfg.duration}
	for _, server := range s.servers {
		plan.Servers = append(plan.Servers, server.Address)
	}
	counts := []int{cfg.callers}
	if cfg.callers == 0 {
		saturating, err := plan.Saturating(ctx)
		if err != nil {
			return err
		}
		counts = []int{saturating, 10 * saturating, 100 * saturating}
	}
	write := func(ctx context.Context) error { // it is logged each time, and needs no scheduler
		spec := &musterv1.WorldSpec{World: "probe-" + source.name, Shape: &musterv1.Shape{Dims: []uint32{1}}}
		_, err := source.writer.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: spec})
		return err
	}
	for _, plan.Callers = range counts {
		r, err := plan.Measure(ctx, write)
		if err != nil {
			return err
		}
		metrics, err := rig.Metrics(ctx, "http://"+plan.Servers[0])
		if err != nil {
			return err
		}
		printFlood(name, r, rig.Number(metrics[resident]/(1<<20)))
		if elections := s.c.Term(ctx) - term; elections > 0 || metrics[expiries] > 0 || r.FailedWrites > 0 {
			return fmt.Errorf("%s, %d callers: %d elections, %v expiries, %d failed writes",
				name, r.Callers, elections, metrics[expiries], r.FailedWrites)
		}
	}
	return nil
}
