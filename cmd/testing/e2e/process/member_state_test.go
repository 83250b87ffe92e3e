package process

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/cmd/testing/rig"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestRestore_MembersReportTheirActors: after the backup, one actor recovers and another one fails.
// That happens in a proc that has joined by itself, in a rank for which its host reports, and in a
// hosted program that has joined.
func TestRestore_MembersReportTheirActors(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	type reporter interface {
		ReportFailure(actor string, cause error) error
		ReportRecovery(ctx context.Context, actor string) error
	}
	join := func(cfg client.MemberConfig) reporter {
		member, err := c.Client().Join(soon(t), cfg)
		require.NoError(t, err)
		return member
	}
	spawn := func(world string) *client.Rank {
		accepted := make(chan *client.Rank, 1)
		c.must("world", "create", world, "--procs", "1")
		sdkHost{accept: func(rank *client.Rank) { accepted <- rank }}.join(t, c, "host-"+world, world, 1)
		c.wait(t, 0, world, "live")
		return <-accepted
	}
	reporters := map[string]reporter{"spawned": spawn("spawned")}
	reporters["hosted"] = join(client.MemberConfig{World: "hosted", Pass: spawn("hosted").Order.GetPass()})
	c.must("world", "create", "joined", "--procs", "1")
	reporters["joined"] = join(client.MemberConfig{World: "joined"})
	awaitFailed := func(want ...string) {
		for world := range reporters {
			c.Eventually("the failed actors of "+world, func() bool {
				answer, err := c.client.Cluster().WorldSupervision(soon(t), &musterv1.WorldSupervisionRequest{World: world})
				var failed []string
				for _, proc := range answer.GetProcs() {
					for _, actor := range proc.GetFailedActors() {
						failed = append(failed, actor.GetActor())
					}
				}
				return err == nil && slices.Equal(failed, want)
			})
		}
	}

	for _, r := range reporters {
		require.NoError(t, r.ReportFailure("early", errors.New("a hiccup")))
	}
	awaitFailed("early")
	backup := filepath.Join(t.TempDir(), "backup")
	c.must("state", "save", backup)
	for _, r := range reporters {
		require.NoError(t, r.ReportRecovery(soon(t), "early"))
		require.NoError(t, r.ReportFailure("late", errors.New("another one")))
	}
	awaitFailed("late")
	c.must("state", "restore", backup, "--yes")
	awaitFailed("late")

	for _, r := range reporters {
		require.NoError(t, r.ReportRecovery(soon(t), "late"))
	}
	c.must("state", "restore", backup, "--yes")
	for world := range reporters {
		c.wait(t, 0, world, "live")
	}
}

// TestSettings_ReachPresentHostsOrNameThem: orphan-stop applies to a host that has joined before
// the change. A lease does not, so the command names the host.
func TestSettings_ReachPresentHostsOrNameThem(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "6s", "--report-interval", "1s", "--delivery-timeout", "1m")
	agent, _ := startHost(t, c, "a")
	defer agent.Kill()
	pid := pids(t, c, c.create(t, "w", 1, `echo $$ > $DIR/pid; exec sleep 1000`), 1)[0]
	set := func(changes ...string) (warnings string) {
		code, _, errs := c.Muster(append([]string{"cluster", "set"}, changes...)...)
		require.Zero(t, code, errs)
		return errs
	}

	var all []string
	for _, row := range strings.Split(strings.TrimSpace(c.must("cluster", "settings")), "\n")[1:] {
		all = append(all, strings.Join(strings.Fields(row), "="))
	}
	c.Eventually("all settings at once, without a warning", func() bool { return set(all...) == "" })
	require.Contains(t, set("lease=20s"), "lease has not reached 1 host (a)")
	c.Eventually("no warning", func() bool { return set("lease=6s", "orphan-stop=true", "orphan-timeout=7s") == "" })
	c.wait(t, 0, "w", "live")
	c.must("world", "create", "after", "--procs", "1", "--", "true")
	c.wait(t, 0, "after", "completed") // its order has followed the settings

	for _, server := range c.Servers {
		server.Kill()
	}
	c.Eventually("the end of the orphan", func() bool { return syscall.Kill(pid, 0) != nil })
	require.Contains(t, agent.Log(), "orphan policy stop")
}

// TestListings_ShowDefaultAddressAndAllJobs: ps shows the address of --address, and a metric counts
// every kind of job.
func TestListings_ShowDefaultAddressAndAllJobs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, longLease...)
	c.must("world", "create", "w", "--procs", "2", "--address", "tcp:127.0.0.1:9001")
	for rank, address := range []string{"", "tcp:127.0.0.1:9002"} {
		_, err := c.Client().Join(soon(t), client.MemberConfig{World: "w", Rank: uint32(rank), Address: address})
		require.NoError(t, err)
	}
	c.shows(`(?s)127.0.0.1:9001.*127.0.0.1:9002`, "ps", "w")

	c.must("submit", "--name", "plain", "--", "true")
	c.must("submit", "--name", "array", "--array", "0-3", "--", "true")
	c.must("submit", "--name", "dependent", "--after", "plain", "--", "true")
	c.Eventually("the counts of jobs", func() bool {
		all, _ := rig.Metrics(t.Context(), "http://"+c.Leader().Address)
		return all[`muster_active_jobs{state="live"}`] == 1 && all[`muster_active_jobs{state="pending"}`] == 3 &&
			all[`muster_state_jobs{state="pending"}`] == 2
	})
}
