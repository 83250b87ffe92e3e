package fsm

import (
	"fmt"
	"slices"
	"strings"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file has the notes of Explain (view_explain.go). A note is a sentence that explains why
// something expected does not happen, or that warns of a surprise. In a note, "it" is the world or
// the rank that the request names.
//
// Each function checks one subject, independently of the others, and adds no note if all is as
// usual. An answer has the notes in this order:
//
//	about a           notes
//	world or rank     explainSuspendedTimers, explainStoredNotes, explainRegistry, and then:
//	living world      explainRefusedHost, the note of explainAllOrders, those of addNotesOnWorld
//	missing rank      explainWaiting
//	hosted rank       those of explainHostedRank
//	ended world       those of explainEndedWorld
//
// The server adds further notes, such as the scheduler's reason why a world waits. It finds the
// note with WaitsForTurn by its exact text, and replaces it.
//
// See drain_by.txt, requeue.txt, restart_warnings.txt, elastic_grows.txt, explain_topology.txt,
// restart_standby.txt and lifetime_causes.txt in testdata.

func addNote(r *musterv1.ExplainResponse, format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

// explainSuspendedTimers notes a restore or the mass-expiry brake, which suspend expiries and
// evictions in the whole cluster. The brake only concerns a living world.
func (s *State) explainSuspendedTimers(r *musterv1.ExplainResponse, isLiving bool) {
	if s.staged != nil {
		addNote(r, "a restore is in progress: until it ends, nothing expires or is evicted, and changes are refused")
	}
	if s.Braked() && isLiving {
		addNote(r, "the mass-expiry brake is on: %d of %d agents are silent at once, so no member expires and no job is evicted "+
			"until one lease has passed or `muster alarm release` is run", s.core.Brake.Silent, s.core.Brake.Agents)
	}
}

// explainStoredNotes adds the notes that the rules have stored in the record of a world.
func explainStoredNotes(r *musterv1.ExplainResponse, rec *musterv1.WorldRecord) {
	if rec.UlimitsNote != "" {
		addNote(r, "%s", rec.UlimitsNote)
	}
	if rec.LogFileNote != "" {
		addNote(r, "%s", rec.LogFileNote)
	}
}

// explainRefusedHost notes one lost host that concerns a world and needs a new credential.
func (s *State) explainRefusedHost(r *musterv1.ExplainResponse, rights Rights, rec *musterv1.WorldRecord) {
	if h := s.refusedHostOfWorld(rights, rec); h != nil {
		text, _ := s.describeLoss(h)
		addNote(r, "host %s is lost: %s", h.name, text)
	}
}

// refusedHostOfWorld returns a lost host that the caller sees, and whose credential the cluster
// refuses; nil if there is none. It prefers the host of the world's first cause. For a living
// world it also searches the hosts that have one of its places, and those that the world awaits.
func (s *State) refusedHostOfWorld(rights Rights, rec *musterv1.WorldRecord) *host {
	isRefused := func(h *host) bool {
		_, refused := s.describeLoss(h)
		return refused && rights.seesHost(h)
	}
	if h := s.pool.byName[rec.FirstCause.GetMachine()]; h != nil && isRefused(h) {
		return h
	}
	w := s.byGeneration[rec.Generation]
	if w == nil || !s.pool.hasClosed(isLostHost) {
		return nil
	}
	asks := demandOf(w)
	visited := 0
	for number := range s.pool.members.members.from(0) {
		visited++
		if visited > explainStep {
			break
		}
		h := s.hostAt(number)
		if h.closed != isLostHost {
			continue
		}
		concernsWorld := s.hasPlaceOf(h, w) || w.awaitsLostHost(h, asks)
		if concernsWorld && isRefused(h) {
			return h
		}
	}
	return nil
}

// awaitsLostHost reports whether w has a vacant place, and h is among the hosts that it could use.
// asks is the demand of w.
func (w *world) awaitsLostHost(h *host, asks *demand) bool {
	_, suits := asks.suits(h)
	if !suits || len(w.vacant) == 0 || !h.serves(w.rec.Team) {
		return false
	}
	if !h.isReserved() {
		return !OnlyReserved(w.rec.Spec)
	}
	namesWorld := func(r *musterv1.ReservedWorld) bool { return r.World == w.rec.World }
	return slices.ContainsFunc(h.rec.Spec.GetWorlds(), namesWorld)
}

// describeLoss returns why a host is not alive. If the cluster refuses its credential, the text
// also has the remedy. The state does not store that part, since a credential can end after the
// loss.
func (s *State) describeLoss(h *host) (text string, refused bool) {
	rec := s.hostRecord(h)
	text = rec.cause()
	if !isLost(rec) {
		return text, false
	}
	why := s.whyHostIsRefused(h)
	if why == "" {
		return text, false
	}
	if !strings.Contains(text, why) { // the stored cause may have it already
		text += "; it cannot return, since " + why
	}
	return fmt.Sprintf("%s; start its agent with a new invitation or token for %s, from `muster access add`",
		text, groupOf(h.rec.Owner)), true
}

// Notes on a living world.

// addNotesOnWorld adds the notes on a living world as a whole. r must have its MissingCount.
func (s *State) addNotesOnWorld(r *musterv1.ExplainResponse, w *world) {
	s.explainRestart(r, w)
	s.explainPause(r, w)
	s.explainDrain(r, w)
	explainRequeues(r, w.rec)
	s.explainWarnings(r, w)
	s.explainWaiting(r, w)
	s.explainManagers(r, w)
	s.explainUnixUser(r, w)
	explainLateHosts(r, w)
	s.explainSize(r, w)
	explainPlaces(r, w)
	s.explainTopology(r, w)
	s.explainStandby(r, w)
	s.explainGPUs(r, w)
}

// explainRestart notes a restart in progress, the rank that has stalled, and the stragglers.
func (s *State) explainRestart(r *musterv1.ExplainResponse, w *world) {
	if isRestarting := w.rec.Stop != 0 && w.rec.End == nil; isRestarting {
		addNote(r, "ranks end first; when the last one has ended, attempt %d begins", w.rec.Attempt+1)
	}
	s.explainOldWatchers(r, w)
	if stalled := w.rec.Stalled; stalled.GetVerdict() != nil {
		addNote(r, "%s", stalled.Verdict.Text)
	} else if stalled.GetNamed() {
		if _, rec := s.lookup(id.SeatOf(stalled.Progress.Proc)); rec != nil {
			addNote(r, "rank %d on %s %s", rec.rank, rec.machine(), s.describeStall(w, stalled, s.core.ClockNs))
		}
	}
	for _, straggler := range s.stragglersOf(w) {
		addNote(r, "%v", straggler)
	}
}

// explainDrain notes what the next planned drain of one of its hosts does to w. That host may also
// be one of its job, which then restarts.
func (s *State) explainDrain(r *musterv1.ExplainResponse, w *world) {
	if w.rec.Stop != 0 {
		return
	}
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); h.drainWaits() && !h.awaitsDrain() {
			addNote(r, "its host %s is draining, and waits for it to end", h.name)
			break
		}
	}
	m := s.nextMove(w)
	if h, at := s.nextDrained(w); h != nil && (m.host == nil || at < m.deadlineNs) {
		m = move{leaver: w, host: h, deadlineNs: at} // nothing restarts w
	}
	switch {
	case m.leaver == w:
		addNote(r, "its host %s is drained in %v; %s", m.host.name, s.drainIn(m.host), s.describeMove(m))
	case m.host != nil:
		addNote(r, "host %s of its job is drained in %v; %s", m.host.name, s.drainIn(m.host), s.describeMove(m))
	}
}

// describeMove returns what a planned drain does to the world on its host, or to its job.
func (s *State) describeMove(m move) string {
	w := m.leaver
	subject := "it"
	if m.job != nil {
		subject = "its job"
	}
	hasNotice := func(each *world) bool { return each.rec.Move.GetNoticeNs() != 0 }
	switch {
	case s.endsBy(w, m.deadlineNs):
		return "its time limit ends before that"
	case !s.isRestarted(w.rec):
		return "it is stopped then, since it has no restart policy"
	case m.job == nil && w.rec.Spec.GetRestart() == nil:
		return "it is stopped then, and its job restarts if that leaves too few replicas"
	case slices.ContainsFunc(s.worldsOfMove(m), hasNotice):
		return subject + " moves at the end of its next save, or else then"
	case s.losesWorkByMove(m):
		return subject + " goes on while no other host has room, and moves after its last save before then"
	}
	return subject + " moves then, since it has reported no save"
}

// explainRequeues notes what happens at the time limit of a world that has asked for requeues.
func explainRequeues(r *musterv1.ExplainResponse, w *musterv1.WorldRecord) {
	allowed := w.Spec.GetRequeueAtLimit()
	switch {
	case w.Requeues < allowed:
		addNote(r, "at its time limit it goes to the back of the queue with a fresh limit; it has used %d of %s",
			w.Requeues, plural(allowed, "requeue"))
	case allowed > 0:
		addNote(r, "it has used its %s, so it fails at its time limit", plural(allowed, "requeue"))
	}
}

// explainWarnings is explainWarningsOf for the first explainStep ranks of a world with a program.
func (s *State) explainWarnings(r *musterv1.ExplainResponse, w *world) {
	if w.rec.Spec.GetExec() == nil {
		return
	}
	var recs []*record
	visited := 0
	for _, slot := range w.members.from(0) {
		visited++
		if visited > explainStep {
			break
		}
		if rec := s.recs.at(slot); rec.extras().progress != nil {
			recs = append(recs, rec)
		}
	}
	s.explainWarningsOf(r, w, recs...)
}

// explainWarningsOf notes two warnings about running ranks: the progress is unreadable, or the
// first step is overdue. Each note names the first such rank, and counts the others.
func (s *State) explainWarningsOf(r *musterv1.ExplainResponse, w *world, recs ...*record) {
	var unreadable, overdue []*record
	for _, rec := range recs {
		if !rec.isRunning() {
			continue
		}
		switch progress := rec.extras().progress; {
		case progress.GetUnreadable() != "":
			unreadable = append(unreadable, rec)
		case progress.GetNoStepSinceNs() != 0:
			overdue = append(overdue, rec)
		}
	}
	if len(unreadable) > 0 {
		addNote(r, "%s %s", nameFirstRank(unreadable), s.describeUnreadable(unreadable[0].extras().progress))
	}
	if len(overdue) > 0 && s.lacksStep(w, overdue[0]) {
		addNote(r, "%s %s", nameFirstRank(overdue), s.describeNoStep(w, overdue[0].extras().progress))
	}
}

// nameFirstRank returns "rank 3 on b" for the first of some ranks, and counts the others.
func nameFirstRank(recs []*record) string {
	name := fmt.Sprintf("rank %d on %s", recs[0].rank, recs[0].machine())
	if len(recs) > 1 {
		name += fmt.Sprintf(" (like %d more)", len(recs)-1)
	}
	return name
}

// explainWaiting notes why nothing happens although members are missing or unhealthy.
func (s *State) explainWaiting(r *musterv1.ExplainResponse, w *world) {
	s.explainWhyNotStarted(r, w)
	c := w.rec.Condition
	if c.Status == musterv1.Status_STATUS_UNHEALTHY && hasStarted(c) && w.rec.Timeouts.EvictionNs == Never {
		addNote(r, "its eviction timeout is off: it stays unhealthy until its members recover or an operator stops it")
	}
}

// explainWhyNotStarted notes the first reason why hosts do not start the ranks of w.
func (s *State) explainWhyNotStarted(r *musterv1.ExplainResponse, w *world) {
	if w.rec.Spec == nil {
		addNote(r, "members have joined, but the world has not been created: nothing is started or evicted")
		return
	}
	if w.rec.Stop != 0 || w.rec.PausedUntilNs != 0 {
		return // no start is expected during a stop or a pause
	}
	hasProgram := w.rec.Spec.GetExec() != nil
	switch {
	case len(w.vacant) > 0:
		addNote(r, "it %s", s.whyWaiting(w))
	case w.rec.AwaitsRoles:
		addNote(r, "it has its hosts, and %s", s.describeAwaitedRoles(w))
	case s.awaitsGPUReport(w):
		addNote(r, "it starts when its hosts have reported the state of their GPUs")
	case w.rec.AwaitsImage:
		s.explainImageWait(r, w)
	case s.onlyAwaitsLateHost(w): // see explainLateHosts
	case len(w.rec.Predecessors) > 0: // see explainPause
	case hasProgram && w.rec.MasterPort == 0:
		addNote(r, "the other hosts wait until that of rank 0 has reported the port at which the ranks meet")
	case s.awaitsMaster(w) && s.anyPlaceLacksOrders(w):
		addNote(r, "some ranks wait until the host of rank 0 has acted on its order")
	case !hasProgram && w.reserved.Len() == 0 && r.MissingCount > 0:
		addNote(r, "the world has no program: its procs join by themselves")
	}
	s.explainUnreservedHosts(r, w)
}

// explainUnreservedHosts notes why a world without a program does not use the hosts of the pool.
func (s *State) explainUnreservedHosts(r *musterv1.ExplainResponse, w *world) {
	lacksHosts := w.rec.Spec.GetExec() == nil && r.MissingCount > 0 && w.reserved.Len() < int(PlacesOf(w.rec))
	hasOtherHosts := len(s.pool.hosts) > w.reserved.Len()
	if lacksHosts && hasOtherHosts {
		addNote(r, "a host gets ranks of a world without a program only if it names that world in its offer (Offer.Worlds in the Go SDK)")
	}
}

// describeAwaitedRoles names the roles of its job that w waits for.
func (s *State) describeAwaitedRoles(w *world) string {
	r, _ := s.roleOf(w.rec)
	if unready := r.unreadyRolesInAfter(); len(unready) > 0 {
		return "starts when these roles are live: " + printNames(unready)
	}
	return "starts when these roles have their hosts and images: " + printNames(r.heldBackPeers())
}

// explainManagers notes the living members among the first explainStep that manage the system.
func (s *State) explainManagers(r *musterv1.ExplainResponse, w *world) {
	var ranks []uint32
	visited := 0
	for rank, slot := range w.members.from(0) {
		visited++
		if visited > explainStep {
			break
		}
		if rec := s.recs.at(slot); rec.isAlive() && rec.mode() == musterv1.Mode_MODE_MANAGING_SYSTEM {
			ranks = append(ranks, rank)
		}
	}
	if len(ranks) > 0 {
		addNote(r, "the system is managed by %s: a manager is not counted as joined, and all worlds stop if it fails or is lost",
			printRanks(ranks))
	}
}

// explainUnixUser notes the hosts that w avoids because they lack its Unix user.
func (s *State) explainUnixUser(r *musterv1.ExplainResponse, w *world) {
	var names []string
	for _, h := range s.hostsWithoutUser(w) {
		names = append(names, h.name)
	}
	if len(names) > 0 {
		addNote(r, "it avoids %s, which cannot run %s", printNames(names), describeAccount(w.rec))
	}
}

// explainLateHosts notes what a machine that has just started still lacks.
func explainLateHosts(r *musterv1.ExplainResponse, w *world) {
	if late := w.rec.LateHosts; late != nil && !w.isLive() {
		addNote(r, "%s", describeLateHosts(late))
	}
}

func describeLateHosts(late *musterv1.LateHosts) string {
	return clip("a host that has just started is not ready for it: " + late.Reason)
}

// explainSize notes the size of an elastic world, and what can change that size.
func (s *State) explainSize(r *musterv1.ExplainResponse, w *world) {
	elastic := w.rec.Spec.GetElastic()
	if elastic == nil || w.rec.End != nil {
		return
	}
	text := fmt.Sprintf("it has %d of %d to %d ranks", Size(w.rec.Spec), elastic.MinProcs, elastic.MaxProcs)
	switch {
	case s.keepsMinimum(w):
		text += ", and leaves the other room to the roles of its job that have yet to start"
	case len(w.vacant) > 0: // the present size may still change, so this note omits it
		text = fmt.Sprintf("it starts with as many of %d to %d ranks as fit", elastic.MinProcs, elastic.MaxProcs)
	case w.rec.Growth != nil:
		text += ", and " + describeGrowth(w.rec)
	case MayGrow(w.rec):
		text += ", and grows when there is room that no waiting job needs"
	}
	addNote(r, "%s", text)
	s.explainPrefetch(r, w)
}

// explainPlaces notes two layouts that some programs do not expect: places of unequal sizes that
// the cluster has chosen, and several places on one host.
func explainPlaces(r *musterv1.ExplainResponse, w *world) {
	hosts := map[uint32]bool{}
	places := 0
	least, greatest := uint32(maxPerHost), uint32(0) // ranks in a place
	w.places.Scan(func(place uint32, p *musterv1.PlaceRecord) bool {
		from, to := RanksOf(w.rec, place)
		least, greatest = min(least, to-from), max(greatest, to-from)
		hosts[p.Host] = true
		places++
		return places < explainStep
	})
	if w.rec.ProcsPerHostChosen && w.rec.Spec.GetExec() != nil && least < greatest {
		addNote(r, "its nodes are unequal, with %d to %d ranks, since no equal ones fitted; Lightning refuses that, and --procs-per-host prevents it",
			least, greatest)
	}
	if len(hosts) < places {
		addNote(r, "its %d groups of ranks share %s, since no more had room: each acts as a node of its own, so LOCAL_RANK repeats; "+
			"--distinct-hosts prevents that", places, plural(uint32(len(hosts)), "host"))
	}
}

// explainTopology notes the first host of w that lacks a label of the setting topology.
func (s *State) explainTopology(r *musterv1.ExplainResponse, w *world) {
	keys := Topology(s.core.Settings)
	if len(keys) == 0 || OnlyReserved(w.rec.Spec) {
		return
	}
	visited := 0
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		h := s.hostAt(p.Host)
		for _, key := range keys {
			if _, ok := LabelValue(h.labels, key); !ok {
				addNote(r, "its host %s lacks the label %s of the setting topology; all such hosts count as one domain, however far apart",
					h.name, key)
				return false
			}
		}
		visited++
		return visited < explainStep
	})
}

// featureStandby is declared by an agent that supports Exec.Standby. Hosts park and wake processes
// by themselves, and the state has no record of those. A host without the feature only starts
// ranks more slowly, so a world does not need the feature.
const featureStandby = "standby"

// explainStandby notes the first host that parks no processes, although w asks for a standby.
func (s *State) explainStandby(r *musterv1.ExplainResponse, w *world) {
	if !w.rec.Spec.GetExec().GetStandby() {
		return
	}
	w.places.Scan(func(place uint32, p *musterv1.PlaceRecord) bool {
		h := s.hostAt(p.Host)
		if h.lacks(featureStandby) {
			addNote(r, "its ranks on %s start cold, since that agent lacks the feature %s; upgrade it, or use --needs %[2]s",
				h.name, featureStandby)
			return false
		}
		return place < explainStep
	})
}

// explainGPUs notes a fault of a GPU that w has survived so far. If such a fault has ended the last
// attempt, it notes that w avoids the host while an old rank still runs there.
func (s *State) explainGPUs(r *musterv1.ExplainResponse, w *world) {
	if c := s.expectedGPUCause(w.rec); c != nil && w.rec.Stop == 0 {
		addNote(r, "%s; the program runs on, and may hang", c.Text)
	}
	if len(w.vacant) > 0 && FledGPU(w.rec) {
		lastCause := w.rec.EarlierCauses[len(w.rec.EarlierCauses)-1]
		if h := s.pool.byName[lastCause.Machine]; h != nil && HasSurvivorOf(h.rec, w.rec.World) {
			addNote(r, "it avoids host %s, where SIGKILL has not ended one of its ranks", h.name)
		}
	}
}

// Notes on an ended world.

// explainUnconfirmed notes the ranks that had not answered when the stop of their world timed out.
func (s *State) explainUnconfirmed(r *musterv1.ExplainResponse, w *musterv1.WorldRecord) {
	op := s.stops[w.Stop]
	if op == nil {
		return
	}
	var first, count uint32
	for _, t := range op.targets {
		if t.Outcome == OutcomeNoAnswer && t.Proc.GetWorld() == w.World {
			if count == 0 {
				first = t.Proc.GetRank()
			}
			count++
		}
	}
	if count > 0 {
		addNote(r, "its stop has timed out: %s did not answer and may still run, such as rank %d",
			plural(count, "rank"), first)
	}
}

// explainNextRun notes that a job will create another world with the name of the ended world.
func (s *State) explainNextRun(r *musterv1.ExplainResponse, rights Rights) {
	if p, ok := s.visiblePart(rights, r.World.World); ok && p.awaitsTurn() {
		addNote(r, "this is an earlier run: the %s of job %s with this name waits for its turn",
			p.kind(), p.role.job.name())
	}
}
