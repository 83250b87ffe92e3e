package fsm

import (
	"fmt"
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file decides when a world gives up a host because its program does not start or keeps
// failing there. Otherwise a world restarts on the hosts that it has, without the scheduler.
//
// A host may be unable to start a rank that another host can run. There are four reasons. If an
// exit shows several, the leftmost decides.
//
//	              missing user     unwell            unfit            missing path
//
//	the host      lacks the Unix   cannot start      has failed its   lacks the program
//	              user of the      programs at       --check          or its directory
//	              world            present
//	Exit has      no_user          unwell            unfit            a failure, and
//	                                                                  code 126 or 127
//	the host is   avoided by       set aside for     cordoned for     avoided by
//	              this world       all worlds        all worlds       this world
//	until         the world is     its hello says    an operator      the world has
//	              Live             that it is well   opens it         another cause
//	the place     in the same      in the same       in the same      in the next
//	  moves       attempt          attempt           attempt          attempt
//	the world     at host 256, or  after 10 moves    never            after 2 other hosts,
//	  gives up    if few are left                                     or if none suits
//	decided by    hostLacksUser    hostRefused       hostRefused      mayTryOtherHost
//
// None of these moves uses a restart. The first three reasons are called refusals. After a refusal
// the place moves only if none of its ranks has started; otherwise the refused rank fails. A world
// without a restart policy must not run a program twice. So it leaves an unwell host only if no
// rank has started, and for a missing path it must also have only one place. The world of `muster
// run` never leaves an unwell host, and each further place adds one move to the 10.
//
// For example, the hosts a, b and c lack a program. A world that tries them in turn fails in
// attempt 3 with no restart used, even if d has the program. A script that runs and then exits with
// 127 is no missing path, but an ordinary failure.
//
// A machine that has just started reports neither a missing user nor a missing directory: see
// rules_failure_late_hosts.go.
//
// A host may also be the reason for failures without being able to tell. So after two failures of
// its program on one host, a world gives that host up if another one has room: vacateFailingHost.
// Those failures do use restarts. A place stays while one of its ranks runs, and that of rank 0
// while any rank runs.
//
// Scripts in testdata:
//
//	missing user   people_hosts.txt, people_places.txt, elastic_refusals.txt
//	unwell         hosts_unwell.txt, hosts_unwell_*.txt
//	unfit          hosts_unfit.txt, hosts_unfit_leaves.txt
//	missing path   restart_missing_*.txt
//	two failures   restart_elsewhere.txt, restart_elsewhere_rank.txt

// hostRefused applies the refusal of a host to start a rank of w. It takes the rank back from the
// host. The place moves when the host has refused all its ranks, since until then the host may be
// starting the others. hostRefused returns false if the place cannot move, so that the rank fails.
func (s *State) hostRefused(w *world, slot Slot, rec *record, exit *musterv1.Exit) (released bool) {
	p, ok := w.places.Get(placeOf(w.rec, rec.rank))
	if !ok {
		return false
	}
	mayMove := s.noteHostRefusal(w, p, exit)
	if !mayMove {
		return false
	}
	ordered, anyHasStarted := s.countOrderedRanksOfPlace(w, p)
	if anyHasStarted {
		return false
	}
	isLastOfPlace := ordered == 1
	// The cordon of an unfit host is an event already.
	needsEvent := s.isUnwellExit(exit) || isMissingUserExit(w, exit)
	if isLastOfPlace && needsEvent {
		e, _ := eventOfMembers(w.rec, musterv1.Event_KIND_RESTARTED, rec)
		e.Restart = s.describeRestart(scopeRanks, musterv1.Cause_FAULT_HOST)
		e.Text = "because " + rec.machine() + " could not start it: " + exit.Failure
		s.emit(e)
	}
	s.unassignRank(w, slot, rec)
	if isLastOfPlace {
		s.vacatePlace(w, p)
		s.updateWaiting(w)
	}
	return true
}

// noteHostRefusal stores what follows from the reason of a refusal, and reports whether that reason
// lets the place move.
func (s *State) noteHostRefusal(w *world, p *musterv1.PlaceRecord, exit *musterv1.Exit) (mayMove bool) {
	h := s.hostAt(p.Host)
	switch {
	case isMissingUserExit(w, exit), s.isLateExit(exit):
		return true // The host stays open, since other worlds can run there.
	case s.isUnwellExit(exit):
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.Refusals = min(rec.Refusals, w.maxUnwellRefusals()) + 1 // The count stops just beyond the bound.
		})
		if !w.mayMoveOffUnwellHost() {
			return false
		}
		if w.rec.Spec.GetRestart() != nil {
			return true
		}
		return !h.isReserved() && !s.mayHaveStarted(w, p)
	default: // The host is unfit.
		if h.isUncordoned() {
			s.cordonByRule(h, exit.GetFailure())
		}
		return true
	}
}

// countOrderedRanksOfPlace counts the ranks of a place that have a spawn order. If one of them has
// started or ended, it reports only that.
func (s *State) countOrderedRanksOfPlace(w *world, p *musterv1.PlaceRecord) (ordered int, anyHasStarted bool) {
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		_, rec := s.lookup(id.Worker(w.rec.World, rank))
		if rec.assigned() > musterv1.Assignment_STATE_ACCEPTED {
			return 0, true
		}
		if rec.isHosted() && rec.order != 0 {
			ordered++
		}
	}
	return ordered, false
}

// retryRefusedRanks orders a host again to start the ranks of a place that it has refused. Call it
// when a rank of that place has started or ended, since the place then stays on that host.
func (s *State) retryRefusedRanks(w *world, rank uint32) {
	p, ok := w.places.Get(placeOf(w.rec, rank))
	if !ok {
		return
	}
	mayBeUnfit := s.hostAt(p.Host).rec.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED
	mayHaveRefused := mayBeUnfit || w.rec.Refusals != 0 || LacksUser(w.rec, p.Host) || wasLateFor(w.rec, p.Host)
	if !mayHaveRefused {
		return
	}
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		_, rec := s.lookup(id.Worker(w.rec.World, rank))
		if rec.assigned() == musterv1.Assignment_STATE_ASSIGNED && rec.order == 0 {
			s.scheduleSpawns(w)
			return
		}
	}
}

// mustMoveOffHost reports whether the ranks of w on h must move in its episode. They must if h is
// drained or about to be, or if the episode began because h could not start a rank. h may be nil.
func (s *State) mustMoveOffHost(w *world, h *host) bool {
	if s.drainStops(h, w) || w.movesFrom(h) {
		return true
	}
	c := w.rec.FirstCause
	couldNotStart := c.GetExit().GetUnwell() || isMissingPath(c)
	return h != nil && couldNotStart && c.Machine == h.name
}

// A missing Unix user.
//
// Only a host knows its Unix users, and a directory service may not list them. So a world learns
// from refusals which hosts lack its user, and avoids those hosts until it is Live. An elastic
// world goes on avoiding them, since it would otherwise grow onto them again and again.

// maxHostsWithoutUser is the number of refusing hosts at which a world gives up.
const maxHostsWithoutUser = 256

// isMissingUserExit reports whether an exit says that the host lacks an account for w: its Unix
// user, or one that the agent shares with people other than administrators.
func isMissingUserExit(w *world, exit *musterv1.Exit) bool {
	return exit.GetNoUser() && (w.rec.UnixUser != "" || w.rec.FromNonAdmin)
}

// hostLacksUser applies the refusal of a host that lacks the Unix user of w. The place moves to
// another host, or the world fails if the other hosts are too few. hostLacksUser returns false if
// neither happens, so that only the rank fails.
func (s *State) hostLacksUser(w *world, slot Slot, rec *record, exit *musterv1.Exit) (handled bool) {
	h := s.hostOf(w, rec.rank)
	if h == nil {
		return false
	}
	if !LacksUser(w.rec, h.rec.Number) && len(w.rec.HostsWithoutUser) < maxHostsWithoutUser {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) {
			wrec.HostsWithoutUser = append(wrec.HostsWithoutUser, h.rec.Number)
		})
	}
	if len(w.rec.HostsWithoutUser) < maxHostsWithoutUser && s.couldRunOnHostsWithUser(w) {
		return s.hostRefused(w, slot, rec, exit)
	}
	reason := describeMissingUser(w.rec, h, exit)
	s.unassignRank(w, slot, rec)
	s.setFirstCause(w, s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, reason))
	end := &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: reason}
	s.stopRanks(endAll([]*world{w}, end), reason)
	return true
}

// LacksUser reports whether the host with a number has refused the Unix user of a world.
func LacksUser(w *musterv1.WorldRecord, host uint32) bool {
	return slices.Contains(w.HostsWithoutUser, host)
}

// couldRunOnHostsWithUser reports whether the hosts that may have the Unix user could run w if they
// were idle. Closed hosts count, since they may open again, but lost hosts do not.
//
// A rule cannot ask the scheduler, and a wrong "no" would fail the world. So the count errs toward
// "yes", and the scheduler marks the remaining worlds as unable to start.
func (s *State) couldRunOnHostsWithUser(w *world) bool {
	if slices.ContainsFunc(s.hostsWithoutUser(w), w.requires) {
		return false
	}
	asks := DemandOf(w.rec)
	needed := int(minSize(w.rec.Spec))
	needsAllPlaces := s.follows(missingUsersCountPlaces) && w.completed == 0
	perPlace, mostPerHost := 1, needed
	if needsAllPlaces && !w.rec.ProcsPerHostChosen {
		perPlace = demandOf(w).ranks
		if !MayShareHosts(w.rec) {
			mostPerHost = perPlace
		}
	}
	ranks, fullPlaces := map[string]int{}, map[string]int{} // by the value of the label `same`
	for _, h := range unsorted(nil, s.pool.hosts) {
		value, suits := asks.suits(h)
		if !needsAllPlaces {
			value = ""
		}
		isCandidate := suits && h.admits(w.rec) && h.closed != isLostHost
		if isCandidate && !LacksUser(w.rec, h.rec.Number) {
			fitting := min(asks.ranksIn(h, h.offered()), mostPerHost)
			ranks[value] += fitting
			fullPlaces[value] += fitting / perPlace
		}
	}
	return greatestCount(ranks) >= needed && greatestCount(fullPlaces) >= needed/perPlace
}

// describeMissingUser returns why a world fails after the last refusal of its Unix user.
func describeMissingUser(w *musterv1.WorldRecord, last *host, exit *musterv1.Exit) string {
	reason := clip(fmt.Sprintf("too few hosts can run %s: on %s, %s", describeAccount(w), last.name, clip(exit.Failure)))
	if others := len(w.HostsWithoutUser) - 1; others > 0 {
		reason = clip(fmt.Sprintf("%s; %s refused it, too", reason, plural(uint32(others), "other host")))
	}
	return reason
}

// describeAccount returns what a host cannot run if it has refused the account of a world.
func describeAccount(w *musterv1.WorldRecord) string {
	if w.UnixUser == "" {
		return "the programs of " + w.Owner
	}
	return "programs as the Unix user " + w.UnixUser
}

// hostsWithoutUser returns the hosts that w could have if they had its Unix user.
func (s *State) hostsWithoutUser(w *world) (hosts []*host) {
	for _, number := range w.rec.HostsWithoutUser {
		h := s.hostAt(number)
		if h != nil && h.serves(w.rec.Team) && h.admits(w.rec) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// The features that an agent needs to run the worlds of users.
const (
	featureUnixUsers    = "unix-users"   // the agent obeys SpawnOrder.UnixUser
	featureUnprivileged = "unprivileged" // the agent runs no program as root
)

// withUserFeature adds the feature that the owner of a world implies to the features that it needs.
func withUserFeature(needs []string, rec *musterv1.WorldRecord) []string {
	switch {
	case rec.UnixUser != "":
		return append(slices.Clip(needs), featureUnixUsers)
	case rec.Unprivileged:
		return append(slices.Clip(needs), featureUnprivileged)
	}
	return needs
}

// hasValidUserFields reports whether the fields of a world that concern its user are within their
// bounds.
func (s *State) hasValidUserFields(w *musterv1.WorldRecord) bool {
	hasValidName := w.UnixUser == "" || IsUnixUser(w.UnixUser)
	return hasValidName && len(w.HostsWithoutUser) <= maxHostsWithoutUser && s.areDrawn(w.OwnerSerial)
}

// An unwell host.
//
// A host is unwell if its disk is full, for example. It sets itself aside with its hello, and
// returns in the same way. WorldRecord.refusals counts the ranks that unwell hosts have refused
// since the world was last Live.

// noteUnwell stores whether a host says in its hello that it cannot start programs. A mere change
// of the reason has no event.
func (s *State) noteUnwell(hello *musterv1.HelloMember) {
	h := s.hostAt(hello.Proc.GetRank())
	why := clip(hello.Unwell)
	if !s.follows(unwellHostsAreSetAside) || h == nil || h.rec.Unwell == why {
		return
	}
	wasWell := h.rec.Unwell == ""
	s.withdrawRoom(h)
	s.updateHost(h, func(rec *musterv1.HostRecord) { rec.Unwell = why })
	s.offerRoom(h)
	s.reviewWaitsOn(h)
	switch {
	case why == "":
		s.emitHost(h, musterv1.Event_KIND_SCHEDULING, "can start programs again")
	case wasWell:
		s.emitHost(h, musterv1.Event_KIND_SCHEDULING, "is set aside: "+why)
	}
}

// isUnwellExit reports whether an exit says that the host was unwell. Rules of version 1 ignore
// that mark.
func (s *State) isUnwellExit(exit *musterv1.Exit) bool {
	return exit.GetUnwell() && s.follows(unwellHostsAreSetAside)
}

// maxUnwellMoves is how often a world with one place moves off unwell hosts before it fails. After
// that, the reason is more likely something in the world that the hosts do not recognize.
const maxUnwellMoves = 10

// mayMoveOffUnwellHost reports whether w may try another host after one was unwell. The world of
// `muster run` has no other hosts.
func (w *world) mayMoveOffUnwellHost() bool {
	return !w.rec.Spec.GetReservedOnly() && w.rec.Refusals <= w.maxUnwellRefusals()
}

// maxUnwellRefusals returns how many ranks of w unwell hosts may refuse. That allows maxUnwellMoves
// moves of one place, and one move of each further place.
func (w *world) maxUnwellRefusals() uint32 {
	ranks, _ := wantedSize(w.rec.Spec)
	ranksOfPlace := min(ranks, w.rec.Spec.GetProcsPerHost())
	return ranks + (maxUnwellMoves-1)*ranksOfPlace
}

// mayHaveStarted reports whether a rank of w has started, so that a move could run a program twice.
// If place 0 moves, the ordered ranks of all other places start again, so they count as started.
func (s *State) mayHaveStarted(w *world, moving *musterv1.PlaceRecord) bool {
	for rank, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		if rec.assigned() > musterv1.Assignment_STATE_ACCEPTED {
			return true
		}
		wouldStartAgain := moving.Place == 0 && placeOf(w.rec, rank) != 0
		if wouldStartAgain && rec.isHosted() && rec.order != 0 && !isHeldBack(rec) {
			return true
		}
	}
	return false
}

// missesPeers reports whether a program has failed while ranks that it needs wait for another host,
// because their host was unwell or late. The bound on refusals, or the grace of that host, also
// bounds these failures. exit may be nil.
func (s *State) missesPeers(w *world, exit *musterv1.Exit) bool {
	wasRefused := w.rec.Refusals > 0 || w.rec.LateHosts != nil
	peersAwaitHost := wasRefused && len(w.vacant) > 0 && w.rec.Stop == 0
	ranAndEnded := exit != nil && !exit.Lost && !wasNotStarted(exit)
	return peersAwaitHost && ranAndEnded && !s.areIndependent(w.rec)
}

// A missing path.
//
// The rank fails, and an episode begins. If mayTryOtherHost agrees, the cause blames the host. The
// world then gets another attempt even without a restart policy, and vacateFailingHost gives the
// host up. The world may have to wait for a host that is busy.

// maxMissingPathRetries is the number of other hosts on which a missing path is tried.
const maxMissingPathRetries = 2

// mayTryOtherHost reports whether a rank that could not be started gets another host.
func (s *State) mayTryOtherHost(w *world, rank uint32, exit *musterv1.Exit) bool {
	p, placed := w.places.Get(placeOf(w.rec, rank))
	if !s.follows(failuresTryOtherHosts) || !placed || !wasNotStarted(exit) {
		return false
	}
	if !stopsOnFailure(w.rec.Spec) || len(Lacking(w.rec)) >= maxMissingPathRetries {
		return false
	}
	// Without a restart policy no program may run twice, so none must have started.
	noneHasRun := PlacesOf(w.rec) == 1 && w.alive.all+w.completed == 0 && !w.rec.Condition.WasLive
	if !s.isRestarted(w.rec) && !noneHasRun {
		return false
	}
	const noFailureLimit = maxEarlierCauses + 1 // more failures than a world lists
	return w.canDoWithout(s.hostAt(p.Host)) || s.hasOtherHost(w, p, noFailureLimit) || s.mayAwaitOtherHost(w, p)
}

// isMissingPath reports whether a cause is a missing program or directory that is tried on another
// host. c may be nil.
func isMissingPath(c *musterv1.Cause) bool {
	return c.GetFault() == musterv1.Cause_FAULT_HOST && wasNotStarted(c.Exit) && !c.Exit.Lost
}

// Lacking returns the hosts on which the latest attempts of a world, one after the other, missed
// its program or directory. The oldest comes first.
func Lacking(w *musterv1.WorldRecord) (hosts []string) {
	for _, c := range slices.Backward(w.EarlierCauses) {
		if !isMissingPath(c) {
			break
		}
		hosts = append(hosts, c.Machine)
	}
	slices.Reverse(hosts)
	return hosts
}

// mayAwaitOtherHost reports whether the open hosts of the pool, once they are idle, could run all
// of w without the host of the place p.
func (s *State) mayAwaitOtherHost(w *world, p *musterv1.PlaceRecord) bool {
	present := s.hostAt(p.Host)
	// After a limit was lowered, w may exceed it even if its team has no other allocation.
	isOverLimit := Holding{}.Exceeds(s.limitsOf(w.rec.Team), w.rec, w.allocation) != Limit{}
	if !s.follows(missingPathsAwaitHosts) || present.isReserved() || w.requires(present) || isOverLimit {
		return false
	}

	asks := DemandOf(w.rec)
	asks.avoided = nil                     // those hosts are counted with their classes, and subtracted below
	presentValue, _ := asks.suits(present) // of the label that all hosts of w must share
	from, to := RanksOf(w.rec, p.Place)
	ranksPerPlace := int(to - from)
	neededPlaces := int(PlacesOf(w.rec))
	mayShareHosts := MayShareHosts(w.rec)
	hasOneChosenPlace := w.rec.ProcsPerHostChosen && neededPlaces == 1
	if hasOneChosenPlace && w.completed == 0 && asks.Same == "" {
		// The ranks may be divided anew, so each of them counts as a place.
		neededPlaces = ranksPerPlace
		ranksPerPlace = 1
		mayShareHosts = true
	}
	placesOn := func(h *host) int {
		value, suits := asks.suits(h)
		differsFromPeers := value != presentValue && w.places.Len() > 1
		if !suits || h.isReserved() || differsFromPeers {
			return 0
		}
		places := asks.ranksIn(h, h.size) / ranksPerPlace
		if !mayShareHosts {
			return min(places, 1)
		}
		return places
	}

	// Count the whole pool by its host classes, and then subtract the hosts that w avoids.
	places := 0
	for sample, hosts := range s.hostsToCount(w) {
		places += hosts * placesOn(sample)
	}
	avoided := slices.Concat(s.hostsWithoutUser(w), s.hostsWithoutPath(w), s.hostsAvoidedByName(w))
	if !slices.Contains(avoided, present) {
		avoided = append(avoided, present)
	}
	for _, h := range avoided {
		places -= placesOn(h)
	}
	return places >= neededPlaces
}

// hostsWithoutPath returns the hosts of Lacking that w could otherwise have, each once. It omits
// the hosts of hostsWithoutUser, so that callers can add both lists.
func (s *State) hostsWithoutPath(w *world) (hosts []*host) {
	if !s.follows(missingPathsAwaitHosts) {
		return nil
	}
	for _, name := range Lacking(w.rec) {
		h := s.pool.byName[name]
		isCandidate := h != nil && h.serves(w.rec.Team) && h.admits(w.rec)
		if isCandidate && !LacksUser(w.rec, h.rec.Number) && !slices.Contains(hosts, h) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}

// Giving a host up between two attempts.

// FailuresToMove is the number of a world's failures on a host after which it prefers another.
const FailuresToMove = 2

// vacateFailingHost gives up the host on which the last attempt of w has failed, in two cases:
//
//   - The host lacks the program or its directory.
//   - The program has failed there FailuresToMove times, w has all its hosts, and another host has
//     room. Then w claims the room that it gives up. So it does not lose that room to other worlds
//     if the scheduler finds no better host.
func (s *State) vacateFailingHost(w *world, cause *musterv1.Cause) {
	h := s.pool.byName[cause.GetMachine()]
	if !s.follows(failuresTryOtherHosts) || h == nil {
		return
	}
	failures := FailuresOn(w.rec, cause.GetMachine())
	failsOften := isProgramAtFault(cause) && failures >= FailuresToMove
	prefersOtherHost := failsOften && w.places.Len() >= int(PlacesOf(w.rec))
	if !isMissingPath(cause) && !prefersOtherHost {
		return
	}
	othersRun := w.alive.all > 0 || s.mayRunAny(w, 0, Size(w.rec.Spec))
	vacated := &musterv1.Place{}
	for _, p := range h.places {
		if p.World != w.rec.World {
			continue
		}
		if p.Place == 0 && othersRun {
			continue // The running ranks would have to meet rank 0 again.
		}
		from, to := RanksOf(w.rec, p.Place)
		if s.mayRunAny(w, from, to) || !s.wantsHost(w, p.Place) {
			continue
		}
		if failsOften && !s.hasOtherHost(w, p, failures) {
			continue
		}
		if len(vacated.Hosts) < MaxClaimed {
			vacated.FirstRanks = append(vacated.FirstRanks, from)
			vacated.Hosts = append(vacated.Hosts, p.Host)
			s.vacatePlace(w, p)
		}
	}
	if failsOften && len(vacated.Hosts) > 0 {
		s.setClaim(w, vacated)
	}
}

// FailuresOn returns how many of a world's earlier causes are failures of its program on a host.
func FailuresOn(w *musterv1.WorldRecord, host string) (n int) {
	for _, c := range w.EarlierCauses {
		if isProgramAtFault(c) && c.Machine == host && c.Exit != nil {
			n++
		}
	}
	return n
}

// maxOtherHostsSearched bounds the hosts that hasOtherHost visits.
const maxOtherHostsSearched = 1000

// hasOtherHost reports whether another host of the pool could take the place p at once. That host
// must have no place of w yet, and w must have failed there fewer than failureLimit times.
func (s *State) hasOtherHost(w *world, p *musterv1.PlaceRecord, failureLimit int) (found bool) {
	present := s.hostAt(p.Host)
	if present.isReserved() || w.requires(present) {
		return false
	}
	room := present.allocationOf(w.rec, p)
	teamWithoutPlace := s.holdingOf(w.rec.Team).With(w.rec, room.Times(-1))
	if teamWithoutPlace.Exceeds(s.limitsOf(w.rec.Team), w.rec, room) != (Limit{}) {
		return false // A limit was lowered, so the team could not have the room again.
	}

	asks := DemandOf(w.rec)
	presentValue, _ := asks.suits(present) // of the label that all hosts of w must share
	lacking := Lacking(w.rec)
	from, to := RanksOf(w.rec, p.Place)
	ranks := int(to - from)
	visited := 0
	// The open hosts ascend by their free slots, so the search begins at the first with enough.
	s.pool.open.Ascend(&host{free: Room{Slots: int64(ranks)}}, func(h *host) bool {
		value, suits := asks.suits(h)
		matchesPeers := value == presentValue || w.places.Len() == 1
		hasRoom := suits && matchesPeers && asks.ranksIn(h, h.free) >= ranks
		found = hasRoom && !s.hasPlaceOf(h, w) && !worldAvoidsHost(w.rec, h, lacking, failureLimit)
		visited++
		return !found && visited < maxOtherHostsSearched
	})
	return found
}

// worldAvoidsHost reports whether a world has a reason of its own to avoid h: a missing path, at
// least failureLimit failures, a missing Unix user, or a late start. lacking is Lacking(w).
func worldAvoidsHost(w *musterv1.WorldRecord, h *host, lacking []string, failureLimit int) bool {
	hasRefused := LacksUser(w, h.rec.Number) || wasLateFor(w, h.rec.Number)
	return slices.Contains(lacking, h.name) || FailuresOn(w, h.name) >= failureLimit || hasRefused
}
