package process

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"muster/cmd/testing/e2e/workload"
	musterv1 "muster/proto/muster/v1"
)

// lane strikes with one fault after the other, and mends each before the next. It sleeps, since
// faults last for real time.
type lane struct {
	*site
	random *rand.Rand
}

// lanes run at the same time, and take about equally long. Only the first one strikes servers, so
// that these keep a majority.
var lanes = [][]func(lane){
	{lane.killLeader, lane.killLeaderAtRestart, lane.cutLeader, lane.cutLeaderOneWay, lane.replaceServer},
	{lane.freezeAgent, lane.killAgent, lane.cutHost, lane.cutHostOneWay},
	{lane.loseTwoMachines, lane.rebootMachine, lane.cutUser},
}

// strike returns when each fault has struck once in each round. The seed decides their order,
// victims and lengths, as far as these do not depend on what runs where.
func (s *site) strike(seed uint64, rounds int) {
	var striking sync.WaitGroup
	for i, faults := range lanes {
		l := lane{s, rand.New(rand.NewPCG(^seed, uint64(i)))}
		striking.Go(func() {
			for range rounds {
				for _, next := range l.random.Perm(len(faults)) {
					time.Sleep(l.between(2, 5))
					faults[next](l)
				}
			}
		})
	}
	striking.Wait()
}

// between returns a time between two numbers of seconds.
func (l lane) between(least, most float64) time.Duration {
	return time.Duration((least + l.random.Float64()*(most-least)) * float64(time.Second))
}

func (l lane) beyondLease() time.Duration { return tortureLease + l.between(2, 5) }

// outage notes a fault that is about to strike. The machine is empty for servers.
func (l lane) outage(machine, fault string) (end func()) {
	l.record.Notef(machine, "FAULT: %s", fault)
	ended := l.record.BeginOutage(machine, fault)
	return func() {
		ended()
		l.record.Notef(machine, "mended: %s", fault)
	}
}

// partition cuts a machine off from some others, or from all, for a time.
func (l lane) partition(machine string, others []string, oneWay bool, length time.Duration) {
	from, to := []string{machine}, others
	if !oneWay {
		defer l.network.cut(to, from)()
	} else if l.random.IntN(2) == 0 {
		from, to = to, from
	}
	defer l.network.cut(from, to)()
	time.Sleep(length)
}

func (l lane) killLeader() {
	leader := l.Leader()
	defer l.outage("", "the leader "+leader.Name+" is killed")()
	leader.Kill()
	time.Sleep(l.between(0, 3))
	leader.Start()
	l.WaitReady()
}

func (l lane) killLeaderAtRestart() {
	l.awaitRun("a leader was killed at a restart", func(run workload.Run) bool { return run.Attempt > 1 && run.Signaled.IsZero() })
	l.killLeader()
}

// cutLeader leaves the leader its hosts and clients, which must find the next one by themselves.
func (l lane) cutLeader() {
	leader := l.Leader().Name
	defer l.outage("", "the leader "+leader+" is cut off from the other servers")()
	others := slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(name string) bool { return name == leader })
	l.partition(leader, others, false, l.between(3, 6))
	l.WaitReady()
}

func (l lane) cutLeaderOneWay() {
	leader := l.Leader().Name
	defer l.outage("", "the leader "+leader+" is cut off in one direction")()
	l.partition(leader, nil, true, l.between(3, 6))
	l.WaitReady()
}

// replaceServer follows runbooks/one-disk-lost.md.
func (l lane) replaceServer() {
	server := l.Servers[l.random.IntN(len(l.Servers))]
	defer l.outage("", "the server "+server.Name+" is replaced by one with an empty disk")()
	server.Kill()
	server.Wipe()
	server.Start()
	l.Eventually("the advice", func() bool { return strings.Contains(server.Log()[server.from:], "muster cluster rejoin "+server.Name) })
	l.Eventually("the admission of "+server.Name, func() bool {
		// On a busy machine the two others may change their leader meanwhile. The command then
		// fails, with or without its effect.
		code, out, errs := l.Muster("cluster", "rejoin", server.Name, "--timeout", "30s")
		l.record.Notef("", "cluster rejoin: %s", strings.TrimSpace(out+errs))
		return code == 0 || slices.ContainsFunc(l.Status().GetNodes(), func(n *musterv1.NodeStatus) bool {
			return n.GetName() == server.Name && n.GetReady()
		})
	})
	l.Eventually("three voters", func() bool { return l.Status().GetFailureTolerance() == 1 })
	l.WaitReady()
}

// take returns a host that no other fault has: the wanted one, else one with programs, else any.
func (l lane) take(wanted string) *siteHost {
	worth := map[string]int{}
	for _, run := range l.record.Runs() {
		if run.End == "" {
			worth[run.Host] = 1
		}
	}
	worth[wanted] = 2
	hosts := slices.Clone(l.hosts)
	l.random.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	slices.SortStableFunc(hosts, func(a, b *siteHost) int { return worth[b.Name] - worth[a.Name] })
	return hosts[slices.IndexFunc(hosts, func(h *siteHost) bool { return h.struck.TryLock() })] // the lanes have at most three
}

// hostOutage takes a host for a fault.
func (l lane) hostOutage(wanted, fault string) (h *siteHost, end func()) {
	h = l.take(wanted)
	ended := l.outage(h.Name, fault)
	return h, func() { ended(); h.struck.Unlock() }
}

func (l lane) freezeAgent() {
	h, end := l.hostOutage("", "the agent is frozen")
	defer end()
	h.Signal(syscall.SIGSTOP)
	time.Sleep(l.beyondLease())
	h.Signal(syscall.SIGCONT)
}

func (l lane) killAgent() {
	h, end := l.hostOutage("", "the agent is killed")
	defer end()
	h.Kill()
	time.Sleep(l.between(0, 12))
	h.Again()
	l.joined(h.Program)
}

func (l lane) cutHost() {
	h, end := l.hostOutage("", "the host is cut off")
	defer end()
	l.partition(h.Name, nil, false, l.beyondLease())
}

func (l lane) cutHostOneWay() {
	h, end := l.hostOutage("", "the host is cut off in one direction")
	defer end()
	l.partition(h.Name, nil, true, l.between(5, 14))
}

func (l lane) cutUser() {
	if users := l.network.userMachines(); len(users) > 0 {
		user := users[l.random.IntN(len(users))]
		defer l.outage(user, "the machine of a user is cut off")()
		l.partition(user, nil, l.random.IntN(2) == 0, l.between(5, 14))
	}
}

// killMachine ends all processes of a host. None of them sees another one end, and no server sees a
// connection close.
func (l lane) killMachine(wanted, fault string) (name string, boot func(withState bool)) {
	h, end := l.hostOutage(wanted, fault)
	mendOut, mendIn := l.network.cut([]string{h.Name}, nil), l.network.cut(nil, []string{h.Name})
	l.network.signalAll(h.Name, syscall.SIGSTOP)
	l.journal.collect() // so that its runs end within the outage
	l.network.signalAll(h.Name, syscall.SIGKILL)
	h.Ended()
	return h.Name, func(withState bool) {
		defer end()
		l.Eventually("the end of all processes of "+h.Name, func() bool { return len(l.network.pids(h.Name)) == 0 })
		l.record.Notef(h.Name, "it returns, with its state: %t", withState)
		h.powerOn(withState)
		mendOut()
		mendIn()
		h.Again()
		l.joined(h.Program)
	}
}

// rebootMachine is over within a lease, so the cluster learns only from the next agent that the
// programs are gone.
func (l lane) rebootMachine() {
	_, boot := l.killMachine("", "the machine is reset")
	time.Sleep(l.between(1, 5))
	boot(l.random.IntN(2) == 0)
}

// loseTwoMachines kills a machine, and when its lease is over, one on which a world of the first
// stops or starts again. Any other restart will do, too. One of the machines keeps its state.
func (l lane) loseTwoMachines() {
	first, bootFirst := l.killMachine(l.hostOfRestarts(), "the machine is killed")
	affected := map[string]bool{}
	for _, run := range l.record.Runs() {
		if run.Host == first && (run.End == "" || time.Since(run.To) < time.Second) {
			affected[run.World] = true
		}
	}
	time.Sleep(tortureLease - 2*time.Second) // the lease runs from the last report
	heir := l.awaitRun("a second machine was killed at a restart", func(run workload.Run) bool {
		return affected[run.World] || run.Attempt > 1 && run.Signaled.IsZero()
	})
	_, bootSecond := l.killMachine(heir, "the machine is killed during a recovery")
	withState, length := l.random.IntN(2) == 0, l.beyondLease()
	time.Sleep(length / 2)
	bootFirst(withState)
	time.Sleep(length / 2)
	bootSecond(!withState)
}

// hostOfRestarts returns a host whose loss would restart a world; empty if it finds none.
func (l lane) hostOfRestarts() string {
	ctx, cancel := context.WithTimeout(l.t.Context(), 3*time.Second)
	defer cancel()
	view, _ := l.client.Cluster().View(ctx, &musterv1.ViewRequest{}) // there may be no leader
	for _, w := range view.GetWorlds() {
		for _, p := range w.Procs {
			if w.Spec.Restart != nil && p.Health == musterv1.Health_HEALTH_ALIVE {
				return p.Machine
			}
		}
	}
	return ""
}

// awaitRun waits until a run that meets a condition begins or is asked to end, and returns its
// host. After a lease it returns none, and the fault strikes without an aim.
func (l lane) awaitRun(aim workload.Situation, holds func(workload.Run) bool) (host string) {
	for began := time.Now(); time.Since(began) < tortureLease; time.Sleep(20 * time.Millisecond) {
		for _, run := range l.record.Runs() {
			if (run.From.After(began) || run.Signaled.After(began)) && holds(run) {
				l.record.Reach(aim, run.World)
				return run.Host
			}
		}
	}
	return ""
}
