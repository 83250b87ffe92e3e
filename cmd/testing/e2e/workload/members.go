package workload

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Situations of members that join by themselves.
const (
	MemberExpired  Situation = "a member expired"
	MemberRejoined Situation = "a member joined again"
)

const (
	membersWorld = "members"
	memberCount  = 3
	// leavingRank leaves now and then, and may stay away for longer than a lease.
	leavingRank = memberCount - 1
)

func memberName(rank uint32) string { return fmt.Sprint("member-", rank+1) }

// members is the actor that keeps some members of the SDK in a world. It checks that neither they
// nor hosts expire while they are healthy.
type members struct {
	cfg        *Config
	operations *operations
	watchers   *watchers
	all        []*sdkMember
}

type sdkMember struct {
	rank   uint32
	client *client.Client
	member *client.Member // nil while it is none
	// ends are the lives of the incarnations that the cluster has ended.
	ends     []Span
	rejoined chan struct{}
}

func newMembers(cfg *Config, operations *operations, watchers *watchers) *members {
	a := &members{cfg: cfg, operations: operations, watchers: watchers}
	for rank := range uint32(memberCount) {
		a.all = append(a.all, &sdkMember{rank: rank, client: cfg.Connect(memberName(rank))})
	}
	return a
}

func (a *members) act(ctx context.Context) {
	var acting sync.WaitGroup
	for _, m := range a.all {
		acting.Go(func() {
			random := a.cfg.random(120 + uint64(m.rank))
			for away := time.Duration(0); idle(ctx, random, 100*time.Millisecond, 100*time.Millisecond+away); {
				away = 0
				// A join or a leave that was cut short would leave a member behind that does not
				// report.
				patient, cancel := outlast(ctx)
				if m.join(patient) == nil && a.stay(ctx, m, time.Duration(1+random.IntN(30))*time.Second) {
					if m.member.Leave(patient) == nil {
						away = 2 * a.cfg.Lease
					}
					m.member = nil
				}
				cancel()
			}
		})
	}
	acting.Wait()
}

// outlast returns a context that ends some time after ctx.
func outlast(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(requestTime, cancel) })
	return longer, func() {
		stop()
		cancel()
	}
}

// join also creates the world, which a restore may have undone.
func (m *sdkMember) join(ctx context.Context) error {
	_, err := m.client.Cluster().UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: openWorld(membersWorld)})
	if err != nil {
		return err
	}
	rejoined := make(chan struct{}, 1)
	m.rejoined = rejoined
	m.member, err = m.client.Join(ctx, client.MemberConfig{
		World: membersWorld, Rank: m.rank, Key: memberName(m.rank), Machine: memberName(m.rank),
		OnRejoin: func(*musterv1.ProcRef) {
			select {
			case rejoined <- struct{}{}:
			default:
			}
		},
	})
	return err
}

// stay notes the verdicts on a member until it ends, or ctx does. It returns true when it is time
// to leave.
func (a *members) stay(ctx context.Context, m *sdkMember, length time.Duration) (leave bool) {
	var over <-chan time.Time
	if m.rank == leavingRank {
		over = time.After(length)
	}
	for {
		acknowledged := m.member.Lease().Add(-a.cfg.Lease) // when the join was sent, or a later report
		select {
		case <-ctx.Done():
			return false
		case <-over:
			return true
		case <-m.rejoined:
			m.ends = append(m.ends, Span{acknowledged, time.Now()})
			a.cfg.Record.Reach(MemberRejoined, memberName(m.rank))
		case <-m.member.Done():
			m.ends = append(m.ends, Span{acknowledged, time.Now()})
			a.cfg.Record.Notef(memberName(m.rank), "has ended: %v", m.member.Err())
			m.member = nil
			return false
		}
	}
}

// settle waits until the cluster has acknowledged a new report of each member. Then they leave.
func (a *members) settle(ctx context.Context) {
	began := time.Now()
	for _, m := range a.all {
		var err error
		if !awaitTrue(ctx, func() bool {
			if m.member == nil || m.member.Err() != nil {
				err = m.join(ctx)
			}
			return err == nil && m.member.Lease().After(began.Add(a.cfg.Lease))
		}) {
			name := memberName(m.rank)
			a.cfg.Record.Failf(Progress, time.Now(), []string{name}, "%s has no new lease after the faults (its join: %v)", name, err)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTime)
	defer cancel()
	for _, m := range a.all {
		if m.member != nil {
			_ = m.member.Leave(ctx) // the stop ends it otherwise
		}
	}
	if _, err := a.all[0].client.Cluster().Stop(ctx, &musterv1.StopRequest{Worlds: []string{membersWorld}}); err != nil {
		a.cfg.Record.Failf(Progress, time.Now(), []string{membersWorld}, "cannot stop the world of the members: %v", err)
	}
}

// StateLost is the Fault of an outage after which an agent returns without its state. For the
// incarnation of the earlier agent, that outage never ends.
const StateLost = "an agent crashes and loses its state"

// NameTaken is the Fault of an outage in which a second machine takes the name of a host. It lasts
// until the first one is off.
const NameTaken = "another machine takes over the name of a host"

// ServerStopped is the Fault of an outage that begins with a stop in good order.
const ServerStopped = "a server is stopped"

// LastLeaderOff is the Fault of an outage before which the leader has extended all leases.
const LastLeaderOff = "the last leader is stopped, and its machine turned off"

// AgentCrashes is the Fault of an outage in which the keepers of a host have no agent.
const AgentCrashes = "an agent crashes"

// The Faults of outages in which a host must go on reporting.
const (
	DiskFull     = "a host's disk is full"
	DiskSlow     = "a host's disk is slow"
	DiskHangs    = "a host's disk hangs"
	KeeperKilled = "a keeper is killed"
)

// loss is the expiry of a host or a member.
type loss struct {
	machine       string
	joined, clock time.Duration // in cluster time
	seen          time.Time
}

// clockLag is how far the cluster time in a read may be behind that of the leader.
const clockLag = time.Second

// check needs the watchers to have ended.
func (a *members) check() {
	record := a.cfg.Record
	for _, l := range a.watchers.losses {
		// The silence was a lease of cluster time. That may have been much longer by our clock.
		span := Span{a.operations.notYet(l.clock - a.cfg.Lease - clockLag), l.seen}
		beforeGrace := a.operations.notYet(l.clock - a.cfg.Lease - electionGrace - clockLag)
		checkLoss(record, l.machine, a.operations.notYet(l.joined-clockLag), beforeGrace, span, a.cfg.Lease)
	}
	for _, m := range a.all {
		_ = m.client.Close() // nothing depends on it
		for _, life := range m.ends {
			checkVerdict(record, memberName(m.rank), life, a.cfg.Lease)
		}
	}
}

// checkVerdict demands a reason for the end of an incarnation. It also finds an expiry that no
// watcher has seen.
func checkVerdict(record *Record, machine string, life Span, lease time.Duration) {
	if !record.restoredDuring(life) && silenced(record.Outages(), machine, life, lease) < lease {
		record.Failf(Expiry, life.To, []string{machine}, "the cluster has ended %s, although no outage or restore since %s explains that",
			machine, record.Since(life.From))
	}
}

// electionGrace is the default of the setting "grace". A new leader delays an expiry by that much.
const electionGrace = 2 * time.Second

// checkLoss demands that the outages of a machine explain why it was silent for a lease within a
// span. The incarnation has not joined before joined. If an election has delayed the expiry, the
// silence may have begun at beforeGrace, which is one grace of cluster time before the span.
func checkLoss(record *Record, machine string, joined, beforeGrace time.Time, span Span, lease time.Duration) {
	outages := record.Outages()
	for i, o := range outages {
		if o.Fault == StateLost && !o.From.Before(joined) {
			outages[i].To = time.Time{}
		}
	}
	// A restore brings back incarnations that have ended since the save, and nobody reports for
	// those.
	mayHaveEnded := machine == memberName(leavingRank) ||
		slices.ContainsFunc(outages, func(o Outage) bool { return o.Machine == machine && o.From.Before(span.To) })
	silent := span
	if slices.ContainsFunc(outages, func(o Outage) bool { return o.Machine == "" && o.Overlaps(span) }) {
		silent.From = beforeGrace
	}
	if mayHaveEnded && record.restoredDuring(silent) {
		return
	}
	if silence := silenced(outages, machine, span, lease); silence < lease {
		record.Failf(Expiry, span.To, []string{machine}, "%s has expired, although its outages explain only %v of silence, and its lease is %v",
			machine, silence.Round(time.Millisecond), lease)
	}
}

// reconnectTime is how long a member may need to report after an outage: the SDK's longest pause
// between two dials.
const reconnectTime = 3 * time.Second

// silenced returns for how much of a span the outages of a machine may have kept it from reporting.
// Each counts from the last report before it until the reconnect. A lease has five reports.
func silenced(outages []Outage, machine string, span Span, lease time.Duration) (total time.Duration) {
	counted := span.From
	for _, o := range outages {
		if o.Machine != machine || machine == "" || slices.Contains([]string{DiskFull, DiskSlow, DiskHangs, KeeperKilled}, o.Fault) {
			continue
		}
		from, to := o.From.Add(-lease/5), o.To.Add(reconnectTime)
		if slices.ContainsFunc(outages, func(other Outage) bool {
			return other.Machine == "" && other.Overlaps(Span{o.From.Add(-lease), o.From})
		}) {
			from = from.Add(-reconnectTime) // it may not have reached the new leader yet
		}
		if from.Before(counted) {
			from = counted
		}
		if o.To.IsZero() || to.After(span.To) {
			to = span.To
		}
		if to.After(from) {
			total, counted = total+to.Sub(from), to
		}
	}
	return total
}
