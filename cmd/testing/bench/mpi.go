package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	musterv1 "muster/proto/muster/v1"
)

// mpiSource appends a line for each rank to a file: the size of its job, and the times before
// MPI_Init and after a barrier. All ranks run on this machine, so they share that clock.
const mpiSource = `#include <mpi.h>
#include <stdio.h>
#include <time.h>

static long long now(void) {
	struct timespec t;
	clock_gettime(CLOCK_MONOTONIC, &t);
	return t.tv_sec * 1000000000LL + t.tv_nsec;
}

int main(int argc, char **argv) {
	int size;
	long long began = now();
	MPI_Init(&argc, &argv);
	MPI_Barrier(MPI_COMM_WORLD);
	long long passed = now();
	MPI_Comm_size(MPI_COMM_WORLD, &size);
	FILE *times = fopen(argv[1], "a");
	fprintf(times, "%d %lld %lld\n", size, began, passed);
	fclose(times);
	return MPI_Finalize();
}
`

// mpiConfig is for the comparison with MPICH's mpiexec.
type mpiConfig struct {
	rounds, hosts, perHost int
	mpicc, mpiexec         string
}

func (cfg *mpiConfig) run(ctx context.Context) error {
	return onCluster(ctx, 30*time.Minute, nil, func(ctx context.Context, c *cluster.Cluster, m *members.Client) error {
		program := filepath.Join(c.Dir, "barrier")
		compile := exec.CommandContext(ctx, cfg.mpicc, "-O2", "-x", "c", "-o", program, "-")
		compile.Stdin = strings.NewReader(mpiSource)
		if out, err := compile.CombinedOutput(); err != nil {
			return fmt.Errorf("compile with %s: %w; install mpich and libmpich-dev\n%s", cfg.mpicc, err, out)
		}
		hosts, err := cfg.startAgents(ctx, c, m)
		if err != nil {
			return err
		}
		ranks, perHost := strconv.Itoa(cfg.hosts*cfg.perHost), strconv.Itoa(cfg.perHost)
		launchers := [][]string{
			{c.Muster, "submit", "--servers", strings.Join(c.Addresses, ","), "--wait", "--procs", ranks, "--procs-per-host", perHost, "--"},
			// This launcher starts a proxy for each name on this machine, so both have the same hosts.
			{cfg.mpiexec, "-launcher", "fork", "-hosts", strings.Join(hosts, ","), "-ppn", perHost, "-n", ranks},
		}
		samples := make([][]time.Duration, len(launchers))
		for range cfg.rounds {
			for i, launcher := range launchers {
				if err := load.Sleep(ctx, idleTime); err != nil {
					return err
				}
				took, err := cfg.measure(ctx, c, launcher, program)
				if err != nil {
					return err
				}
				samples[i] = append(samples[i], took)
			}
		}
		ours, theirs := load.Summarize(samples[0]), load.Summarize(samples[1])
		load.Table(os.Stdout, [][]string{
			{fmt.Sprintf("%s RANKS ON %d HOSTS", ranks, cfg.hosts), "INIT AND BARRIER", "INIT AND BARRIER"}, {"", "p50 ms", "max ms"},
			{"muster", load.Number(ours.P50), load.Number(ours.Max)}, {"mpiexec", load.Number(theirs.P50), load.Number(theirs.Max)},
		})
		fmt.Printf("\nMuster takes %.2f times as long as mpiexec.\n", ours.P50/theirs.P50)
		return nil
	})
}

func (cfg *mpiConfig) startAgents(ctx context.Context, c *cluster.Cluster, m *members.Client) (names []string, err error) {
	for i := range cfg.hosts {
		name := fmt.Sprint("agent", i)
		names = append(names, name)
		if _, err := c.Group.Start(name, exec.Command(c.Muster, "host", "--servers", strings.Join(c.Addresses, ","), "--machine", name,
			"--slots", strconv.Itoa(cfg.perHost), "--state-dir", filepath.Join(c.Dir, name))); err != nil {
			return nil, err
		}
	}
	return names, c.Await(ctx, "the agents", func(ctx context.Context) (bool, error) {
		pool, err := m.Cluster.Hosts(ctx, &musterv1.HostsRequest{})
		return len(pool.GetHosts()) == cfg.hosts, err
	})
}

// measure returns the time from the first MPI_Init until the last rank has left the barrier.
func (cfg *mpiConfig) measure(ctx context.Context, c *cluster.Cluster, launcher []string, program string) (time.Duration, error) {
	path := filepath.Join(c.Dir, "times")
	defer os.Remove(path)
	cmd := exec.CommandContext(ctx, launcher[0], launcher[1:]...)
	cmd.Args, cmd.Env = append(cmd.Args, program, path), append(cmd.Environ(), c.Group.Env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, fmt.Errorf("%s: %w: %s", launcher[0], err, out)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	var first, last time.Duration
	times, ranks := bytes.NewReader(text), cfg.hosts*cfg.perHost
	for i := range ranks {
		var size int
		var began, passed time.Duration
		if _, err := fmt.Fscan(times, &size, &began, &passed); err != nil || size != ranks {
			return 0, fmt.Errorf("%s has not run one job of %d ranks:\n%s", launcher[0], ranks, text)
		}
		if i == 0 || began < first {
			first = began
		}
		last = max(last, passed)
	}
	return last - first, nil
}
