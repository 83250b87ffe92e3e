package process

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/netns"
	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// TestMembers changes the servers under a job. Each has a network namespace, where that is allowed.
func TestMembers(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	if netns.Current() == nil && netns.Enter(t.Context(), 1, exec.Command("true")) == nil {
		again := exec.Command("env", binaryVariable+"="+Binary(t), os.Args[0], "-test.run=^TestMembers$", "-test.timeout=5m")
		again.Stdout, again.Stderr = t.Output(), t.Output()
		require.NoError(t, netns.Enter(t.Context(), 16, again))
		return
	}
	var machines atomic.Int32
	for name, story := range map[string]func(*testing.T, *fleet){"grow and shrink": growAndShrink, "replace all": replaceAll, "majority lost": majorityLost} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFleet(t, &machines)
			story(t, f)
			f.WaitReady()
			f.RequireConverged()
			// The host obeys the present servers, and has never started the first job again.
			f.must("world", "create", "later", "--procs", "1", "--", "true")
			f.wait(t, 0, "later", "completed")
			f.wait(t, 0, "job", "live")
			require.Equal(t, 1, strings.Count(f.host.Log(), "rank ended"))
			require.NotContains(t, f.must("world", "history", "job"), "expired")
		})
	}
}

// growAndShrink kills the leader during each step, and again after it.
func growAndShrink(t *testing.T, f *fleet) {
	defer f.write(t)()
	for _, name := range []string{"n4", "n5"} {
		s := f.add(name)
		s.Flags = append(s.Flags, "--join", f.Servers[0].Address)
		s.Start()
		f.killAt("AddNonvoter server-id=" + name)
		f.WaitReady()
		f.killLeader()
	}
	f.killAt("AddVoter")
	f.awaitVoters(5)
	f.killLeader()
	for range 2 {
		s := f.Leader()
		command := Start(t, "remove", "cluster", "remove", s.Name, "--servers", f.Addresses())
		f.killAt("RemoveServer server-id=" + s.Name)
		if command.Ended() == 0 {
			f.forget(s)
		} else { // the next leader has missed the change, and needed the killed server for it
			require.Contains(t, command.Log(), "would lose its majority")
			f.WaitReady()
			f.remove(s, "remove")
		}
		f.killLeader()
	}
	f.awaitVoters(3)
}

func replaceAll(t *testing.T, f *fleet) {
	defer f.write(t)()
	for i, old := range slices.Clone(f.Servers) {
		f.remove(old, "replace", "--with", f.join(fmt.Sprint("n", i+4)).Name)
	}
	require.Equal(t, 1, strings.Count(f.host.Log(), " joined: "))
	f.host.Kill()
	f.host.Again() // its flags name only a server that is gone
	f.joined(f.host)
}

// majorityLost follows runbooks/majority-lost.md and then runbooks/one-disk-lost.md.
func majorityLost(t *testing.T, f *fleet) {
	f.RequireConverged()
	survivor, lost := f.Servers[0], slices.Clone(f.Servers[1:])
	require.Zero(t, survivor.Stop())
	f.must("world", "create", "unseen", "--procs", "1")
	for _, s := range lost {
		s.Kill()
	}
	require.Contains(t, f.must("server", "recover", "--data-dir", survivor.Dir), "May be lost: ")
	kept, _ := filepath.Glob(filepath.Join(survivor.Dir, "before-recovery-*"))
	require.Len(t, kept, 1)
	f.must("server", "recover", "--data-dir", kept[0], "--save", filepath.Join(t.TempDir(), "state"))
	survivor.Start()
	f.Servers = f.Servers[:1]
	f.join("n2")
	last := f.join("n3")
	f.awaitVoters(3)
	require.NotContains(t, f.must("world", "list"), "unseen")

	lost[0].Start()
	f.Eventually("the refusal of a lost server", func() bool { return strings.Contains(survivor.Log(), "two clusters must not share addresses") })
	lost[0].Kill()

	last.Kill()
	last.Wipe()
	last.Start()
	f.Eventually("the advice", func() bool { return strings.Contains(last.Log()[last.from:], "muster cluster rejoin n3") })
	code, _, errs := last.Muster("cluster", "rejoin", "n3", "--timeout", "5m")
	require.Zero(t, code, errs)
	f.awaitVoters(3)
}

// rareElections is a flag for the servers of a fleet, where an election would delay promotions.
const rareElections = "--election-timeout=1s"

// fleet is a cluster with a job, whose host knows one address.
type fleet struct {
	*Cluster
	host     *Program
	machines *atomic.Int32
}

func newFleet(t *testing.T, machines *atomic.Int32) *fleet {
	plan := cluster.Plan{Size: 3, Flags: []string{rareElections}, Network: netns.Current(), Skip: int(machines.Add(3)) - 3}
	f := &fleet{Cluster: planned(t, client.Config{}, plan).startAll(), machines: machines}
	args := []string{"--servers", f.Servers[0].Address, "--slots", "3", "--login", f.must("access", "add", "gpu", "--role", "host")}
	if netns.Current() != nil {
		args = append(args, "--user", "nobody")
	}
	f.host, _ = startHost(t, f.Cluster, "machine-a", args...)
	t.Cleanup(func() { f.host.Stop() })
	f.must("world", "create", "job", "--procs", "2", "--", "sleep", "1000")
	f.wait(t, 0, "job", "live")
	return f
}

// add returns a server on a new machine.
func (f *fleet) add(name string) *Server {
	free, err := scratch.FreeAddresses(1)
	require.NoError(f.t, err)
	s := NewServer(f.t, name, free[0], rareElections)
	if netns.Current() != nil {
		s.Address, s.Prefix = netns.Current().Machine(int(f.machines.Add(1)))
	}
	f.Servers = append(f.Servers, s)
	return s
}

func (f *fleet) join(name string) *Server {
	s := f.add(name)
	s.Flags = append(s.Flags, "--join", f.Servers[0].Address)
	s.Start()
	f.Eventually(name+" to join", func() bool { return len(f.Status().GetMembers()) == len(f.Servers) })
	f.WaitReady()
	return s
}

func (f *fleet) remove(s *Server, verb ...string) {
	require.Contains(f.t, f.must(slices.Concat([]string{"cluster"}, verb, []string{s.Name})...), "Removed node "+s.Name)
	f.forget(s)
}

// forget stops a server that was removed.
func (f *fleet) forget(s *Server) {
	require.Zero(f.t, s.Stop())
	f.Servers = slices.DeleteFunc(f.Servers, func(o *Server) bool { return o == s })
	f.WaitReady()
}

// killAt kills the leader that begins a change of the members, and starts it again. Raft logs the
// change before it stores it, so it may be lost, stored or committed.
func (f *fleet) killAt(change string) {
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(2 * time.Millisecond) {
		for _, s := range f.Servers {
			if strings.Contains(s.Log(), "updating configuration: command="+change) {
				s.Kill()
				f.Eventually("another leader", func() bool {
					return slices.ContainsFunc(f.Status().GetNodes(), (*musterv1.NodeStatus).GetTermPublished)
				})
				s.Start()
				return
			}
		}
	}
	f.t.Fatalf("no leader has begun %s", change)
}

func (f *fleet) killLeader() {
	leader := f.Leader()
	leader.Kill()
	f.Leader()
	leader.Start()
	f.WaitReady()
}

func (f *fleet) awaitVoters(n int) {
	f.Eventually(fmt.Sprint(n, " voters"), func() bool {
		time.Sleep(200 * time.Millisecond) // it takes ten seconds
		return int(f.Status().GetFailureTolerance()) == n/2
	})
	require.Contains(f.t, f.must("cluster", "members"), fmt.Sprintf("Voters: %d,", n))
}

// write changes worlds until check is called, which requires that each change was applied once.
func (f *fleet) write(t *testing.T) (check func()) {
	l := newLoad(0, f.Client(), new(atomic.Int64), 1)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		done <- l.until(ctx, func(i int) error {
			time.Sleep(100 * time.Millisecond) // other tests need the processors
			return l.world(i)
		})
	}()
	return func() {
		stop()
		require.NoError(t, <-done)
		view, err := l.client.Cluster().ViewAll(t.Context(), &musterv1.ViewRequest{IncludeEnded: true})
		require.NoError(t, err)
		view.Worlds = slices.DeleteFunc(view.Worlds, func(w *musterv1.WorldView) bool { return w.GetWorld() == "job" })
		require.NoError(t, compare(view, []*load{l}))
	}
}
