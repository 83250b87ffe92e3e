package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A world keeps the first cause of its present trouble, however much follows from it, and those of
// its earlier troubles.

const (
	maxEarlierCauses = 16
	// maxEarlierLines bounds the last lines in an earlier cause, in bytes.
	maxEarlierLines = 1 << 10
	// A program whose host has lost it so often within that time is the reason itself, for example
	// because it kills its keeper.
	mostLosses, lossesNs = 10, 600 * second
)

// noteCause stores what began w's trouble, unless a cause is known. The first rank that fails or is
// lost is the cause of an episode, whatever went wrong before.
func (s *State) noteCause(w *world, rec *record, exit *musterv1.Exit, text string) {
	began := w.failed+w.lost == 1 && !rec.isAlive() && w.rec.Stop == 0 && stopsOnFailure(w.rec.Spec)
	if rec.role() != musterv1.Role_ROLE_WORKER || w.rec.FirstCause != nil && !began {
		return
	}
	fault := s.faultOf(w, rec, exit)
	if fault == musterv1.Cause_FAULT_UNSPECIFIED && began && s.triesElsewhere(w, rec.rank, exit) {
		fault = musterv1.Cause_FAULT_HOST
	}
	s.cordonOffender(w)
	cause := s.newCause(fault, text)
	cause.Rank, cause.Machine, cause.Exit = rec.rank, rec.machine(), exit
	countsForHost := fault != musterv1.Cause_FAULT_EARLIER && !exit.GetOrdered() && !s.missesPeers(w, exit) && !isMissing(cause)
	if h := s.hostOf(w, rec.rank); rec.isHosted() && h != nil && countsForHost {
		s.noteFailure(h, w, cause)
	}
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) {
		keepCause(wrec, wrec.FirstCause)
		wrec.FirstCause = cause
	})
	s.blameGPU(w)
}

// faultOf decides whose fault it is that a rank has ended or is lost. It relies on what the host
// knows, and never on an exit code. exit may be nil.
func (s *State) faultOf(w *world, rec *record, exit *musterv1.Exit) musterv1.Cause_Fault {
	switch {
	case exit.GetOrdered():
		return musterv1.Cause_FAULT_REQUEST
	case exit.GetLost() && !s.isLostTooOften(w, exit), rec.isHosted() && isLost(rec) && !rec.claimed, s.missesPeers(w, exit):
		return musterv1.Cause_FAULT_HOST
	case w.isOfEpisode(rec) && len(Lacking(w.rec)) == 0: // that episode was not counted, and had no pause
		return musterv1.Cause_FAULT_EARLIER
	}
	return musterv1.Cause_FAULT_UNSPECIFIED
}

// isLostTooOften reports whether w keeps losing programs that ran and then failed. Without this
// bound it would start again for ever, and without a pause.
func (s *State) isLostTooOften(w *world, exit *musterv1.Exit) bool {
	failed := func(e *musterv1.Exit) bool { return e.GetLost() && exitCode(e) != 0 && !wasNotStarted(e) }
	if !s.follows(repeatedLossesCount) || !failed(exit) {
		return false
	}
	n, causes := 0, slices.Clip(w.rec.EarlierCauses)
	if r := s.sharingRole(w.rec); r != nil { // its worlds may take turns
		for _, f := range r.job.rec.Failures {
			if f.World != w.rec.World {
				causes = append(causes, f.Cause)
			}
		}
	}
	for _, c := range causes {
		if failed(c.Exit) && s.core.ClockNs-c.AtNs < lossesNs {
			n++
		}
	}
	return n >= mostLosses
}

// endTrouble moves the first cause of a world that is Live again to the earlier ones.
func endTrouble(rec *musterv1.WorldRecord, was *musterv1.Condition) {
	cause := rec.FirstCause
	rec.FirstCause = nil
	if cause == nil && was.WasLive { // if not, the world was only starting
		cause = &musterv1.Cause{Text: was.Reason, AtNs: was.SinceNs, AtUnixMs: was.SinceUnixMs}
	}
	keepCause(rec, cause)
}

// keepCause adds a cause, which may be nil, to the earlier ones of rec.
func keepCause(rec *musterv1.WorldRecord, cause *musterv1.Cause) {
	if cause == nil {
		return
	}
	cause = proto.CloneOf(cause)
	if exit := cause.GetExit(); exit != nil {
		exit.LastLines = clipLines(exit.LastLines, maxEarlierLines)
	}
	kept := rec.EarlierCauses
	rec.EarlierCauses = append(slices.Clone(kept[max(0, len(kept)-maxEarlierCauses+1):]), cause)
}

// newCause returns a cause that lies in no rank.
func (s *State) newCause(fault musterv1.Cause_Fault, text string) *musterv1.Cause {
	return &musterv1.Cause{Text: clip(text), Fault: fault, AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs, Number: s.core.Number}
}

// blame replaces the first cause of w's trouble.
func (s *State) blame(w *world, cause *musterv1.Cause) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.FirstCause = cause })
}

// blameHost corrects the cause of w's trouble: a host is lost that was silent before the trouble
// began. Programs elsewhere then failed because they had lost their connection. It may save a world
// that would have ended.
func (s *State) blameHost(w *world, h *host, text string) {
	causeIn := func(w *world) *musterv1.Cause {
		return &musterv1.Cause{Rank: s.firstRankOn(w, h), Machine: h.name, Text: clip(text), Fault: musterv1.Cause_FAULT_HOST}
	}
	if s.followsSilence(w.rec.FirstCause, h) {
		s.correctCause(w, h, causeIn(w))
	}
	r := s.sharingRole(w.rec)
	if r == nil || w.rec.RunningSinceNs == 0 { // no program can have missed it
		return
	}
	isResult := func(c *musterv1.Cause) bool { return s.followsSilence(c, h) }
	for _, peer := range r.job.worlds() {
		if peer == w {
			continue
		}
		if s.refund(peer, isResult); peer.rec.Stop != 0 && isResult(peer.rec.FirstCause) {
			s.correctCause(peer, h, causeIn(peer))
		}
	}
	if s.followsSilence(r.job.rec.FirstCause, h) {
		s.blameJobOnHost(r, w, causeIn(w))
	}
}

// followsSilence reports whether c, which may be nil, is a failure of a program since the last
// report of h.
func (s *State) followsSilence(c *musterv1.Cause, h *host) bool {
	return c != nil && c.Fault == musterv1.Cause_FAULT_UNSPECIFIED && c.AtNs >= s.lastReport.at(h.slot)
}

// blameLost corrects the cause of w's trouble: a rank ended through the fault of its host, as in a
// shutdown. Programs elsewhere then failed because they had lost their connection, and only their
// hosts were faster to report it. A host that has witnessed the end claims the fault only if it had
// asked the program to end before the episode did.
func (s *State) blameLost(w *world, rec *record, exit *musterv1.Exit, text string, witnessed bool) {
	c, h := w.rec.FirstCause, s.hostOf(w, rec.rank)
	op, i := s.openTarget(w, rec.ref())
	if !s.follows(shutdownTakesTheBlame) || h == nil || op == nil ||
		w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED || s.faultOf(w, rec, exit) != musterv1.Cause_FAULT_HOST {
		return
	}
	if op.targets[i].Accepted && !witnessed {
		return // it still ran when the episode began, and nothing shows that it was ending already
	}
	cause := &musterv1.Cause{Rank: rec.rank, Machine: rec.machine(), Exit: exit, Text: clip(text), Fault: musterv1.Cause_FAULT_HOST}
	if c.GetExit() != nil && c.Fault == musterv1.Cause_FAULT_UNSPECIFIED {
		s.correctCause(w, h, cause)
	}
	if r := s.sharingRole(w.rec); r != nil && r.job.rec.FirstCause.GetExit() != nil {
		s.blameJobOnHost(r, w, proto.CloneOf(cause))
	}
}

// blameKilled corrects the cause of w's trouble: a rank was killed, and not because the episode
// asked it to end. Programs elsewhere then failed because they had lost their connection, and only
// their hosts were faster to report it. Those may belong to other worlds of its job.
func (s *State) blameKilled(w *world, rec *record, exit *musterv1.Exit, text string, ordered bool) {
	c, h := w.rec.FirstCause, s.hostOf(w, rec.rank)
	op, i := s.openTarget(w, rec.ref())
	if h == nil || op == nil || w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED {
		return
	}
	const killed = 128 + 9
	if t := op.targets[i]; t.Accepted && (exitCode(exit) != killed || s.core.ClockNs >= t.DueNs+s.timeoutOf(op, i, w)) {
		return // it crashed while it ended, or its host killed it because it did not
	}
	if wasKilled(exit) && c.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED && c.GetExit().GetCode() != 0 && !wasKilled(c.Exit) {
		s.correctCause(w, h, &musterv1.Cause{Rank: rec.rank, Machine: rec.machine(), Exit: exit, Text: clip(text)})
	}
	if wasKilled(exit) || !ordered && exitCode(exit) < 128 { // a released agent does not report what was ordered
		s.blameJobOnCrash(w, rec, exit, text)
	}
}

// blameProgram corrects the cause of w's trouble: a rank could not be started, but the exit of
// another one shows that the program has run there. Without a restart policy it must not run again.
func (s *State) blameProgram(w *world, rec *record, exit *musterv1.Exit) {
	c, h := w.rec.FirstCause, s.hostOf(w, rec.rank)
	if isMissing(c) && h != nil && !s.isRestarted(w.rec) && exit.Failure == "" {
		s.correctCause(w, h, &musterv1.Cause{Rank: c.Rank, Machine: c.Machine, Exit: c.Exit, Text: c.Text})
	}
}

// wasKilled reports whether a program was ended by a signal that no lost connection leads to.
func wasKilled(exit *musterv1.Exit) bool {
	switch signalNames[max(exitCode(exit), 128)-128] {
	case "SIGKILL", "SIGSEGV", "SIGBUS", "SIGILL", "SIGFPE":
		return true
	}
	return false
}

// correctCause replaces the first cause of w by one that lies on host h, which may be nil.
// It decides anew how w goes on, unless somebody has asked for its end.
func (s *State) correctCause(w *world, h *host, cause *musterv1.Cause) {
	c := w.rec.FirstCause
	follows := w.rec.Stop != 0 && !w.rec.EndAsked && (w.rec.End == nil || proto.Equal(w.rec.End, s.judge(w)))
	if other := s.hostOf(w, c.Rank); other != nil && other != h {
		s.withdrawFailure(other, w, c.AtNs)
	}
	if h != nil {
		s.noteFailure(h, w, cause)
	}
	cause.AtNs, cause.AtUnixMs, cause.Number = c.AtNs, c.AtUnixMs, c.Number
	s.blame(w, cause)
	if !follows {
		return
	}
	end := s.judge(w)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if rec.End = end; end != nil {
			rec.Restarting = musterv1.RestartPolicy_RANKS_UNSPECIFIED
		} else if rec.Restarting == musterv1.RestartPolicy_RANKS_UNSPECIFIED {
			rec.Restarting = musterv1.RestartPolicy_RANKS_ALL
		}
	})
	status := musterv1.Status_STATUS_STOPPING
	if end == nil {
		status = musterv1.Status_STATUS_RESTARTING
		if w.rec.Preemption != nil && !w.rec.Spec.GetPreemptible() { // its room was claimed only because it was ending
			s.setPreemption(w, nil)
		}
	}
	s.setCondition(w, status, cause.Text)
}

// firstRankOn returns the first rank of w on a host.
func (s *State) firstRankOn(w *world, h *host) uint32 {
	for _, p := range h.places {
		if p.World == w.rec.World {
			from, _ := RanksOf(w.rec, p.Place)
			return from
		}
	}
	return 0
}

// The programs of a job talk to each other, so one failure leads to others. Only the first counts.

// aftermathNs is how long a program may take to notice that a peer has lost its hosts. It is the
// timeout of a collective operation in PyTorch.
const aftermathNs = 600 * second

// trouble is a cause in a living or ended world of a role.
type trouble struct {
	role  *role
	world *musterv1.WorldRecord
	cause *musterv1.Cause
}

// troubleOf returns the trouble of a world. Its role is nil unless its job shares the rules.
func (s *State) troubleOf(w *musterv1.WorldRecord) trouble {
	return trouble{s.sharingRole(w), w, w.FirstCause}
}

func (t trouble) String() string {
	if t.cause.Fault == musterv1.Cause_FAULT_UNSPECIFIED || t.cause.Fault == musterv1.Cause_FAULT_TIME_LIMIT {
		return fmt.Sprintf("world %s failed: %s", t.world.World, t.cause.Text)
	}
	return fmt.Sprintf("world %s was interrupted: %s", t.world.World, t.cause.Text)
}

// firstTrouble returns the trouble that has led to the loss of a replica, and the policy by which
// the job goes on. That is nil if the job fails.
func (s *State) firstTrouble(loss trouble) (first trouble, _ *musterv1.RestartPolicy) {
	first = loss
	for _, r := range loss.role.job.roles {
		failing := slices.DeleteFunc(r.worlds.Values(), func(w *world) bool {
			return w.rec.FirstCause == nil || w.rec.Dismissed || w.rec.EndAsked || w.rec.End == nil && w.hostless == 0
		})
		for _, w := range failing {
			if t := s.troubleOf(w.rec); !r.canSpare(uint32(len(failing))) && t.precedes(first) {
				first = t
			}
		}
	}
	policy := first.role.jobPolicy()
	if first.cause.Fault != musterv1.Cause_FAULT_UNSPECIFIED {
		policy = cmp.Or(policy, loss.role.jobPolicy())
		isHealing := first != loss && first.world.End == nil
		if policy == nil && isHealing && first.role.job.outlivesHosts() {
			policy = first.world.Spec.Restart
		}
		return first, policy
	}
	if t := s.troubleBefore(first, policy); t != first && t.policyAfter(policy) != nil {
		return t, t.policyAfter(policy)
	}
	return first, policy
}

// policyAfter returns the policy by which t restarts its job, if it has brought down a role with
// some policy. New worlds have new budgets, so a world that heals by itself must pay here.
func (t trouble) policyAfter(policy *musterv1.RestartPolicy) *musterv1.RestartPolicy {
	if policy == nil {
		return t.role.jobPolicy()
	}
	return cmp.Or(t.role.jobPolicy(), t.world.Spec.Restart, policy)
}

// mayFollowPeer reports whether a cause can be the result of a broken connection.
func mayFollowPeer(c *musterv1.Cause, policy *musterv1.RestartPolicy) bool {
	return c.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED && c.GetMachine() != "" && !wasNotStarted(c.Exit) &&
		!slices.Contains(policy.GetGiveUpOn(), exitCode(c.Exit))
}

// troubleBefore returns the first trouble of another world that explains t; else t. It must have
// begun during the same attempt, so it excuses a world only once.
func (s *State) troubleBefore(t trouble, policy *musterv1.RestartPolicy) trouble {
	if !mayFollowPeer(t.cause, policy) {
		return t
	}
	first, needed, begun := t, t.role.upstream(0), max(t.world.Created, t.world.AttemptNumber)
	consider := func(r *role, w *musterv1.WorldRecord, c *musterv1.Cause) {
		if c.GetNumber() <= begun || c.AtNs < t.world.AttemptSinceNs || w == t.world || isMissing(c) || !(trouble{r, w, c}).precedes(first) {
			return
		}
		lostHosts := c.Fault == musterv1.Cause_FAULT_HOST || c.Fault == musterv1.Cause_FAULT_PREEMPTION
		isNeeded := needed&(1<<r.index) != 0 && c.Fault != musterv1.Cause_FAULT_PEER && c.Fault != musterv1.Cause_FAULT_TIME_LIMIT
		if isNeeded || lostHosts && t.cause.AtNs-c.AtNs <= aftermathNs {
			first = trouble{r, w, c}
		}
	}
	var ended map[*role]map[uint32]*musterv1.WorldRecord
	if slices.ContainsFunc(t.role.job.roles, func(r *role) bool { return r.tally.lost() > 0 }) {
		ended = s.endedReplicas(t.role.job) // visits all ended worlds
	}
	for _, r := range t.role.job.roles {
		for _, w := range sorted(ended[r]) {
			consider(r, w, w.FirstCause)
		}
		for _, w := range r.worlds.Values() {
			consider(r, w.rec, w.rec.FirstCause)
			if n := len(w.rec.EarlierCauses); n > 0 {
				consider(r, w.rec, w.rec.EarlierCauses[n-1])
			}
		}
	}
	return first
}

// upstream adds the roles that r waits for, also through others, to a set with one bit for each.
func (r *role) upstream(set uint64) uint64 {
	for _, c := range r.spec().After {
		if other := r.job.role(c.Role); set&(1<<other.index) == 0 {
			set = other.upstream(set | 1<<other.index)
		}
	}
	return set
}

func (r *role) needs(other *role) bool { return r.upstream(0)&(1<<other.index) != 0 }

// blamePeer spares the restarts of w if another world of its job explains its failure.
func (s *State) blamePeer(w *world) {
	t, policy := s.troubleOf(w.rec), w.rec.Spec.GetRestart()
	if t.role == nil || policy == nil || !mayFollowPeer(t.cause, policy) || !s.needsSilentHost(t.role) && s.troubleBefore(t, policy) == t {
		return
	}
	s.clearHost(w.rec, t.cause)
	cause := proto.CloneOf(t.cause)
	cause.Fault = musterv1.Cause_FAULT_PEER
	s.blame(w, cause)
}

// needsSilentHost reports whether the address of a role that r waits for is on a host that has
// missed two reports. A program that cannot connect would use all its restarts within one lease.
func (s *State) needsSilentHost(r *role) bool {
	return slices.ContainsFunc(r.spec().After, func(c *musterv1.RoleCondition) bool {
		_, w, lives := r.job.role(c.Role).worlds.Min()
		if !lives {
			return false
		}
		h := s.hostOf(w, 0)
		return h != nil && s.core.ClockNs-s.lastReport.at(h.slot) > 2*s.hostRecord(h).timeouts.GetReportIntervalNs()
	})
}

// clearHost withdraws the failure of a program from its host, since the trouble began elsewhere.
func (s *State) clearHost(w *musterv1.WorldRecord, c *musterv1.Cause) {
	if h := s.pool.byName[c.Machine]; h != nil && c.Fault == musterv1.Cause_FAULT_UNSPECIFIED {
		s.withdrawFailure(h, &world{rec: w}, c.AtNs)
	}
}

// refund takes back the restarts that w has used for failures that began elsewhere in its job.
func (s *State) refund(w *world, isResult func(*musterv1.Cause) bool) {
	for i, c := range w.rec.EarlierCauses {
		if w.rec.Restarts > 0 && isResult(c) && c.Number > w.rec.Created && mayFollowPeer(c, nil) {
			s.clearHost(w.rec, c)
			s.updateWorld(w, func(rec *musterv1.WorldRecord) {
				rec.EarlierCauses[i].Fault = musterv1.Cause_FAULT_PEER
				rec.Restarts, rec.Counted = rec.Restarts-1, rec.Counted[:max(0, len(rec.Counted)-1)]
			})
		}
	}
}

// blameJobOnHost is correctCause for a job whose worlds are ending: the fault lies in a host of w.
func (s *State) blameJobOnHost(r *role, w *world, cause *musterv1.Cause) {
	j, c := r.job, r.job.rec.FirstCause
	if j.rec.Episode == nil || c.Fault != musterv1.Cause_FAULT_UNSPECIFIED {
		return
	}
	s.clearHost(&musterv1.WorldRecord{World: j.rec.FailedWorld}, c)
	cause.AtNs, cause.AtUnixMs, cause.Number = c.AtNs, c.AtUnixMs, c.Number
	reason := trouble{r, w.rec, cause}.String()
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		if rec.FirstCause, rec.FailedWorld, rec.Episode.PauseNs = cause, w.rec.World, 0; rec.End != nil {
			rec.End = failed(reason)
		}
	})
	survives := j.rec.Episode.SurvivesHost || r.restartsJob() || j.outlivesHosts()
	if j.isEnding() && survives {
		s.restartJob(j, reason)
	} else {
		s.setJobCondition(j, j.rec.Condition.Status, reason)
	}
}

// Hosts report at different speeds, so a crash can arrive after the exits that it has led to.

// The times by which a cause may be late. A killed program may first write a core dump. Any other
// exit may as well be a result, so it takes the blame only if the order is in doubt.
const lateKillNs, lateExitNs = 5 * second, second / 4

// isResultOf reports whether t is an exit that has only overtaken its cause in another world.
func (t trouble) isResultOf(late trouble) bool {
	exit, by := t.cause.GetExit(), late.cause.GetAtNs()-t.cause.GetAtNs()
	switch {
	case exit.GetCode() == 0 || wasKilled(exit) || late.cause.GetNumber() <= t.cause.Number || t.world.World == late.world.World:
		return false
	case by > lateKillNs || exitCode(late.cause.Exit) == 0 || !mayFollowPeer(late.cause, nil):
		return false
	case !mayFollowPeer(t.cause, t.role.spec().World.Restart) || !mayFollowPeer(t.cause, t.role.spec().JobRestart):
		return false
	}
	return wasKilled(late.cause.Exit) || by <= lateExitNs && t.role.needs(late.role)
}

// precedes reports whether t has begun before another trouble.
func (t trouble) precedes(o trouble) bool {
	return t.cause.Number < o.cause.Number && !t.isResultOf(o) || o.isResultOf(t)
}

// excuseDependents returns the restarts of the worlds whose exits have overtaken the crash of w.
func (s *State) excuseDependents(w *world) {
	late := s.troubleOf(w.rec)
	if late.role == nil {
		return
	}
	for _, r := range late.role.job.roles {
		if !r.needs(late.role) || r.spec().World.Restart == nil {
			continue
		}
		for _, peer := range r.worlds.Values() {
			isResult := func(c *musterv1.Cause) bool { return trouble{r, peer.rec, c}.isResultOf(late) }
			if s.refund(peer, isResult); peer.rec.Stop != 0 && isResult(peer.rec.FirstCause) {
				cause := proto.CloneOf(peer.rec.FirstCause)
				cause.Fault = musterv1.Cause_FAULT_PEER
				s.correctCause(peer, nil, cause)
			}
		}
	}
}

// blameJobOnCrash corrects the cause of a job whose worlds are ending: a rank of w has crashed
// before it was asked to end.
func (s *State) blameJobOnCrash(w *world, rec *record, exit *musterv1.Exit, text string) {
	r := s.sharingRole(w.rec)
	if r == nil || r.job.rec.Episode == nil || w.rec.FirstCause != nil || exit.Lost {
		return
	}
	j, cause := r.job, s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, text)
	cause.Rank, cause.Machine, cause.Exit = rec.rank, rec.machine(), exit
	t := trouble{j.roles[j.rec.Episode.Role], &musterv1.WorldRecord{World: j.rec.FailedWorld}, j.rec.FirstCause}
	late, policy := trouble{r, w.rec, cause}, r.jobPolicy()
	if w.rec.Spec.Restart != nil || r.canSpare(1) { // by itself, the crash would not have ended the job
		if policy = late.policyAfter(t.role.jobPolicy()); policy == nil || !t.role.needs(r) {
			return
		}
	}
	if !t.isResultOf(late) {
		return
	}
	s.clearHost(t.world, t.cause)
	s.noteFailure(s.hostOf(w, rec.rank), w, cause)
	s.blame(w, cause)
	s.updateJob(j, func(rec *musterv1.JobRecord) { // takes the first judgement back
		if rec.End = nil; j.isRestarting() {
			rec.Restarts--
		}
	})
	s.judgeTrouble(late, late, policy, late.String())
}

// blameGPU corrects the first cause of w, which is new, if the fault of a GPU has preceded it.
func (s *State) blameGPU(w *world) {
	c := w.rec.FirstCause
	if now := explainedBy(c, s.chargeable(w, s.expectedCause(w.rec))); now != c {
		if s.blame(w, now); isOfGPU(now) {
			s.clearHost(w.rec, c)
		}
	}
}

// A program may crash before its host learns of the fault of its GPU. By then the world may have
// restarted, moved or ended.

// noteLeaver stores that w gives up the GPUs of a place, if it does so in trouble.
func (s *State) noteLeaver(w *world, p *musterv1.PlaceRecord, h *host) {
	if len(h.rec.Gpus) == 0 || len(p.Devices) == 0 || !w.rec.InTrouble && !w.rec.Dismissed && w.rec.FirstCause.GetMachine() == "" {
		return
	}
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		for _, g := range rec.Gpus {
			if slices.Contains(p.Devices, g.Gpu.Device) {
				g.LeftBy, g.LeftNs = w.rec.Generation, s.core.ClockNs
			}
		}
	})
}

// recordOfGeneration returns a living or ended world; nil if it is forgotten.
func (s *State) recordOfGeneration(generation uint64) *musterv1.WorldRecord {
	if w := s.byGeneration[generation]; w != nil {
		return w.rec
	}
	if i := s.endedIndex(generation); i >= 0 {
		return s.ended[i]
	}
	return nil
}

// blameGPULate corrects the failures of a world and its job since some time.
func (s *State) blameGPULate(generation uint64, gpu *musterv1.Cause, sinceNs int64) {
	w, rec := s.byGeneration[generation], s.recordOfGeneration(generation)
	if w != nil {
		gpu = proto.CloneOf(s.chargeable(w, gpu))
		gpu.Rank = s.firstRankOn(w, s.pool.byName[gpu.Machine])
	}
	first := s.firstExplained(rec, gpu)
	isResult := func(c *musterv1.Cause) bool {
		isStopping := w != nil && c == rec.FirstCause
		if c.GetGpu() != nil && !isVerdict(gpu.Gpu) && !isStopping { // the log has explained it in time
			return false
		}
		return c.GetAtNs() >= sinceNs && c.GetNumber() >= first && explainedBy(c, gpu) != c &&
			(c.Machine == gpu.Machine || !s.areIndependent(rec))
	}
	isFree := isOfGPU(gpu) && !s.isOfKeptGPU(gpu)
	for i, c := range rec.EarlierCauses {
		if !isResult(c) {
			continue
		}
		s.updateRecord(generation, func(rec *musterv1.WorldRecord) {
			if rec.EarlierCauses[i] = explainedBy(c, gpu); isFree && c.Number > rec.Created {
				uncount(&rec.Restarts, &rec.Counted)
			}
			rec.Condition = reworded(rec.Condition, c, rec.EarlierCauses[i])
		})
		if isFree {
			s.clearHost(rec, c)
			s.cutPause(w)
		}
	}
	if c := rec.FirstCause; isResult(c) {
		now := explainedBy(c, gpu)
		if isOfGPU(gpu) {
			s.clearHost(rec, c)
		}
		if w != nil && isOfGPU(gpu) {
			s.correctCause(w, nil, now)
		} else {
			s.updateRecord(generation, func(rec *musterv1.WorldRecord) {
				rec.FirstCause, rec.End, rec.Condition = now, reworded(rec.End, c, now), reworded(rec.Condition, c, now)
			})
		}
	}
	if r := s.sharingRole(rec); r != nil && isFree && !r.job.hasEnded() {
		s.refundJob(r.job, gpu, isResult)
		if c := r.job.rec.FirstCause; isResult(c) {
			s.blameJobOnHost(r, &world{rec: rec}, explainedBy(c, gpu))
		}
	}
}

// firstExplained returns the least Cause.number that a fault explains. A poll may lag behind many
// crashes. The log does not, so its record explains only the latest of a world and of its job.
func (s *State) firstExplained(rec *musterv1.WorldRecord, gpu *musterv1.Cause) (first uint64) {
	var ofJob []*musterv1.Cause
	if r := s.sharingRole(rec); r != nil {
		for _, f := range r.job.rec.Failures {
			ofJob = append(ofJob, f.Cause)
		}
		ofJob = append(ofJob, r.job.rec.FirstCause)
	}
	for _, causes := range [][]*musterv1.Cause{ofJob, append(slices.Clip(rec.EarlierCauses), rec.FirstCause)} {
		var latest uint64
		for _, c := range causes {
			isCrash := (mayFollowPeer(c, nil) || isOfGPU(c)) && (c.Machine == gpu.Machine || !s.areIndependent(rec))
			if gpu.Gpu.Xid != 0 && isCrash && c.Number > latest {
				first, latest = max(first, latest+1), c.Number
			}
		}
	}
	return first
}

// reworded returns a condition, which may be nil, with the text of a corrected cause.
func reworded(c *musterv1.Condition, was, now *musterv1.Cause) *musterv1.Condition {
	if c = proto.CloneOf(c); c != nil && !strings.Contains(c.Reason, now.Text) {
		c.Reason = clip(strings.Replace(c.Reason, was.Text, now.Text, 1))
	}
	return c
}

// refundJob takes back the restarts that a job and its worlds have used for the fault of a GPU.
func (s *State) refundJob(j *job, gpu *musterv1.Cause, isResult func(*musterv1.Cause) bool) {
	wasCharged := false
	for i, f := range j.rec.Failures {
		if w := s.latestRecord(f.World); w != nil && isResult(f.Cause) {
			r := s.sharingRole(w)
			wasCharged = true
			s.updateJob(j, func(rec *musterv1.JobRecord) {
				if rec.Failures[i].Cause = explainedBy(f.Cause, gpu); r != nil && r.job == j && r.progress().Past != nil {
					uncount(&rec.Roles[r.index].Past.Restarts, &rec.Roles[r.index].Past.Counted)
				}
			})
		}
	}
	for _, peer := range j.worlds() {
		if s.refund(peer, isResult); peer.rec.Stop != 0 && isResult(peer.rec.FirstCause) {
			s.correctCause(peer, nil, explainedBy(peer.rec.FirstCause, gpu))
		}
		if wasCharged {
			s.cutPause(peer)
		}
	}
}

// uncount takes back the last restart that has counted.
func uncount(restarts *uint32, counted *[]*musterv1.CountedRestart) {
	*restarts, *counted = max(*restarts, 1)-1, (*counted)[:max(0, len(*counted)-1)]
}

// cutPause ends the pause of w now, if it has one. w may be nil.
func (s *State) cutPause(w *world) {
	if w != nil && w.rec.PausedUntilNs > s.core.ClockNs {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.PausedUntilNs = nonZero(s.core.ClockNs) })
		s.armTimer(TimerPause, w.rec)
	}
}
