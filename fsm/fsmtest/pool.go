package fsmtest

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"sort"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// Pool is a cluster in virtual time. It has the real state and scheduler, and hosts that obey their
// orders and never expire. Its methods panic if the state refuses a command.
type Pool struct {
	*Machine
	// Copy is the scheduler's copy of the state, and Result its last plan.
	Copy   *scheduler.Pool
	Result *scheduler.Result
	// Interval is the time between two plans while worlds wait and nothing changes.
	Interval time.Duration
	// StopTakes is how long programs run after they were asked to stop.
	StopTakes time.Duration
	// StopsApart ends each world in an entry of its own, also if one plan has stopped several.
	StopsApart bool
	// Deaf makes the hosts ignore their orders, so that worlds have places and never run.
	Deaf bool

	// Hooks may be nil. They may call After, but no method that applies a command.
	OnPlan  func(r *scheduler.Result, took time.Duration) // before its commands are applied
	OnApply func(commands []*musterv1.Command, took time.Duration)
	OnStart func(world string) // its first program has started
	OnStop  func(world string) // the first of its programs was asked to stop

	agenda   []appointment // the earliest last
	unread   fsm.PoolChanges
	ordered  []*musterv1.ProcRef
	hosts    map[string]*musterv1.ProcRef
	users    map[string]*musterv1.Caller
	programs map[string]*programs // by world
}

type appointment struct {
	atNs int64
	do   func()
}

// NewPool returns a pool without hosts. settings may be nil.
func NewPool(settings *musterv1.Settings) *Pool {
	p := &Pool{
		Machine: NewMachine(), Copy: scheduler.NewPool(), Result: &scheduler.Result{}, Interval: time.Minute,
		hosts: map[string]*musterv1.ProcRef{}, users: map[string]*musterv1.Caller{}, programs: map[string]*programs{},
	}
	p.Start(settings)
	again := TermStart(nil) // users need a secret, and one that comes later leaves the cluster open
	again.Fingerprints = []string{"secret"}
	p.StartTerm(again)
	p.ClockNs, p.unread = int64(time.Hour), scheduler.Everything(p.State)
	return p
}

// Do applies commands as one entry. Unless Manual is set, hosts and scheduler then react.
func (p *Pool) Do(commands ...*musterv1.Command) []*musterv1.Outcome {
	outcomes := p.apply(commands...)
	if !p.Manual {
		p.Settle()
	}
	return outcomes
}

// apply keeps no log, since a long run would fill the memory with it.
func (p *Pool) apply(commands ...*musterv1.Command) []*musterv1.Outcome {
	p.Log = append(p.Log, Logged{})
	entry, began := p.Seal(commands...), time.Now()
	applied, err := p.State.Apply(uint64(len(p.Log)), p.Term, entry)
	if p.OnApply != nil {
		p.OnApply(commands, time.Since(began))
	}
	if err != nil {
		panic(err)
	}
	for i, out := range applied.Outcomes {
		if out.GetRefusal() != nil {
			panic(fmt.Sprintf("%v: %s %v", commands[i], out.GetRefusal().GetMessage(), applied.Broken))
		}
	}
	e := applied.Effects
	addChanges(&p.unread, e.Pool)
	p.ordered = append(p.ordered, e.Orders...)
	for _, t := range e.Timers {
		if t.Kind != fsm.TimerMember && t.Kind != fsm.TimerDelivery && t.Kind != fsm.TimerRetention {
			p.await(t)
		}
	}
	return applied.Outcomes
}

// await proposes a timer when it is due.
func (p *Pool) await(t fsm.Timer) {
	atNs, ok := p.State.Deadline(t)
	switch {
	case ok && atNs >= p.ClockNs:
		p.After(time.Duration(atNs+1-p.ClockNs), func() { p.await(t) })
	case ok:
		p.After(0, func() {
			if atNs, ok := p.State.Deadline(t); ok && atNs < p.ClockNs {
				_, due, _ := p.State.Observe([]fsm.Timer{t})
				p.Do(&musterv1.Command{Body: &musterv1.Command_Due{Due: due}})
			}
		})
	}
}

// Settle lets hosts and scheduler react until neither has anything left to do.
func (p *Pool) Settle() { p.settle(false) }

func (p *Pool) settle(isDue bool) {
	for range maxRounds {
		p.obey()
		began := time.Now()
		p.read()
		if !p.Copy.TakeChanged() && !isDue {
			return
		}
		p.Result = scheduler.Replan(p.Copy, p.ClockNs, p.Result)
		if p.OnPlan != nil {
			p.OnPlan(p.Result, time.Since(began))
		}
		isDue = len(p.Result.Commands) > 0
		if isDue {
			p.apply(p.Result.Commands...)
		}
	}
	panic("the scheduler does not come to rest")
}

// read brings the scheduler's copy up to date.
func (p *Pool) read() {
	c := &p.unread
	slices.Sort(c.Hosts)
	slices.Sort(c.Worlds)
	c.Hosts, c.Worlds = slices.Compact(c.Hosts), slices.Compact(c.Worlds)
	for p.Copy.Number = p.State.Number(); p.Copy.Update(p.State, c); {
	}
	p.Copy.AddUsage(c.Usage, p.ClockNs/int64(time.Millisecond)+p.AheadMs)
	*c = fsm.PoolChanges{}
}

// After registers do. Run calls it when some time has passed.
func (p *Pool) After(d time.Duration, do func()) {
	atNs := p.ClockNs + int64(d)
	i := sort.Search(len(p.agenda), func(i int) bool { return p.agenda[i].atNs <= atNs })
	p.agenda = slices.Insert(p.agenda, i, appointment{atNs, do})
}

// Run lets some time pass.
func (p *Pool) Run(d time.Duration) {
	for endNs := p.ClockNs + int64(d); ; {
		nextNs, last := endNs+1, len(p.agenda)-1
		if len(p.Result.Queue) > 0 {
			nextNs = max(min(p.Result.NowNs+int64(p.Interval), p.Result.DueNs), p.ClockNs)
		}
		switch {
		case last >= 0 && p.agenda[last].atNs <= min(nextNs, endNs):
			next := p.agenda[last]
			p.agenda, p.ClockNs = p.agenda[:last], next.atNs
			next.do()
		case nextNs <= endNs:
			p.ClockNs = nextNs
			p.settle(true)
		default:
			p.ClockNs = endNs
			return
		}
	}
}

// Meta returns that of a new request.
func (p *Pool) Meta() *musterv1.RequestMeta {
	return &musterv1.RequestMeta{Id: fmt.Appendf(nil, "%16d", len(p.Log)), Issued: p.State.Number()}
}

// Create creates a world as a user of a team. Both may be empty.
func (p *Pool) Create(team, user string, spec *musterv1.WorldSpec) {
	if user != "" && p.users[user] == nil {
		hash := sha256.Sum256([]byte(user))
		invite := &musterv1.InviteRequest{
			Meta: p.Meta(), Name: user, Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR, Team: team}, TokenHash: hash[:],
		}
		p.apply(&musterv1.Command{Caller: &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT}, Body: &musterv1.Command_Invite{Invite: invite}})
		p.users[user] = p.State.Identify(hash[:])
	}
	upsert := &musterv1.UpsertWorldRequest{Meta: p.Meta(), Spec: spec}
	p.Do(&musterv1.Command{Caller: p.users[user], Body: &musterv1.Command_UpsertWorld{UpsertWorld: upsert}})
}

// Stop stops a world.
func (p *Pool) Stop(world string) {
	p.Do(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: p.Meta(), Worlds: []string{world}}}})
}

// SetTeam changes the limits of a team.
func (p *Pool) SetTeam(team string, limits *musterv1.TeamLimits) {
	p.Do(&musterv1.Command{Body: &musterv1.Command_SetTeam{SetTeam: &musterv1.SetTeamRequest{Meta: p.Meta(), Team: team, Limits: limits}}})
}

// World returns a world; its record is nil unless it has hosts or wants some.
func (p *Pool) World(name string) fsm.PoolWorld {
	w, _ := p.State.PoolWorld(p.State.Generation(name))
	return w
}
