package raftnode_test

import (
	"cmp"
	"flag"
	"maps"
	"slices"
	"time"
)

// scrubTime is how long a running node may take to find and replace damaged files.
const scrubTime = 20 * time.Second

var diskEpisodes = map[string]func(*diskRun){
	"stopped": (*diskRun).damageStopped, "last-write": (*diskRun).loseLastWrite, "upgrade": (*diskRun).upgrade,
	"running": (*diskRun).damageRunning, "rot": (*diskRun).rotEverywhere,
	"errors": (*diskRun).failWrites, "crashes": (*diskRun).crashInWrites, "power": (*diskRun).cutPower,
	"cut": (*diskRun).cutLog, "reads": (*diskRun).failReads, "covered": (*diskRun).damageCovered,
}

// diskMix is what goes on beside an episode.
type diskMix struct {
	changeShare, snapshotShare float64       // of the turns of pass
	lateShare                  float64       // of the messages
	restartPause               time.Duration // the longest one
}

func (r *diskRun) drawMix() {
	mix := &diskMix{restartPause: oneOf(r.dice, 0, 0, 2*time.Second)}
	if r.chance(0.35) {
		mix.changeShare = oneOf(r.dice, 0.05, 0.3)
	}
	if r.chance(0.3) {
		mix.lateShare, mix.snapshotShare = oneOf(r.dice, 0, 0.003, 0.03), oneOf(r.dice, 0.05, 0.5)
	}
	r.note("MIX %+v", *mix)
	r.locked(func() { r.wasLate = r.wasLate || mix.lateShare > 0 })
	r.mix.Store(mix)
}

var searchEpisode = flag.String("search.episode", "", "the only kind of episode that the disk search runs, such as rot")

func (r *diskRun) runEpisode() {
	all := slices.Sorted(maps.Keys(diskEpisodes))
	weighted := append(all, "stopped", "stopped", "last-write", "last-write", "running", "cut", "reads")
	name := cmp.Or(*searchEpisode, oneOf(r.dice, weighted...))
	if diskEpisodes[name] == nil {
		r.fail("search", "there is no episode %q: choose from %v", name, all)
	}
	if name != "rot" { // The time of a scrub is that of a quiet cluster.
		r.drawMix()
	}
	diskEpisodes[name](r)
}

// cast divides the servers so that the victim is the only one in both of two majorities: with the
// holders it commits entries, and with the laggards it could elect a leader that lacks them.
type cast struct {
	victim            *diskServer
	holders, laggards []*diskServer
}

// castRoles chooses a victim that was not repaired yet, since a second repair is refused.
func (r *diskRun) castRoles() (c cast, ok bool) {
	others := shuffled(r.dice, r.servers)
	if len(r.founders) == 1 && r.chance(0.5) { // Only the first server's log has ever let it lead alone.
		others = slices.Clone(r.servers)
	}
	i := slices.IndexFunc(others, func(s *diskServer) bool { return s.process.store.Identity().Repair.Began.IsZero() })
	if i < 0 {
		return c, false
	}
	c.victim = others[i]
	others = slices.Delete(others, i, i+1)
	c.holders, c.laggards = others[:len(others)/2], others[len(others)/2:]
	r.note("EPISODE with the victim %s", c.victim.name)
	r.work(time.Second)
	if p := r.leader(); p != nil && slices.Contains(c.laggards, p.diskServer) && r.chance(0.5) {
		r.strandChange(p)
		r.pass(time.Second)
		return c, true
	}
	if r.chance(0.3) {
		r.lagByOneWrite(c)
		return c, true
	}
	for _, s := range c.laggards {
		switch r.below(4) {
		case 0:
			r.network.Isolate(s.name)
		case 1, 2:
			r.stop(s)
		}
	}
	r.pass(oneOf(r.dice, 0, time.Second))
	r.work(time.Second)
	return c, true
}

// lagByOneWrite lets the laggards miss so little that a victim without its last write would vote
// for them.
func (r *diskRun) lagByOneWrite(c cast) {
	r.pass(20 * time.Millisecond)
	r.stop(c.laggards...)
	before := r.committed()
	for began := time.Now(); r.committed() == before && time.Since(began) < 3*time.Second; {
		r.pass(20 * time.Millisecond)
	}
}

// stopMajority stops the victim and, mostly, the only other servers with its last entries.
func (r *diskRun) stopMajority(c cast) {
	if r.chance(0.8) {
		r.stop(append(slices.Clone(c.holders), c.victim)...)
	}
	r.stop(c.victim)
}

// tempt lets the victim and the laggards run alone, and then crashes servers while it recovers.
func (r *diskRun) tempt(c cast) {
	r.network.Heal()
	if r.chance(0.15) {
		r.setReadFault(c.victim, r.drawReadFault())
	}
	if r.chance(0.3) { // No other server tells the victim about the members.
		r.stop(c.laggards...)
		r.resume(c.victim)
		r.pass(r.upTo(time.Second))
	}
	r.resume(c.laggards...)
	r.resume(c.victim)
	if r.chance(0.3) { // The traces of a torn write are gone by the second start.
		r.stop(c.victim)
		r.resume(c.victim)
	}
	if r.chance(0.3) { // The holders answer, and are gone before an election.
		r.resume(c.holders...)
		r.pass(210 * time.Millisecond)
		r.stop(c.holders...)
	}
	r.pass(r.upTo(3 * time.Second))
	r.setFaults(c.victim, writeFaults{crashShare: oneOf(r.dice, 0, 0.02, 0.15)})
	for range r.below(4) {
		r.resume(r.servers...)
		r.pass(r.upTo(oneOf(r.dice, 300*time.Millisecond, 3*time.Second)))
		r.stop(oneOf(r.dice, r.servers...))
		r.pass(r.upTo(time.Second))
	}
}

func (r *diskRun) damageStopped() {
	if c, ok := r.castRoles(); ok {
		r.stopMajority(c)
		c.victim.mayBeDamaged = true
		r.damage(c.victim)
		r.tempt(c)
	}
}

// loseLastWrite damages an entry or a vote so that it looks torn, perhaps after a power cut.
func (r *diskRun) loseLastWrite() {
	c, ok := r.castRoles()
	if !ok {
		return
	}
	if r.chance(0.3) {
		r.setFaults(c.victim, writeFaults{diesAfterVote: true})
		c.victim.isHeldDown = true
		r.stop(c.holders...)
		r.resume(c.holders...)
		r.pass(time.Second)
	}
	r.setFaults(c.victim, writeFaults{losesPower: r.chance(0.5)})
	r.stopMajority(c)
	r.setFaults(c.victim, writeFaults{})
	c.victim.mayBeDamaged = true
	r.damageLastWrite(c.victim)
	r.tempt(c)
}

// cutLog takes any number of writes from the end of a WAL, together with the record of that end.
func (r *diskRun) cutLog() {
	if c, ok := r.castRoles(); ok {
		r.stopMajority(c)
		c.victim.mayBeDamaged = true
		r.cutTail(c.victim)
		r.tempt(c)
	}
}

// damageCovered damages old entries on some or all servers, which may crash as they start.
func (r *diskRun) damageCovered() {
	r.note("EPISODE of damage that snapshots cover")
	r.work(3 * time.Second)
	victims := shuffled(r.dice, r.servers)[r.below(len(r.servers)):]
	r.stop(oneOf(r.dice, victims, r.servers)...)
	for _, s := range victims {
		s.mayBeDamaged, s.isCovered = true, true
		for range 1 + r.below(3) {
			r.flipInCoveredEntry(s)
		}
		r.setFaults(s, writeFaults{crashShare: oneOf(r.dice, 0, 0.1, 0.3)})
	}
	for range 5 {
		r.resume(r.servers...)
	}
}

// upgrade starts the victim on files that v1.4.0 has used last, with damage that is detectable in
// those, or with none.
func (r *diskRun) upgrade() {
	if c, ok := r.castRoles(); ok {
		r.stopMajority(c)
		r.removeChecksums(c.victim)
		c.victim.mayBeDamaged = r.chance(0.7)
		if c.victim.mayBeDamaged {
			r.damageUnchecked(c.victim)
		}
		r.tempt(c)
	}
}

// damageRunning may crash the victim before it has found the damage, or while it replaces it.
func (r *diskRun) damageRunning() {
	c, ok := r.castRoles()
	if !ok {
		return
	}
	if r.chance(0.3) { // After a start it has yet to apply its log.
		r.stop(c.victim)
		r.resume(c.victim)
	}
	c.victim.mayBeDamaged = true
	oneOf(r.dice, r.damage, r.damage, r.damage, r.damageOpenMetaPage)(c.victim)
	r.setFaults(c.victim, writeFaults{crashShare: oneOf(r.dice, 0, 0, 0.05)})
	r.work(time.Second)
	if r.chance(0.5) { // The laggards need the damaged part.
		r.network.Heal()
		r.resume(c.laggards...)
	}
	r.pass(r.upTo(3 * time.Second))
	r.stopMajority(c)
	r.tempt(c)
}

// rotEverywhere damages all running servers at once. Each must be sound when all restart.
func (r *diskRun) rotEverywhere() {
	r.note("EPISODE of rot on all servers")
	r.work(2 * time.Second)
	for _, s := range r.servers {
		r.damage(s)
	}
	r.pass(scrubTime)
	r.stop(r.servers...)
}

// churn isolates servers under load, so that deposed leaders must delete the ends of their logs.
func (r *diskRun) churn() {
	for range 3 {
		r.network.Isolate(oneOf(r.dice, r.servers...).name)
		r.work(time.Second)
		r.network.Heal()
		r.pass(r.upTo(4 * time.Second))
	}
}

func (r *diskRun) failWrites() {
	victim := oneOf(r.dice, r.servers...)
	r.note("EPISODE of failed writes on %s", victim.name)
	r.network.Isolate(victim.name)
	r.work(time.Second)
	r.setFaults(victim, writeFaults{errorShare: oneOf(r.dice, 0.02, 0.1, 0.25)})
	r.network.Heal()
	r.pass(r.upTo(5 * time.Second))
	r.work(time.Second)
	if r.chance(0.5) {
		r.awaitHealth()
	}
	r.stop(victim)
}

func (r *diskRun) crashInWrites() {
	r.note("EPISODE of crashes in writes")
	for _, s := range r.servers {
		r.setFaults(s, writeFaults{crashShare: oneOf(r.dice, 0.005, 0.03), losesPower: r.chance(0.5)})
	}
	r.churn()
}

func (r *diskRun) cutPower() {
	r.note("EPISODE of a power cut")
	r.reach(powerCutOfAll)
	if r.chance(0.5) {
		r.churn()
	}
	r.work(time.Second)
	for _, s := range r.servers {
		s.isHeldDown = true
		r.setFaults(s, writeFaults{crashShare: 0.3, losesPower: true})
	}
	r.work(200 * time.Millisecond)
	r.stop(r.servers...)
}
