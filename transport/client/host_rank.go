package client

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Rank is one run of the program of a rank on this host.
type Rank struct {
	// Number is the number of the spawn order. It identifies the run.
	Number uint64
	// Order describes the program. It must not be changed. Its MasterPort is set.
	Order *musterv1.SpawnOrder

	host   *hosting
	actors *actorState // guarded by host.member.mu; nil until a change was acknowledged

	// Guarded by host.mu.
	refused  *musterv1.Exit // not nil if Accept or the check failed
	started  bool
	capped   *musterv1.Ulimits // see Started.Capped
	logError string            // see Started.LogFileError
	exit     *musterv1.Exit
	progress *Progress // the last one; nil = none
	spawned  bool      // the handler was called to start it
	stopping bool      // the handler was called to stop it
	saveNews bool      // its progress has news of a save that must not wait for the regular report
	// dismissed: a verdict has ended the run. replaced: that verdict has killed it.
	dismissed, replaced bool
	paused              time.Duration // see Resumed
	// unconfirmed: the run waits, and the cluster may have given it away since it was accepted.
	unconfirmed bool
	startBy     time.Time // the end of the lease under which it is spawned, by Client.now
	orderLease  time.Time // the end of the lease in which its order has arrived; zero if it is resumed
	// unchecked: the run waits for MemberConfig.Check or Fetch. portDue: it does not, and the cluster
	// does not know the port of the run yet.
	unchecked, portDue bool
	endFetch           *context.CancelFunc // set when the check begins; a func would not be comparable
	announced          *musterv1.Excerpt   // see AnnounceOutput

	stopOrder *musterv1.StopRankOrder
}

// StopOrder returns the cluster's latest order to stop the run, or nil. It must not be changed.
func (r *Rank) StopOrder() *musterv1.StopRankOrder {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	return r.stopOrder
}

// waits reports whether the run has still to be spawned. host.mu must be held.
func (r *Rank) waits() bool { return !r.spawned && r.exit == nil }

// Started reports that the program runs. It does not block.
func (r *Rank) Started() {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	r.started, r.capped = true, exceededLimits(r.Order.GetUlimits())
	if _, noticed := r.host.notices[r.Number]; noticed {
		r.host.notify(r)
	}
	r.host.pokeAfterStarts()
}

// LogFileFailed reports why the log file of the order cannot be written. Only the first call
// counts. It does not block.
func (r *Rank) LogFileFailed(why string) {
	const maxBytes = 128 // what a leader accepts
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	r.logError = cmp.Or(r.logError, strings.ToValidUTF8(why[:min(len(why), maxBytes)], ""))
	r.host.pokeAfterStarts()
}

// Exited reports how the program ended, or that it could not be started. Only the first call
// counts. It does not block.
func (r *Rank) Exited(exit *musterv1.Exit) {
	r.host.mu.Lock()
	defer r.host.mu.Unlock()
	r.host.exited(r, exit)
}

// exited stores an exit and starts a run that waited for it. h.mu must be held.
func (h *hosting) exited(r *Rank, exit *musterv1.Exit) {
	if r.exit != nil {
		return
	}
	if r.exit = bounded(exit); r.stopping && exit != nil {
		r.exit.Ordered = true
	}
	if r.endFetch != nil {
		(*r.endFetch)()
	}
	for _, next := range h.sorted() {
		if !next.spawned && len(h.before(next)) == 0 {
			h.push(func() { h.spawn(next) })
		}
	}
	switch {
	case r.replaced:
		h.poke()
	case r.stopping:
		h.pokeAfterStops(r)
	case exit.GetCode() == 0 && exit.GetSignal() == 0 && exit.GetFailure() == "":
		h.pokeAfterStarts()
	default:
		h.poke()
	}
}

// maxLastLines is what a leader accepts of a program's output, in bytes.
const maxLastLines = 4096

// bounded returns an exit that a leader accepts. It would refuse every session with another one,
// and the host would be lost.
func bounded(exit *musterv1.Exit) *musterv1.Exit {
	if exit = proto.CloneOf(exit); exit != nil {
		exit.Failure = strings.ToValidUTF8(exit.Failure[:min(len(exit.Failure), maxCause)], "")
		exit.LastLines = strings.ToValidUTF8(exit.LastLines[max(len(exit.LastLines)-maxLastLines, 0):], "")
	}
	return exit
}

// before returns the earlier runs that have not exited, of the same rank or with one of its
// devices. r must not start until there are none. h.mu must be held.
func (h *hosting) before(r *Rank) (runs []*Rank) {
	for _, other := range h.runs {
		if other.Number < r.Number && other.exit == nil && (other.seat() == r.seat() || other.competesWith(r)) {
			runs = append(runs, other)
		}
	}
	slices.SortFunc(runs, compareRuns)
	return runs
}

func compareRuns(a, b *Rank) int { return cmp.Compare(a.Number, b.Number) }

// competesWith reports whether two runs have a device in common, other than the ranks of a place
// that see all its devices. Their attempts may differ, since a rank can start again alone.
func (r *Rank) competesWith(other *Rank) bool {
	a, b := r.Order, other.Order
	samePlace := a.GetProc().GetWorld() == b.GetProc().GetWorld() && a.GetGeneration() == b.GetGeneration() &&
		a.GetCreated() == b.GetCreated() && firstRank(a) == firstRank(b) && a.GetLocalWorldSize() == b.GetLocalWorldSize()
	seeAllDevices := a.GetExec().GetDevicesPerProc() == 0 && b.GetExec().GetDevicesPerProc() == 0
	if samePlace && seeAllDevices && slices.Equal(a.GetDevices(), b.GetDevices()) {
		return false
	}
	return slices.ContainsFunc(a.GetDevices(), func(d string) bool { return slices.Contains(b.GetDevices(), d) })
}

// firstRank returns the first rank of the place of an order. Unlike the number of the place, it
// does not depend on how an attempt has divided the other ranks.
func firstRank(o *musterv1.SpawnOrder) uint32 { return o.GetProc().GetRank() - o.GetLocalRank() }

// sorted returns all runs by spawn order. h.mu must be held.
func (h *hosting) sorted() []*Rank {
	return slices.SortedFunc(maps.Values(h.runs), compareRuns)
}

func (r *Rank) seat() id.Seat { return id.SeatOf(r.Order.GetProc()) }

// proc returns the rank without its incarnation, which may have changed since the order.
func (r *Rank) proc() *musterv1.ProcRef { return r.seat().Ref(0) }

// masterPort returns the port at which the world meets, if this host has its rank 0. The other
// ranks start once the cluster has it, so it is 0 while this one may be refused. Ranks with an
// image only begin their pulls then. host.mu must be held.
func (r *Rank) masterPort() uint32 {
	if r.Order.GetPlace() != 0 || r.delaysConfirmation() || r.refused != nil {
		return 0
	}
	return r.Order.GetMasterPort()
}

// maxHeldLines limits the total length of the last lines of output in a hello, because a message
// has at most 4 MiB. Programs beyond the limit are reported without their last lines.
const maxHeldLines = 2 << 20

// held returns what a hello says of a host: all runs, their orders, and the worlds that matter.
func (h *hosting) held() (runs []*musterv1.HeldRank, orders []uint64, worlds []*musterv1.ReservedWorld) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, world := range slices.Sorted(maps.Keys(h.worlds)) {
		worlds = append(worlds, &musterv1.ReservedWorld{World: world, Generation: h.worlds[world]})
	}
	free := maxHeldLines
	for _, r := range h.sorted() {
		exit := r.exit
		if n := len(exit.GetLastLines()); n <= free {
			free -= n
		} else {
			exit = proto.CloneOf(exit)
			exit.LastLines = ""
		}
		runs = append(runs, &musterv1.HeldRank{
			Proc: r.proc(), Order: r.Number, Started: r.started, Exit: exit, MasterPort: r.masterPort(), Capped: r.capped,
			LogFileError: r.logError,
		})
		orders = append(orders, r.Number)
	}
	return runs, orders, worlds
}

// masterPorts returns the ports at which worlds meet on this host, of runs that were ordered after
// a number or have passed their check since the last call.
func (h *hosting) masterPorts(after uint64) (ports []*musterv1.MasterPort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.sorted() {
		if port := r.masterPort(); port != 0 && (r.Number > after || r.portDue) {
			r.portDue = false
			ports = append(ports, &musterv1.MasterPort{World: r.Order.GetProc().GetWorld(), Order: r.Number, Port: port})
		}
	}
	return ports
}

// acknowledge forgets a run whose end the cluster knows.
func (h *hosting) acknowledge(number uint64) {
	h.mu.Lock()
	r := h.runs[number]
	delete(h.runs, number)
	if r != nil && r.replaced {
		h.reportIfNoneIsReplaced()
	}
	close(h.told)
	h.told = make(chan struct{})
	h.mu.Unlock()
	if r != nil {
		h.handler.Forget(r)
	}
}

// unreported returns how many exits the cluster has not committed yet, and a channel that is closed
// when that may have changed.
func (h *hosting) unreported() (count int, changed <-chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.runs {
		if r.exit != nil {
			count++
		}
	}
	return count, h.told
}

// FlushExits waits until the cluster has committed how each program of a host has exited. Call it
// before Leave, which drops exits that are still pending. If ctx ends first, the error contains
// their number. FlushExits returns nil if the member has ended or is not a host.
func (m *Member) FlushExits(ctx context.Context) error {
	if m.host == nil {
		return nil
	}
	for {
		count, changed := m.host.unreported()
		if count == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-m.done:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("%d exits are not reported: %w", count, contextError(ctx))
		}
	}
}

// ReportFailure is Member.ReportFailure for an actor of a program that this host runs. It has no
// effect once the program itself has joined.
func (r *Rank) ReportFailure(actor string, cause error) error {
	return r.host.member.reportFailure(r, r.seat().ProcID(), actor, cause)
}

// ReportRecovery is [Member.ReportRecovery] for an actor of a program that this host runs. It has
// no effect once the program itself has joined.
func (r *Rank) ReportRecovery(ctx context.Context, actor string) error {
	return r.host.member.reportRecovery(ctx, r, r.seat().ProcID(), actor)
}
