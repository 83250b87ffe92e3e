package raftnode_test

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Faults hide each other: a cluster that always crashes sends no late snapshot. So each seed lacks
// about half of the ingredients. Some orders of events need five ingredients and the absence of
// five others, which chance would hardly draw. A theme fixes those, and leaves the rest to chance.

type ingredient string

const (
	fiveNodes     ingredient = "five"      // instead of three
	heldKinds     ingredient = "holds"     // some kinds of messages are held on some links
	jitter        ingredient = "jitter"    // single messages are late
	outages       ingredient = "outages"   // all messages of a node are held, and resume kind by kind
	blockedLinks  ingredient = "blocks"    // links hold dials too, perhaps in one direction
	refusedLinks  ingredient = "refusals"  // connections break, and new ones are refused
	lostCalls     ingredient = "lost"      // a caller loses its connection, but its request arrives
	tornMessages  ingredient = "torn"      // a connection stalls in the middle of a message, perhaps for ever
	hungMinority  ingredient = "hangs"     // at the end; otherwise one server dies then
	slowDisks     ingredient = "slow"      // each write takes a time of its own
	diskStalls    ingredient = "stalls"    // a disk pauses
	diskErrors    ingredient = "errors"    // a disk refuses writes
	pauses        ingredient = "pauses"    // single goroutines pause, as on a busy machine
	crashes       ingredient = "crashes"   // and orderly restarts
	stands        ingredient = "stands"    // voters start elections without a pre-vote
	transfers     ingredient = "transfers" // and renewals of terms
	memberChanges ingredient = "members"
	manySnapshots ingredient = "snapshots" // with few trailing entries
	longTails     ingredient = "tails"     // a leader that is cut off appends many entries
	longFaults    ingredient = "long"      // some faults outlast the timeout of a call, and the fence
	aimedFaults   ingredient = "aimed"     // faults strike at delicate writes
	commonEnds    ingredient = "together"  // faults end at the same moments
)

var ingredients = []ingredient{
	fiveNodes, heldKinds, jitter, outages, blockedLinks, refusedLinks, lostCalls, slowDisks, diskStalls, diskErrors, pauses, crashes,
	stands, transfers, memberChanges, manySnapshots, longTails, longFaults, aimedFaults, commonEnds, tornMessages, hungMinority,
}

const ms = time.Millisecond

type theme struct {
	name          string
	weight        int
	with, without []ingredient // with takes precedence
	keepsLeader   bool         // its faults must cause no election
	strikesOne    bool         // they all strike the same follower
	tune          func(*mix)   // replaces some of the drawn numbers; may be nil
}

var themes = []theme{
	{name: "blind", weight: 6},
	{
		name: "duels of candidates", weight: 4,
		with:    []ingredient{heldKinds, stands},
		without: []ingredient{fiveNodes, outages, blockedLinks, refusedLinks, diskStalls, diskErrors, memberChanges, longFaults},
	},
	{
		name: "returning leaders", weight: 3,
		with:    []ingredient{refusedLinks, diskStalls, aimedFaults, commonEnds},
		without: ingredients,
		tune: func(m *mix) {
			m.faultGap, m.faultSpan, m.period = 300*ms, 700*ms, 6*time.Second
			m.leaderShare, m.briefShare, m.callGap = 0.9, 0, 50*ms
			m.focusFault, m.focusMoment = diskStalls, leaderWrite
		},
	},
	{
		name: "stale leaders", weight: 3,
		with:    []ingredient{heldKinds, stands, pauses},
		without: []ingredient{refusedLinks, slowDisks, diskStalls, diskErrors, crashes, manySnapshots, longFaults},
	},
	{
		name: "late snapshots", weight: 3,
		with:    []ingredient{manySnapshots, lostCalls, heldKinds},
		without: []ingredient{fiveNodes, outages, blockedLinks, diskErrors, stands, transfers, memberChanges},
		tune:    func(m *mix) { m.faultGap, m.callGap, m.trailingLogs = 200*ms, 10*ms, 1 },
	},
	{
		name: "overtaken snapshots", weight: 1,
		with:    []ingredient{manySnapshots, refusedLinks, pauses},
		without: []ingredient{outages, blockedLinks, diskErrors, memberChanges, longFaults},
		tune: func(m *mix) {
			m.faultGap, m.faultSpan, m.callGap = 300*ms, 300*ms, 10*ms
			m.trailingLogs, m.snapshotBytes, m.overtakenShare = 1, 20, 0.3
		},
	},
	{
		name: "replaced logs", weight: 4,
		with:    []ingredient{manySnapshots, aimedFaults, refusedLinks, crashes, longTails},
		without: []ingredient{fiveNodes, jitter, outages, blockedLinks, memberChanges, longFaults},
		tune: func(m *mix) {
			m.faultGap, m.faultSpan, m.leaderShare = 150*ms, 300*ms, 0.7
			m.trailingLogs, m.focusMoment = 1, replacingWrite
		},
	},
	{
		name: "changing members", weight: 4,
		with:    []ingredient{memberChanges, aimedFaults},
		without: []ingredient{jitter, outages, longFaults},
	},
	{
		name: "one follower is cut off", weight: 1, keepsLeader: true, strikesOne: true,
		with:    []ingredient{blockedLinks, refusedLinks, outages},
		without: ingredients,
	},
	{
		name: "slow disks", weight: 1, keepsLeader: true,
		with:    []ingredient{slowDisks, diskStalls},
		without: ingredients,
	},
}

// mix is what a seed draws before it starts.
type mix struct {
	theme       string
	keepsLeader bool
	strikesOne  bool
	ingredients []ingredient

	period      time.Duration // with faults
	faultGap    time.Duration // between two faults, on average
	faultSpan   time.Duration // of all but long faults, at most
	callGap     time.Duration // between two calls of a client, on average
	writeTime   time.Duration // of a slow disk, at most
	linkDelay   time.Duration
	lateShare   float64 // of the messages or links
	leaderShare float64 // of the faults that seek the leader
	briefShare  float64 // of the faults that last a tenth of faultSpan at most

	// One fault strikes very often at one moment, if the mix has it.
	focusFault  ingredient
	focusMoment moment

	trailingLogs   uint64
	snapshotBytes  int64
	overtakenShare float64 // of a follower's own snapshots, which wait for one of the leader
}

func (m mix) has(i ingredient) bool { return slices.Contains(m.ingredients, i) }

func drawMix(d *dice) mix {
	var weighted []theme
	for _, t := range themes {
		weighted = append(weighted, slices.Repeat([]theme{t}, t.weight)...)
	}
	t := oneOf(d, weighted...)
	m := mix{
		theme: t.name, keepsLeader: t.keepsLeader, strikesOne: t.strikesOne, period: 3 * time.Second,
		faultGap: oneOf(d, 15*ms, 50*ms, 150*ms), faultSpan: oneOf(d, 100*ms, 300*ms, 900*ms), callGap: oneOf(d, 8*ms, 25*ms, 80*ms),
		linkDelay: oneOf(d, ms/10, ms, 3*ms), lateShare: oneOf(d, 0.1, 0.25, 0.5), leaderShare: 0.3, briefShare: 0.5,
		focusFault: oneOf(d, crashes, diskErrors, diskStalls, heldKinds, refusedLinks), focusMoment: oneOf(d, leaderWrite, replacingWrite),
	}
	for _, i := range ingredients {
		isDrawn := d.chance(0.5) && !slices.Contains(t.without, i)
		if isDrawn || slices.Contains(t.with, i) {
			m.ingredients = append(m.ingredients, i)
		}
	}
	if m.has(longFaults) { // A leader must have a chance to outlast a long fault.
		m.period, m.faultGap, m.callGap = 3*m.period, 5*m.faultGap, 3*m.callGap
	}
	if m.has(slowDisks) {
		m.writeTime = oneOf(d, 2*ms, 10*ms, 40*ms)
	}
	if m.has(manySnapshots) {
		m.trailingLogs, m.snapshotBytes = oneOf[uint64](d, 1, 1, 4, 16), oneOf[int64](d, 20, 200, 1000)
	}
	if t.tune != nil {
		t.tune(&m)
	}
	return m
}

// dice is a seeded source of randomness for concurrent use.
type dice struct {
	mu   sync.Mutex
	rand *rand.Rand
}

func newDice(seed uint64) *dice { return &dice{rand: rand.New(rand.NewPCG(seed, seed))} }

func (d *dice) float() float64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rand.Float64()
}

func (d *dice) chance(p float64) bool { return d.float() < p }

func (d *dice) upTo(limit time.Duration) time.Duration {
	return time.Duration(d.float() * float64(limit))
}

// around returns the time until the next of independent events.
func (d *dice) around(mean time.Duration) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return time.Duration(d.rand.ExpFloat64() * float64(mean))
}

func oneOf[T any](d *dice, values ...T) T { return values[int(d.float()*float64(len(values)))] }
