package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/members"
	musterv1 "muster/proto/muster/v1"
)

// onCluster calls do with three new servers, which get more flags, and with a client of them.
func onCluster(ctx context.Context, limit time.Duration, flags []string,
	do func(context.Context, *cluster.Cluster, *members.Client) error,
) error {
	return onClusterOf(ctx, muster, limit, flags, do)
}

// onClusterOf is onCluster with another binary.
func onClusterOf(ctx context.Context, binary string, limit time.Duration, flags []string,
	do func(context.Context, *cluster.Cluster, *members.Client) error,
) error {
	return cluster.Run(ctx, binary, limit, func(ctx context.Context, c *cluster.Cluster) error {
		c.Flags, c.Insecure = flags, slices.Contains(flags, "--insecure")
		if err := c.Start(ctx); err != nil {
			return err
		}
		operator, err := c.Operator(ctx)
		if err != nil {
			return err
		}
		m, err := members.Dial(ctx, operator)
		if err != nil {
			return err
		}
		defer m.Disconnect()
		return do(ctx, c, m)
	})
}

// startAgents starts n agents with their state below dir, and waits until they have joined. After
// an error it also returns those that run.
func startAgents(ctx context.Context, c *cluster.Cluster, n int, dir string, flags ...string) ([]*local.Process, error) {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprint("agent", i))
	}
	return startNamedAgents(ctx, c, names, dir, flags...)
}

// startNamedAgents is startAgents with the names of their machines.
func startNamedAgents(ctx context.Context, c *cluster.Cluster, names []string, dir string, flags ...string) (agents []*local.Process, err error) {
	for _, name := range names {
		args := []string{"host", "--servers", strings.Join(c.Addresses, ","), "--machine", name, "--state-dir", filepath.Join(dir, name)}
		agent, err := c.Group.Start(name, exec.Command(c.Muster, append(args, flags...)...))
		if err != nil {
			return agents, err
		}
		agents = append(agents, agent)
	}
	return agents, c.Await(ctx, "the agents", func(ctx context.Context) (bool, error) {
		pool, err := c.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{})
		isAway := func(h *musterv1.HostView) bool { return h.Health != musterv1.Health_HEALTH_ALIVE }
		return len(slices.DeleteFunc(pool.GetHosts(), isAway)) == len(names), err
	})
}
