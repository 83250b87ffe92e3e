package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// A leftover is a program that an earlier agent has started, and that this one cannot take over
// because its state directory is new or was emptied. With the join, the cluster considers the
// program ended and gives its rank and devices away. So the agent stops the leftovers of its host,
// and starts nothing until they have ended. It cannot do so before the join, which the cluster may
// refuse.
//
// Some keepers, such as those of release 72d4c91, do not name their host. The agent never stops
// their programs. A run that needs the same rank or devices waits until their --keep has passed.

// leftoverInterval is how often a rank that waits checks the leftovers.
const leftoverInterval = 100 * time.Millisecond

// programInfo identifies the program of a keeper, which shows it to other agents as JSON. Agents
// of later releases read it.
type programInfo struct {
	Cluster, Host string
	World         string
	Rank          uint32
	Devices       []string
	Owner         string // of the world; empty from an older agent or order
}

func newProgramInfo(host string, order *musterv1.SpawnOrder) programInfo {
	return programInfo{
		Cluster: order.GetClusterId(),
		Host:    host,
		World:   order.GetProc().GetWorld(),
		Rank:    order.GetProc().GetRank(),
		Devices: order.GetDevices(),
		Owner:   order.GetOwner(),
	}
}

// encodeProgramInfo returns the programInfo of a rank as JSON, for keeper.Spec.Claim.
func (a *Agent) encodeProgramInfo(order *musterv1.SpawnOrder) string {
	text, _ := json.Marshal(newProgramInfo(a.cfg.Name, order)) // cannot fail
	return string(text)
}

// leftover is a program of another agent. Unknown fields of its programInfo are empty.
type leftover struct {
	machine.Stray
	programInfo
	wasHere bool // its directory was removed from this agent's state directory
}

// newLeftover completes the programInfo of a keeper from that keeper's directory. stateDir is this
// agent's directory.
func newLeftover(m machine.Machine, stray machine.Stray, stateDir string) leftover {
	found := stray.Describe()
	wasHere := found.RemovedDir != "" && statedir.PathOf(found.RemovedDir) == stateDir
	l := leftover{Stray: stray, wasHere: wasHere}
	hasInfo := json.Unmarshal([]byte(found.Claim), &l.programInfo) == nil
	if found.Dir == "" {
		return l
	}
	if !hasInfo {
		if order := statedir.ReadOrder(m, found.Dir); order != nil {
			l.programInfo = newProgramInfo("", order.GetSpawn())
		}
	}
	l.Host = cmp.Or(statedir.ReadLastJoin(m, statedir.PathOf(found.Dir)).Name, l.Host) // it may have been renamed since
	return l
}

// isOf reports whether the program certainly belongs to a host.
func (l leftover) isOf(cluster, host string) bool {
	return l.Cluster != "" && l.Cluster == cluster && l.Host == host
}

// mayCollide reports whether the program may belong to the host of a rank, and may have that rank
// or one of its devices.
func (l leftover) mayCollide(rank programInfo) bool {
	isOfUnnamedHost := l.Host == "" && l.Cluster != "" && l.Cluster == rank.Cluster
	if !l.wasHere && !isOfUnnamedHost {
		return false
	}
	isUnknown := l.World == ""
	isSameRank := l.World == rank.World && l.Rank == rank.Rank
	sharesDevice := slices.ContainsFunc(l.Devices, func(d string) bool { return slices.Contains(rank.Devices, d) })
	return isUnknown || isSameRank || sharesDevice
}

// leftovers are the programs of other agents of this user at the time of the join.
type leftovers struct {
	search sync.Once
	found  []leftover

	mu      sync.Mutex
	waiting map[uint64]bool // ranks that wait for leftovers, by spawn order
}

// findLeftovers returns the programs of other agents. Only the first call searches, which happens
// after the join and before the first start.
func (a *Agent) findLeftovers() []leftover {
	a.leftovers.search.Do(func() {
		if !a.cfg.isResumable() {
			return
		}
		m := a.machine
		stateDir := m.RealPath(a.cfg.State.Path())
		for _, found := range m.Find(slices.Collect(maps.Values(a.adopted))) {
			a.leftovers.found = append(a.leftovers.found, newLeftover(m, found, stateDir))
		}
	})
	return a.leftovers.found
}

// endLeftovers stops the leftovers of this host.
func (a *Agent) endLeftovers(ctx context.Context) {
	if !slices.ContainsFunc(a.findLeftovers(), func(l leftover) bool { return l.Host == a.cfg.Name }) {
		return
	}
	status, err := a.cfg.Client.Cluster().Status(ctx, &musterv1.StatusRequest{})
	if err != nil {
		return // cautious.Spawn stops them instead, with the cluster id of its order
	}
	for _, l := range a.findLeftovers() {
		if l.isOf(status.GetClusterId(), a.cfg.Name) && l.Running() {
			a.log.Warn("an earlier agent of this host has left a program that the state directory lacks; no rank starts until it has ended",
				"world", l.World, "rank", l.Rank, "keeper", l.Describe().Pid)
			l.Dismiss()
		}
	}
}

// inTheWay returns the leftovers that must end before a rank starts: those of this host, and those
// that may collide with the rank. The latter do not count while they have an agent, since they then
// belong to another host. With Config.TakeOver they count even so.
func (a *Agent) inTheWay(rank programInfo) []leftover {
	return slices.DeleteFunc(slices.Clone(a.findLeftovers()), func(l leftover) bool {
		if l.isOf(rank.Cluster, rank.Host) {
			return !l.Running()
		}
		counts := l.mayCollide(rank) && (a.cfg.TakeOver || !l.HasAgent())
		return !counts || !l.Running()
	})
}

// cautious is the client.HostHandler of an agent. It delays a rank while leftovers are in its way,
// without delaying other orders.
type cautious struct{ *Agent }

// Spawn starts a rank unless leftovers are in its way. In that case it waits for them in the
// background, and then hands the rank back to the client for another try.
func (a cautious) Spawn(rank *client.Rank) {
	wanted := newProgramInfo(a.cfg.Name, rank.Order)
	blocking := a.inTheWay(wanted)
	if len(blocking) == 0 {
		a.Agent.Spawn(rank)
		return
	}
	for _, l := range blocking {
		ends := "within its grace period"
		if l.isOf(wanted.Cluster, wanted.Host) && l.Describe().Claim != "" { // only a keeper with a Claim obeys Dismiss
			l.Dismiss()
		} else {
			ends = "after the --keep of its agent, or when you end the child of its keeper"
		}
		a.logOf(rank).Warn("rank waits for a program of an earlier agent", "keeper", l.Describe().Pid, "ends", ends)
	}
	a.leftovers.setWaiting(rank.Number, true)
	go func() {
		for a.leftovers.isWaiting(rank.Number) && len(a.inTheWay(wanted)) > 0 {
			time.Sleep(leftoverInterval)
		}
		a.leftovers.setWaiting(rank.Number, false)
		rank.Postpone() // the cluster may no longer want it
	}()
}

// StopRank also ends the wait of a rank.
func (a cautious) StopRank(rank *client.Rank, timeout time.Duration, reason string) {
	a.leftovers.setWaiting(rank.Number, false)
	a.Agent.StopRank(rank, timeout, reason)
}

func (l *leftovers) setWaiting(order uint64, waits bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waiting == nil {
		l.waiting = map[uint64]bool{}
	}
	delete(l.waiting, order)
	if waits {
		l.waiting[order] = true
	}
}

func (l *leftovers) isWaiting(order uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.waiting[order]
}

// waitsFor describes what ranks are waiting for; empty if no rank waits.
func (l *leftovers) waitsFor() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiting) == 0 {
		return ""
	}
	return "programs of an earlier agent to end"
}
