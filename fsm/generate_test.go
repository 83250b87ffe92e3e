package fsm_test

import (
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// generator draws random histories. It uses few names and ranks, so that commands concern the same
// members, and many stale numbers, nonces and incarnations. In some histories a fleet also follows
// its orders, so that worlds become Live and complete. The same seed draws the same history.
type generator struct {
	*fsmtest.Machine
	Foreign bool // the last Step had an entry of another term or epoch
	// Extreme adds extreme numbers, long texts and unknown fields to commands and state files.
	Extreme bool
	// Before is nil unless the last Step had the command of an impostor. Then it has the records of
	// the earlier state except for the core record, and the step must not have changed them.
	Before [][]byte

	rng   *rand.Rand
	seen  []*musterv1.ProcRef  // of all joins
	ids   [][]byte             // used request ids
	sent  []*musterv1.Command  // for repetition
	runs  []*musterv1.HeldRank // ranks that hosts were ordered to start
	saved *file                // a state file of this history
	// Percentage of commands by an obedient fleet, and how many of 1000 that could end the system do.
	obedient, ending int

	deferring *rand.Rand // draws holds and begin times; nil if the history has none

	prompt  int                 // percentage of entries after which the scheduler comes to rest
	planned []*musterv1.Command // by the scheduler
	delayed []*musterv1.Command // its last plan, if that was not applied
	users   []*musterv1.Caller  // not nil if teams share the pool
}

// newGenerator starts a cluster with small tables, which overflow soon. Every fifth one begins
// under rules of version 1, a tenth each under versions 2 to 4, and a twentieth each under
// versions 5 to 7. Teams share two pools in seven.
func newGenerator(seed uint64) *generator {
	g := &generator{Machine: fsmtest.NewMachine(), rng: rand.New(rand.NewPCG(seed, 1))}
	if seed%3 != 2 {
		g.deferring = rand.New(rand.NewPCG(seed, 2))
	}
	s := fsm.DefaultSettings()
	s.EndedWorlds, s.Events, s.WorldEvents = 3, 100, 6
	s.RequestWindowNs, s.RetentionNs = int64(time.Minute), int64(2*time.Minute)
	s.Timeouts.EvictionNs, s.Timeouts.StartNs = int64(30*time.Second), int64(time.Minute)
	s.BrakePercent, s.BrakeMinimum = 40+g.rng.Uint32N(40), 2+g.rng.Uint32N(2)
	if seed%3 == 1 {
		s.MaxGraceNs = new(int64(seed%8) * int64(time.Second))
	}
	g.obedient, g.ending = 30*g.rng.IntN(4), 1
	if g.rng.IntN(2) == 0 {
		g.ending = 80
	}
	g.Manual, g.prompt = true, 100-20*g.rng.IntN(3)
	s.MinRunNs, s.PreemptWaitNs, s.ReserveAfterNs = g.seconds(0, 10), g.seconds(0, 30), g.seconds(1, 90)
	start := fsmtest.TermStart(s)
	if seed%5 == 4 {
		start.MachineVersion, s.UnrequestedDevices, s.MinRunNs, s.PreemptWaitNs = 1, "", 0, 0
	}
	if seed%10 == 3 {
		start.MachineVersion = 2
	}
	if seed%10 == 8 {
		start.MachineVersion = 3
	}
	if seed%10 == 6 {
		start.MachineVersion = 4
	}
	if seed%20 == 12 {
		start.MachineVersion = 5
	}
	if seed%20 == 2 {
		start.MachineVersion = 6
	}
	if seed%20 == 7 {
		start.MachineVersion = 7
	}
	if seed%7 < 2 {
		start.Fingerprints, g.ending, g.obedient = []string{"aaaa"}, 1, 90
	}
	if g.StartTerm(start); start.Fingerprints != nil {
		g.inviteTeams()
	}
	return g
}

// Step advances the clock and applies an entry with a few commands, and then the scheduler's plans.
// Sometimes it begins a term, applies an entry that must be dropped, or restores an earlier state
// instead.
func (g *generator) Step() fsm.Applied {
	g.ClockNs += g.rng.Int64N(int64(4 * time.Second))
	g.Foreign, g.Before = false, nil
	switch n := g.rng.IntN(100); {
	case n < 3:
		g.newTerm()
		return fsm.Applied{}
	case n < 5:
		g.Foreign = true
		e := g.Seal(g.command())
		if g.rng.IntN(2) == 0 {
			e.RaftTerm--
		} else {
			e.Epoch--
		}
		return g.Append(e)
	case n < 7:
		return g.restoreStep()
	case n < 10:
		return g.impostorStep()
	case n < 11 && g.State.MachineVersion() < fsm.MachineVersion:
		upgrade(g.Machine)
		return fsm.Applied{}
	}
	step := g.commandsStep
	if g.users != nil && g.rng.IntN(8) > 0 {
		step = g.poolStep
	}
	applied := step()
	g.deferSometimes()
	if len(g.delayed) > 0 {
		g.Apply(g.delayed...)
		g.delayed = nil
	}
	g.lead()
	return applied
}

// commandsStep applies an entry with a few commands of any kind.
func (g *generator) commandsStep() fsm.Applied {
	var commands []*musterv1.Command
	if g.rng.IntN(100) < g.obedient {
		commands = append(commands, g.allReport())
	}
	if g.State.Schedules() && g.rng.IntN(20) == 0 { // otherwise the server does not propose it
		commands = append(commands, g.keepArchive())
	}
	for range 1 + g.rng.IntN(3) {
		c := g.command()
		commands = append(commands, c)
		g.sent = append(g.sent, proto.CloneOf(c))
	}
	return g.note(g.Append(g.Seal(commands...)))
}

// note stores the members that joined.
func (g *generator) note(applied fsm.Applied) fsm.Applied {
	for _, o := range applied.Outcomes {
		if j := o.GetJoin(); j != nil {
			g.seen = append(g.seen, j.Proc)
		}
	}
	return applied
}

// newTerm begins a term. Half of the leaders name their voters.
func (g *generator) newTerm() {
	t := fsmtest.TermStart(nil)
	if g.rng.IntN(2) == 0 {
		t.Voters = []string{serverID(1, 0), serverID(2, 0), serverID(3, 0)}
	}
	t.Node = "n1"
	g.StartTerm(t)
}

func serverID(node, life int) string { return fmt.Sprintf("n%d-%08x", node, life) }

// command returns a new command, or repeats one as it was sent.
func (g *generator) command() *musterv1.Command {
	n := g.rng.IntN(100)
	switch {
	case len(g.sent) > 0 && n < 7:
		return proto.CloneOf(g.sent[g.rng.IntN(len(g.sent))]) // a late copy
	case len(g.sent) > 0 && n < 10:
		return proto.CloneOf(g.sent[len(g.sent)-1-g.rng.IntN(min(4, len(g.sent)))]) // an immediate retry
	}
	c := g.anyCommand
	if n < 10+g.obedient {
		c = g.obey
	}
	if !g.Extreme || g.rng.IntN(20) > 0 {
		return c()
	}
	return withExtreme(g.rng, c())
}

func (g *generator) anyCommand() *musterv1.Command {
	switch g.rng.IntN(25) {
	case 0:
		return g.decision()
	case 1:
		return g.limitCommand()
	case 2:
		return g.jobCommand()
	}
	if g.rng.IntN(5) < 2 {
		return g.hostCommand()
	}
	if g.rng.IntN(5) < 2 {
		return g.systemCommand()
	}
	return g.memberCommand()
}

func (g *generator) world() string { return []string{"a", "b", "c", "hostile"}[g.rng.IntN(4)] }

func (g *generator) bytes() []byte { return []byte(fmt.Sprintf("%016x", g.rng.Uint64())) }

// issued returns a number that a client may have: mostly the current one, sometimes an old one or
// none.
func (g *generator) issued() uint64 {
	n := g.State.Number()
	if g.rng.IntN(10) == 0 {
		return 0
	}
	if g.rng.IntN(4) == 0 && n > 0 {
		return n - min(n, g.rng.Uint64N(200))
	}
	return n
}

// ref returns a member: mostly one that joined recently, sometimes a rank that a host was ordered
// to start, or an invented one.
func (g *generator) ref() *musterv1.ProcRef {
	if len(g.seen) == 0 || g.rng.IntN(10) == 0 {
		return &musterv1.ProcRef{World: g.world(), Role: musterv1.Role_ROLE_WORKER, Rank: g.rng.Uint32N(5), Incarnation: g.issued()}
	}
	if len(g.runs) > 0 && g.rng.IntN(10) == 0 {
		return g.runs[g.rng.IntN(len(g.runs))].Proc
	}
	recent := g.seen[max(0, len(g.seen)-12):]
	return recent[g.rng.IntN(len(recent))]
}

func (g *generator) meta() *musterv1.RequestMeta {
	if len(g.ids) > 0 && g.rng.IntN(12) == 0 {
		return &musterv1.RequestMeta{Id: g.ids[len(g.ids)-1-g.rng.IntN(min(3, len(g.ids)))], Issued: g.issued()}
	}
	g.ids = append(g.ids, g.bytes())
	return &musterv1.RequestMeta{Id: g.ids[len(g.ids)-1], Issued: g.issued()}
}
