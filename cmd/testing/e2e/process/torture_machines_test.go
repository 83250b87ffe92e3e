package process

import (
	"cmp"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/testing/e2e/workload"
	"muster/cmd/testing/need"
	"muster/transport/client"
)

var tortureRounds = flag.Int("rounds", 1, "how often TestTorture_Machines strikes with each kind of fault")

const (
	// tortureLease is the default. With a shorter one, a busy machine would lose hosts that no
	// fault has struck.
	tortureLease = 10 * time.Second
	// tortureStall is how long a busy machine may hold up a process.
	tortureStall = 5 * time.Second
	// tortureProgress is the time in which the cluster must recover from a fault. A run waits only
	// as long as that takes.
	tortureProgress = 2 * time.Minute
)

var tortureHosts = []workload.Host{
	{Name: "h1", Slots: 4, Devices: []string{"0", "1", "2", "3"}, Labels: map[string]string{"rack": "a"}},
	{Name: "h2", Slots: 4, Devices: []string{"0", "1", "2", "3"}, Labels: map[string]string{"rack": "b"}},
	{Name: "h3", Slots: 2, Devices: []string{"0", "1"}, Labels: map[string]string{"rack": "a"}},
	{Name: "h4", Slots: 4, Labels: map[string]string{"rack": "b"}},
	{Name: "h5", Slots: 4, Labels: map[string]string{"rack": "a"}},
}

// TestTorture_Machines runs the users and the checks of the package workload against real servers,
// agents and programs. Each machine has a network namespace, and each kind of fault strikes in each
// run. Batch jobs with steps share the pool. "make torture" runs it.
func TestTorture_Machines(t *testing.T) {
	need.Long(t, "torture")
	t.Parallel()
	seed := drawSeed(t)
	if !isolate(t, fmt.Sprint("-seed=", seed), fmt.Sprint("-rounds=", *tortureRounds)) {
		return
	}
	s := newSite(t)
	t.Cleanup(func() { s.report(seed) })
	program := filepath.Join(isolatedDir, "program") // where the user of the programs can run it
	s.network.run("install", os.Args[0], program)
	users := workload.Start(workload.Config{
		Seed: seed, Record: s.record, Hosts: tortureHosts, Lease: tortureLease, Stall: tortureStall,
		Connect: func(machine string) *client.Client { return s.connect(machine, "") }, ConnectAs: s.connect,
		Program: []string{program, actVerb, s.journal.dir}, CollectRuns: s.journal.collect,
	})
	batches := s.startBatches()
	s.strike(seed, *tortureRounds)
	if t.Failed() {
		t.FailNow() // a fault was not mended
	}
	s.record.Notef("", "the faults have ended")
	batches.drain()
	users.Finish(tortureProgress)
	batches.finish()
	s.WaitReady()
	s.RequireConverged()
	s.requireNoLeftovers()
	require.NotEmpty(t, s.record.Runs(), "no program has run")
}

// site is a cluster whose servers and hosts each have a machine.
type site struct {
	*Cluster
	t       *testing.T
	network *network
	record  *workload.Record
	journal *journal
	hosts   []*siteHost
}

type siteHost struct {
	*Program
	Name   string
	dir    string     // the disk
	struck sync.Mutex // held by the fault that has it
}

func newSite(t *testing.T) *site {
	machines := []string{"n1", "n2", "n3"}
	for _, offer := range tortureHosts {
		machines = append(machines, offer.Name)
	}
	s := &site{t: t, network: newNetwork(t, machines), record: workload.NewRecord()}
	s.journal = newJournal(t, s.record)
	flags := []string{"--election-timeout", "1s", "--lease", tortureLease.String()}
	s.Cluster = planned(t, client.Config{}, cluster.Plan{Size: 3, Flags: flags, Network: s.network.Network})
	s.patience = tortureProgress
	s.startAll()
	for _, offer := range tortureHosts {
		s.addHost(offer)
	}
	for _, h := range s.hosts {
		s.joined(h.Program)
	}
	return s
}

func (s *site) addHost(offer workload.Host) {
	_, prefix := s.network.Machine(s.network.number(offer.Name))
	dir := filepath.Join(isolatedDir, offer.Name)
	prefix = append(prefix, "env", hostVariable+"="+offer.Name, "TMPDIR="+dir+"/tmp", // ip gives each command its own mounts
		"sh", "-c", `mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`, dir+"/boot")
	h := &siteHost{Program: &Program{prefix: prefix}, Name: offer.Name, dir: dir}
	// Without --take-over, an agent that has lost its state would exit while the cluster still has
	// the session of the last one.
	args := []string{
		"host", "--servers", s.Addresses(), "--machine", offer.Name, "--state-dir", dir + "/state", "--take-over", "--user", "nobody",
		"--slots", strconv.Itoa(int(offer.Slots)), "--devices", cmp.Or(strings.Join(offer.Devices, ","), "none"),
	}
	for key, value := range offer.Labels {
		args = append(args, "--label", key+"="+value)
	}
	h.init(s.t, offer.Name)
	h.powerOn(false)
	h.start(args)
	s.hosts = append(s.hosts, h)
}

// powerOn gives a host a new boot id, by which its agent notices a reboot.
func (h *siteHost) powerOn(withState bool) {
	if !withState {
		require.NoError(h.t, errors.Join(os.RemoveAll(h.dir), os.MkdirAll(h.dir+"/tmp", 0o755)))
	}
	require.NoError(h.t, os.WriteFile(h.dir+"/boot", []byte(rand.Text()), 0o644))
}

// connect returns a client on a machine. Without a token it has the secret of the cluster.
func (s *site) connect(machine, token string) *client.Client {
	c, err := client.New(client.Config{Servers: strings.Split(s.Addresses(), ","), Token: token, Dial: s.network.dialer(machine)})
	require.NoError(s.t, err)
	return c
}

// requireNoLeftovers is called when all worlds have ended. It looks at programs and files before it
// stops the agents, which would remove them. Keepers may wait for further ranks as long as their
// agent runs.
func (s *site) requireNoLeftovers() {
	for _, h := range s.hosts {
		s.Eventually("the end of all programs of "+h.Name, func() bool {
			return !slices.ContainsFunc(s.network.pids(h.Name), func(pid int) bool {
				line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)) // it may have ended
				return strings.Contains(string(line), s.journal.dir) || isOfBatchJob(pid)
			})
		})
		s.Eventually("the removal of the files of all ranks of "+h.Name, func() bool {
			ranks, err := os.ReadDir(h.dir + "/state/ranks")
			shared, _ := filepath.Glob(h.dir + "/tmp/*/*") // the pattern is valid
			links, _ := filepath.Glob(h.dir + "/state/scratch/*")
			for _, link := range links { // a TMPDIR lasts as long as the record of its world
				temp, _ := os.Readlink(link)
				shared = slices.DeleteFunc(shared, func(dir string) bool { return dir == temp })
			}
			return err == nil && len(ranks)+len(shared) == 0
		})
		require.Zero(s.t, h.Stop())
		s.Eventually("the end of all processes of "+h.Name, func() bool { return len(s.network.pids(h.Name)) == 0 })
	}
}

// report fails the test for each violation, and shows what has led to a failure.
func (s *site) report(seed uint64) {
	s.t.Logf("%d programs have run during %d outages; reached: %v", len(s.record.Runs()), len(s.record.Outages()), s.record.Reached())
	violations := s.record.Violations()
	if s.t.Failed() {
		s.t.Logf("the timeline:\n%s", s.record.WholeTimeline())
	}
	for _, v := range violations[:min(len(violations), 5)] {
		s.t.Errorf("%v\n%s", v, s.record.Timeline(v))
	}
	if s.t.Failed() {
		s.t.Logf("%d violations; for the same faults, run: make torture SEED=%d ROUNDS=%d", len(violations), seed, *tortureRounds)
	}
}
