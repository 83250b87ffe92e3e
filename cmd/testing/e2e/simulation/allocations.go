package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"muster/cmd/testing/e2e/workload"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// In this plan callers hold allocations, each in some phase, and then meet a fate. As in package
// attend, a caller and its companion both hold the lease. Meanwhile an agent crashes, and so does
// one server, or all of them for longer than a lease of a caller.

// leaseHolds fails unless an allocation ends soon after its caller has gone, and only then.
const leaseHolds workload.Check = "lease"

const (
	callerOutlasted workload.Situation = "an allocation outlasted a fault of its caller"
	callerLost      workload.Situation = "an allocation ended with its caller"
)

// callerMinute is how long a lease outlasts a silent caller. Finding a dead connection, or a new
// leader, adds up to noticeTime.
const callerMinute, noticeTime = time.Minute, 30 * time.Second

func newAllocationPlan(seed uint64) plan {
	r := rand.New(rand.NewPCG(seed, faultStream))
	crash := fault{Kind: "an agent crashes", At: between(r, 10*time.Second, time.Minute), For: time.Second, Pick: r.Uint64()}
	return plan{Seed: seed, Variant: allocationPlan, Faults: []fault{crash}}
}

// An allocation is one job, with the two processes that hold its lease.
type allocation struct {
	*cluster
	name              string
	lease             []byte
	caller, companion *leaseHolder
}

// A leaseHolder has a machine of its own, so that faults can strike it alone.
type leaseHolder struct {
	machine string
	*client.Client
}

// A fate strikes a caller. Its job must then end between least and most, or never if most is 0.
type fate struct {
	name        string
	strike      func(a *allocation)
	least, most time.Duration
	// sparesQueued means that a job without hosts gets a minute more.
	sparesQueued bool
}

var fates = []fate{
	{name: "lives", strike: func(*allocation) {}},
	{name: "loses its companion", strike: func(a *allocation) { a.companion.Close() }},
	{name: "is paused", strike: func(a *allocation) {
		time.AfterFunc(2*callerMinute, a.network.ImpairBoth(impairment{From: a.caller.machine, Paused: true}))
	}},
	{name: "is cut off briefly", strike: func(a *allocation) { time.AfterFunc(callerMinute*3/4, a.cutOff()) }},
	{name: "is cut off", strike: func(a *allocation) { a.cutOff() }, least: callerMinute, most: callerMinute + noticeTime},
	{name: "is killed", most: 2 * time.Second, strike: func(a *allocation) {
		a.caller.Close()
		death := &musterv1.AttendRequest{Lease: a.lease, End: musterv1.AttendRequest_END_KILLED}
		_ = a.companion.Cluster().Attend(context.Background(), death, func() {}) // the lease also runs out
		a.companion.Close()
	}},
	{name: "is killed with its companion", most: 6 * time.Second, sparesQueued: true, strike: func(a *allocation) {
		a.caller.Close()
		a.companion.Close()
	}},
}

func (a *allocation) cutOff() (mend func()) {
	return together(a.cut(a.caller.machine, ""), a.cut(a.companion.machine, ""))
}

func (c *cluster) executeAllocations(p plan, users workload.Config) {
	r := rand.New(rand.NewPCG(p.Seed, chanceStream))
	time.Sleep(5 * time.Second) // each agent joins
	outage := workload.Span{From: time.Now().Add(between(r, 10*time.Second, 2*callerMinute))}
	outage.To = outage.From.Add(pick(r, time.Second, callerMinute+noticeTime))
	var all sync.WaitGroup
	for _, s := range pick(r, c.allServers(), []*server{pick(r, c.allServers()...)}) {
		time.AfterFunc(time.Until(outage.From), func() { time.AfterFunc(time.Until(outage.To), s.kill()) })
	}
	for _, f := range p.Faults {
		all.Go(func() { c.strike(context.Background(), f) })
	}
	for i, f := range slices.Concat(fates, fates) {
		a := &allocation{cluster: c, name: fmt.Sprint("allocation-", i), lease: fmt.Appendf(nil, "%16d", i)}
		phase, delay := pick(r, workload.AllocationPhases...), between(r, 3*time.Second, callerMinute)
		if f.sparesQueued && !phase.HasHosts() {
			f.least, f.most = callerMinute, f.most+callerMinute
		}
		all.Go(func() {
			a.caller, a.companion = a.hold("caller"), a.hold("companion")
			defer a.caller.Close()
			defer a.companion.Close()
			end := workload.Allocate(&users, c.admin, a.name, a.lease, phase)
			defer end()
			time.Sleep(delay)
			a.meet(f, outage)
		})
	}
	all.Wait()
	time.Sleep(time.Until(outage.To))
	c.checkLeftovers()
	c.checkConverged()
}

// hold holds the lease until the result is closed.
func (a *allocation) hold(role string) *leaseHolder {
	h := &leaseHolder{machine: a.name + "-" + role}
	h.Client = a.newClient(a.newSockets(h.machine))
	go func() {
		for {
			err := h.Cluster().Attend(context.Background(), &musterv1.AttendRequest{Lease: a.lease}, func() {})
			if errors.Is(err, client.ErrClosed) {
				return
			}
			time.Sleep(500 * time.Millisecond)
		}
	}()
	return h
}

// meet strikes the caller, and checks its job. After an outage, each lease has a new minute.
func (a *allocation) meet(f fate, outage workload.Span) {
	a.record.Notef(a.name, "its caller %s", f.name)
	struck := time.Now()
	deadline := struck.Add(f.most)
	if f.most == 0 || outage.Overlaps(workload.Span{From: struck.Add(-noticeTime), To: deadline}) {
		latest := slices.MaxFunc([]time.Time{struck, outage.To}, time.Time.Compare)
		deadline = latest.Add(callerMinute + noticeTime)
	}
	f.strike(a)
	if f.least > 0 {
		a.checkAt(struck.Add(f.least-2*time.Second), f, false)
	}
	a.checkAt(deadline, f, f.most != 0)
}

func (a *allocation) checkAt(at time.Time, f fate, mustBeStopped bool) {
	time.Sleep(time.Until(at))
	found, err := a.admin.FindJob(context.Background(), &musterv1.FindJobRequest{Name: a.name})
	job := found.GetJob()
	isStopped := job.GetStatus() == musterv1.Status_STATUS_STOPPED || job.GetStatus() == musterv1.Status_STATUS_STOPPING
	lives := err == nil && job.GetEndedUnixMs() == 0 && !isStopped
	switch {
	case mustBeStopped && isStopped:
		a.record.Reach(callerLost, a.name)
	case !mustBeStopped && lives:
		a.record.Reach(callerOutlasted, a.name)
	default:
		a.record.Failf(leaseHolds, time.Now(), []string{a.name}, "its caller %s, and now the job is {%v}: %v", f.name, job, err)
	}
}
