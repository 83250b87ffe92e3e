package raftnode_test

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/raftnode/raftnodetest"
)

// callTimeout is after how long a node gives up a message to another one.
const callTimeout = 3 * time.Second

// faultKind is a fault that strikes one process. It returns at once, and ends by itself.
type faultKind struct {
	ingredient ingredient
	strike     func(*searchProcess)
	weights    []int   // a seed draws one of them
	aimed      float64 // its probability before and after a delicate write
}

func (r *seedRun) faultKinds() []faultKind {
	return []faultKind{
		{heldKinds, r.holdSome, []int{2, 6}, 0.05},
		{outages, r.holdAll, []int{1, 2}, 0.01},
		{blockedLinks, r.block, []int{1, 2}, 0.01},
		{refusedLinks, r.refuse, []int{1, 3}, 0.01},
		{diskStalls, r.stall, []int{1, 2}, 0.05},
		{crashes, r.crash, []int{1}, 0.01},
		{stands, r.stand, []int{2, 6}, 0},
		{transfers, r.transfer, []int{2, 6}, 0},
		{memberChanges, r.changeMember, []int{3, 9}, 0},
	}
}

func (r *seedRun) injectFaults() {
	var weighted []faultKind
	for _, kind := range r.faultKinds() {
		if r.has(kind.ingredient) {
			weighted = append(weighted, slices.Repeat([]faultKind{kind}, oneOf(r.dice, kind.weights...))...)
		}
	}
	if r.keepsLeader {
		time.Sleep(time.Second) // virtual: the candidates of the first election give up
	}
	first := r.leader()
	victim := r.victim
	if r.strikesOne {
		follower := r.servers[slices.IndexFunc(r.servers, func(s *searchServer) bool { return s != first.searchServer })]
		victim = follower.process.Load
	}
	r.faulty.Store(true)
	for end := time.Now().Add(r.period); time.Now().Before(end); time.Sleep(r.around(r.faultGap)) {
		if r.keepsLeader && r.leader() != first {
			r.fail("election", "harmless faults have cost %s its leadership", first.name)
		}
		if p := victim(); len(weighted) > 0 && p.isAlive() {
			oneOf(r.dice, weighted...).strike(p)
		}
	}
}

func (r *seedRun) endFaults() {
	r.locked(func() { r.faulty.Store(false) })
	r.faults.Wait()
	r.note("the faults have ended")
}

// inBackground runs a fault that takes time, unless the faults have ended.
func (r *seedRun) inBackground(fault func()) {
	r.locked(func() {
		if r.faulty.Load() {
			r.faults.Go(fault)
		}
	})
}

// victim draws a process, and prefers the leader.
func (r *seedRun) victim() *searchProcess {
	if leader := r.leader(); leader != nil && r.chance(r.leaderShare) {
		return leader
	}
	return oneOf(r.dice, r.servers...).process.Load()
}

// strikes draws whether a fault of an ingredient happens now.
func (r *seedRun) strikes(i ingredient, probability float64) bool {
	return r.faulty.Load() && r.has(i) && r.chance(probability)
}

// aim may strike a process before or after a write.
func (r *seedRun) aim(p *searchProcess, at moment) {
	if at == usualWrite || !p.isAlive() {
		return
	}
	for _, kind := range r.faultKinds() {
		if r.strikes(kind.ingredient, r.aimedShare(kind.ingredient, at, kind.aimed)) {
			kind.strike(p)
		}
	}
}

// aimedShare returns the probability of a fault at a moment, from that at a delicate write.
func (r *seedRun) aimedShare(fault ingredient, at moment, delicate float64) float64 {
	switch {
	case at == usualWrite || delicate == 0 || !r.has(aimedFaults):
		return 0
	case fault == r.focusFault && at == r.focusMoment:
		return 0.4
	case at == delicateWrite:
		return delicate
	}
	return 4 * delicate
}

// faultTime draws how long a fault lasts.
func (r *seedRun) faultTime() time.Duration {
	switch {
	case r.has(longFaults) && r.chance(0.03):
		return 2*time.Second + r.upTo(callTimeout)
	case r.chance(r.briefShare):
		return r.upTo(r.faultSpan / 10)
	case r.has(commonEnds):
		return r.faultSpan - time.Since(r.began)%r.faultSpan
	}
	return r.upTo(r.faultSpan)
}

func (r *seedRun) holdSome(p *searchProcess) {
	r.hold(p, func() time.Duration {
		if !r.chance(r.lateShare) {
			return 0
		}
		return r.faultTime()
	})
}

func (r *seedRun) holdAll(p *searchProcess) {
	d := r.faultTime()
	r.note("FAULT %s has an outage of %v", p.name, d)
	r.hold(p, func() time.Duration { return d + r.upTo(100*time.Millisecond) })
}

// hold draws a time for each kind of message on each link of a process, unless it is held already.
func (r *seedRun) hold(p *searchProcess, draw func() time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	for _, other := range r.servers {
		for kind := range messageKinds {
			for _, key := range []heldMessages{
				{p.name, other.name, kind, false}, {p.name, other.name, kind, true},
				{other.name, p.name, kind, false}, {other.name, p.name, kind, true},
			} {
				if d := draw(); d > 0 && !r.held[key].After(now) {
					r.held[key] = now.Add(d)
				}
			}
		}
	}
}

// oneOrAll draws the name of a server, or "" for all.
func (r *seedRun) oneOrAll() string { return oneOf(r.dice, "", oneOf(r.dice, r.servers...).name) }

func (r *seedRun) block(p *searchProcess) {
	other, d := r.oneOrAll(), r.faultTime()
	out := raftnodetest.Fault{From: p.name, To: other, Blocked: true}
	in := raftnodetest.Fault{From: other, To: p.name, Blocked: true}
	for _, f := range oneOf(r.dice, [][]raftnodetest.Fault{{out}, {in}, {out, in}}...) {
		r.note("FAULT %q to %q is blocked for %v", f.From, f.To, d)
		time.AfterFunc(d, r.network.Impair(f))
	}
}

func (r *seedRun) refuse(p *searchProcess) {
	other, d := r.oneOrAll(), r.faultTime()
	r.note("FAULT %s loses its connections, and refuses %q for %v", p.name, other, d)
	r.locked(func() {
		for _, s := range r.servers {
			if other == "" || other == s.name {
				r.refused[[2]string{p.name, s.name}] = time.Now().Add(d)
				r.refused[[2]string{s.name, p.name}] = time.Now().Add(d)
			}
		}
	})
	r.network.Reset(p.name)
	if p == r.leader() && other == "" && r.has(longTails) {
		r.appendTail(p)
	}
}

// appendTail makes a leader append more entries than its clients can have in flight. Its log may
// then reach beyond the snapshots of its successor, although the search takes so many.
func (r *seedRun) appendTail(p *searchProcess) {
	start := &musterv1.Command{Body: &musterv1.Command_TermStart{TermStart: &musterv1.TermStart{}}}
	entry, _ := proto.Marshal(&musterv1.Entry{Format: 1, Commands: []*musterv1.Command{start}})
	for range 20 {
		r.inBackground(func() { p.node.Raft().Apply(entry, time.Second) })
	}
}

// overtakeSnapshot lets a follower fall behind, and holds the snapshot that it has begun until it
// has installed one of the leader. A random pause hardly ever ends before the next entry arrives.
func (r *seedRun) overtakeSnapshot(p *searchProcess) {
	if p == r.leader() {
		return
	}
	r.note("FAULT a snapshot of %s waits for one of the leader", p.name)
	r.refuse(p)
	select {
	case <-p.installed:
	case <-time.After(3 * r.faultSpan):
	case <-p.life.Done():
	}
}

func (r *seedRun) stall(p *searchProcess) {
	d := r.faultTime()
	r.note("FAULT the disk of %s stalls for %v", p.name, d)
	r.locked(func() { p.stalledUntil = time.Now().Add(d) })
}

// crash ends a process, sometimes in order, and starts the next one.
func (r *seedRun) crash(p *searchProcess) {
	r.inBackground(func() {
		if r.chance(0.2) {
			r.stop(p)
		}
		if p.die() {
			p.close()
			time.Sleep(r.faultTime())
			r.start(p.searchServer)
		}
	})
}

// stop closes a node in order, perhaps while its disk stalls for longer than Close waits for calls.
func (r *seedRun) stop(p *searchProcess) {
	if r.strikes(diskStalls, 0.5) {
		r.locked(func() { p.stalledUntil = time.Now().Add(6 * raftnode.DefaultTimeout) })
		time.Sleep(r.upTo(raftnode.DefaultTimeout))
	}
	r.note("FAULT %s stops", p.name)
	p.close()
}

// operate makes a call that may fail, as an operator would.
func (r *seedRun) operate(p *searchProcess, what string, call func(context.Context) error) {
	r.inBackground(func() {
		ctx, cancel := context.WithTimeout(p.life, 500*time.Millisecond)
		defer cancel()
		r.note("FAULT %s %s", p.name, what)
		if err := call(ctx); err != nil {
			r.note("%s %s in vain: %v", p.name, what, err)
		}
	})
}

// stand starts an election at a voter, as a wrong suspicion or the late order of a transfer does.
func (r *seedRun) stand(p *searchProcess) {
	status := p.node.Status()
	isVoter := slices.ContainsFunc(status.Servers, func(s raftnode.Server) bool { return s.Name == p.name && s.Voter })
	if isVoter && status.Role != raftnode.RoleLeader {
		r.operate(p, "stands", p.node.Stand)
	}
}

func (r *seedRun) transfer(to *searchProcess) {
	p := r.leader()
	if p == nil {
		return
	}
	if p == to && r.chance(0.3) {
		r.note("FAULT %s renews its term", p.name)
		p.term.Load().Renew()
		return
	}
	successor := to.name
	if p == to {
		successor = ""
	}
	r.operate(p, "transfers to "+successor, func(ctx context.Context) error {
		err := p.node.TransferLeadership(ctx, successor)
		if err == nil {
			r.reach(transferDone)
		}
		return err
	})
}

// changeMember adds, promotes, demotes or removes a server.
func (r *seedRun) changeMember(target *searchProcess) {
	p := r.leader()
	if p == nil {
		return
	}
	id := target.node.Status().ServerID
	servers := p.node.Status().Servers
	i := slices.IndexFunc(servers, func(s raftnode.Server) bool { return s.ID == id })
	switch {
	case i < 0:
		r.operate(p, "adds "+target.name, func(ctx context.Context) error {
			_, _, err := p.node.Rejoin(ctx, target.name)
			return err
		})
	case r.chance(0.15):
		r.operate(p, "removes "+target.name, func(ctx context.Context) error { return p.node.Remove(ctx, id, "") })
	case !servers[i].Voter:
		r.operate(p, "promotes "+target.name, func(ctx context.Context) error { return p.node.SetVote(ctx, id, true) })
	case p.name != target.name && r.chance(0.5):
		r.operate(p, "demotes "+target.name, func(ctx context.Context) error { return p.node.SetVote(ctx, id, false) })
	}
}
