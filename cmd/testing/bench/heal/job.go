package heal

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
	musterv1 "muster/proto/muster/v1"
)

const world = "job"

// job is a world on real agents. The other agents are spare.
type job struct {
	*cluster.Cluster
	ranks
	perHost int
	agents  map[string]*local.Process // by the names of their hosts
	view    *musterv1.WorldView       // as of the last time when all ranks ran
}

// onCluster calls do with a job that runs on a new cluster, with some more hosts than it needs.
func onCluster(ctx context.Context, muster string, hosts, spare, perHost int, spec *musterv1.WorldSpec, do func(ctx context.Context, j *job) error) error {
	return cluster.Run(ctx, muster, time.Hour, func(ctx context.Context, c *cluster.Cluster) error {
		if err := c.Start(ctx); err != nil {
			return err
		}
		pipe, err := openStarts(c.Dir)
		if err != nil {
			return err
		}
		defer pipe.close()
		j := &job{Cluster: c, ranks: ranks{pipe, make([]start, hosts*perHost)}, perHost: perHost, agents: map[string]*local.Process{}}
		for i := range hosts + spare {
			if err := j.startAgent(fmt.Sprint("host-", i)); err != nil {
				return err
			}
		}
		if err := j.awaitHosts(ctx); err != nil {
			return err
		}
		spec = proto.CloneOf(spec)
		spec.World, spec.ProcsPerHost, spec.Shape = world, uint32(perHost), &musterv1.Shape{Dims: []uint32{uint32(hosts * perHost)}}
		spec.Exec.Args = append(spec.Exec.Args, pipe.path)
		if _, err := c.Client.Cluster().UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: spec}); err != nil {
			return err
		}
		if _, err := j.await(ctx); err != nil {
			return err
		}
		if err := j.awaitLive(ctx); err != nil {
			return err
		}
		err = do(ctx, j)
		for _, agent := range j.agents {
			err = errors.Join(err, agent.Signal(syscall.SIGTERM)) // all at once
		}
		for _, agent := range j.agents {
			err = errors.Join(err, agent.Wait(ctx))
		}
		return err
	})
}

// restarted is a world whose ranks run a shell script. All start again when one has failed.
func restarted(script string) *musterv1.WorldSpec {
	return &musterv1.WorldSpec{
		Exec:     &musterv1.Exec{Program: "sh", Args: []string{"-c", script}},
		Restart:  &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 1_000_000},
		Timeouts: &musterv1.Timeouts{ProcTimeoutNs: int64(leastGrace)},
	}
}

// startAgent starts the agent of a host, also again.
func (j *job) startAgent(name string) (err error) {
	// The ranks end soon after a benchmark that cannot clean up.
	j.agents[name], err = j.Group.Start(name, exec.Command(j.Muster, "host", "--servers", strings.Join(j.Addresses, ","), "--machine", name,
		"--slots", fmt.Sprint(j.perHost), "--keep", "1s", "--state-dir", filepath.Join(j.Dir, name)))
	return err
}

func (j *job) awaitHosts(ctx context.Context) error {
	return j.Await(ctx, "all hosts", func(ctx context.Context) (bool, error) {
		pool, err := j.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{})
		healthy := 0
		for _, h := range pool.GetHosts() {
			if h.GetHealth() == musterv1.Health_HEALTH_ALIVE {
				healthy++
			}
		}
		return healthy == len(j.agents), err
	})
}

// awaitLive waits until the cluster knows that all ranks run.
func (j *job) awaitLive(ctx context.Context) error {
	return j.Await(ctx, "a live world", func(ctx context.Context) (bool, error) {
		answer, err := j.Client.Cluster().View(ctx, &musterv1.ViewRequest{Worlds: []string{world}, OmitProcs: true})
		if err != nil || len(answer.GetWorlds()) == 0 {
			return false, err
		}
		j.view = answer.Worlds[0]
		return j.view.GetCondition().GetStatus() == musterv1.Status_STATUS_LIVE, nil
	})
}

// anyRestarts is for jobs that make progress: after that, the count of restarts begins again.
const anyRestarts = -1

// heal breaks the job, and returns when all ranks ran again. It fails unless that was one attempt,
// counted as so many restarts, and each rank was started once.
func (j *job) heal(ctx context.Context, counted int, broken func() error) (time.Duration, error) {
	before, begun := j.view, time.Now()
	if err := broken(); err != nil {
		return 0, err
	}
	last, err := j.await(ctx)
	if err != nil {
		return 0, err
	}
	if err := j.awaitLive(ctx); err != nil {
		return 0, err
	}
	if restarts := int(j.view.GetRestarts()) - int(before.GetRestarts()); j.view.GetAttempt() != before.GetAttempt()+1 || counted != anyRestarts && restarts != counted {
		return 0, fmt.Errorf("attempt %d with %d restarts follows attempt %d with %d", j.view.GetAttempt(), j.view.GetRestarts(), before.GetAttempt(), before.GetRestarts())
	}
	return last.Sub(begun), j.check()
}

// busyHost returns a random host that runs ranks, and their keepers.
func (j *job) busyHost() (name string, keepers []int) {
	byAgent := map[int][]int{}
	for _, one := range j.running {
		agent := local.Parent(one.parent)
		byAgent[agent] = append(byAgent[agent], one.parent)
	}
	for name, agent := range j.agents {
		if keepers := byAgent[agent.PID()]; len(keepers) > 0 {
			return name, keepers
		}
	}
	return "", nil
}

// killHost kills an agent and its ranks, as if the machine had lost its power.
func (j *job) killHost(name string, keepers []int) error {
	if err := j.agents[name].Kill(); err != nil {
		return err
	}
	for _, keeper := range keepers {
		if err := syscall.Kill(keeper, syscall.SIGKILL); err != nil { // its program dies with it
			return fmt.Errorf("kill a keeper on %s: %w", name, err)
		}
	}
	return nil
}

// leaseLeft waits until a host has just reported, so that it does not do so again before it is
// killed. It returns when its lease ends.
func (j *job) leaseLeft(ctx context.Context, name string) (left time.Duration, err error) {
	const justNow = 100 * time.Millisecond
	return left, j.Await(ctx, "a report of "+name, func(ctx context.Context) (bool, error) {
		answer, err := j.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{name}})
		if err != nil || len(answer.GetHosts()) != 1 {
			return false, err
		}
		age := time.Duration(answer.Hosts[0].GetReportAgeNs())
		left = cluster.Lease - age
		return age < justNow, nil
	})
}
