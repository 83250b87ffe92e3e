package fsm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Blame: whose fault was a failure?
//
// One failure leads to others, since programs fail when they lose a peer. So a world keeps only the
// first cause of its present trouble, and the causes of its earlier troubles. Each cause names a
// fault. Only the program's fault (FAULT_UNSPECIFIED) uses a restart: see rules_failure_fault.go.
//
// The first failure that arrives is not always the cause. Hosts report at different speeds, a dead
// host is lost only after its lease, and a GPU's fault may show after the crash. So later evidence
// corrects the cause. Each row of the table names some evidence, the stored cause that it
// overrides, and the fault that results. The table uses these words in a narrow sense:
//
//	episode      the stop of ranks that follows a failure, before the world restarts or ends
//	failure      a cause that is the program's fault
//	killed       ended by SIGKILL, SIGSEGV, SIGBUS, SIGILL or SIGFPE (wasKilled)
//	exit         a failure with an exit code other than 0 that stands for no kill (isErrorExit)
//	needed       a role needs the roles in its `after`, and those that they need
//	just before  by at most 5 s for a kill, and 0.25 s for another crash (of a needed role)
//
//	    evidence                      overrides                   new fault   decided by
//
//	The first cause of a world
//	 1  a rank fails or is lost       no cause, or any cause if   by faultOf  noteCause
//	                                  the rank begins an episode
//	 2  a GPU has failed before       a failure of a rank         host        blameKnownGPUFault
//	 3  the world was warned of its   a failure of a rank         time limit  requeueWarned
//	    time limit, and may requeue
//	 4  another world of the job was  a failure of a rank         peer        blamePeerWorld
//	    in trouble before, or the
//	    host of a role in its
//	    `after` is silent
//
//	Later corrections of a world's cause (correctCause)
//	 5  a host is lost                a failure since its last    host        blameLostHost
//	                                  report, in the whole job
//	 6  a host has ended a rank, as   a failure of a rank that    host        blameHostShutdown
//	    in a shutdown                 has ended or stalled
//	 7  a rank was killed; once its   an exit                     program     blameKilledRank
//	    host has accepted the order
//	    to stop it, only by SIGKILL
//	    and before its timeout
//	 8  another rank has run, and     a program that is missing   program     blameProgramThatRan
//	    nothing may run twice         on a host
//	 9  a world of a needed role      an exit just before         peer        blameLateCrash
//	    has crashed
//	10  a GPU's fault arrives late    a failure of a rank, also   host        blameLateGPUFault
//	                                  in a world that has ended
//	11  the program has provoked the  a cause that lies in a GPU  program     expectGPUFailure
//	    fault of a GPU
//
//	The cause of a job
//	12  another world was in trouble  the cause of the replica    as in that  firstTrouble
//	    before                        whose loss stops the job    world
//	13  as in rows 5, 6 and 10        a failure                   host        blameHostForJob
//	14  a rank has crashed before it  an exit just before, in     program     blameLateCrashForJob
//	    was asked to end              another world
//
//	Refunds of restarts that were counted already
//	15  as in rows 5, 9 and 10        earlier failures of other   peer        refundRestarts
//	                                  living worlds of the job
//	16  as in row 10                  earlier failures of the     host        explainEarlierCause
//	                                  world that had the GPU
//	17  as in row 10                  the job's earlier failures  host        refundJobRestarts
//
// Rows 1 to 4 apply in this order, and so do rows 6 to 8 when a rank ends. Otherwise evidence
// applies as it arrives. These rules hold throughout:
//
//   - Apart from rows 1, 8, 11 and 12, evidence overrides only the program's fault. So the first
//     evidence that excuses the program stands. For example, a lost host does not override a peer.
//   - A corrected cause keeps its time and number, which order the troubles of a job. Only rows 1,
//     3, 12 and 14 store a cause with its own time.
//   - A correction during an episode decides anew whether the world restarts, unless a caller has
//     asked for its end. A failing world then still ends as Failed.
//   - No correction revives a world or a job that has ended. So a crash may wait for row 10
//     before it ends its world (rules_failure_gpu_wait.go).
//   - If a GPU's fault (rows 2 and 10) is not fatal, or was provoked, the program stays at fault.
//     The cause then only mentions the GPU. A GPU of a reserved host spares no restart.
//   - Blame passes between worlds only in a job that restarts like a world (roleInWorldLikeJob).
//     That is every job but arrays, and jobs that were created before version 3 of the rules.
//   - The cause of a job is corrected (rows 13 and 14) only in its episode, while its worlds end.
//
// Some rows have limits that the table has no room for:
//
//   - Row 1: a host that reports an end as its own fault is believed, except after 10 such ends of
//     a running program within 10 minutes. The program may be killing its keeper.
//   - Rows 1 and 8: a missing program is at first the host's fault if another host may be tried,
//     even without a restart policy. But without one, nothing may run twice.
//   - Row 4 needs a restart policy. The other trouble must be in a needed role, or be a recent loss
//     of hosts. It must have begun in this attempt, so it excuses one failure. A host is silent
//     after two missed reports.
//   - Before row 4, a peer in the same world that waits for a host is an excuse
//     (rules_world_waits.go).
//   - Rows 3, 4, 9 and 14 excuse no exit code of give_up_on, and no rank that was not started.
//   - Row 5: an episode waits for the lease of a silent host, however short the grace is.
//   - Row 6 holds whatever the exit code is, and even after the host has accepted the order to
//     stop. But a rank that has only vanished, as in a reboot, is evidence only before that.
//   - Rows 6 and 7 do not apply in a partial restart. After row 7, give_up_on sees the new code.
//   - Row 14: a rank was asked to end once its host has accepted the order. After that only SIGKILL
//     counts, as in row 7. rules_failure_blame_jobs.go has more on jobs, and
//     rules_failure_blame_gpus.go on row 10.
//
// For example, a world has a policy but no restart left. Host b last reports at 5 s, and a rank on
// host a exits with 1 at 7 s, so the world is failing. After its lease of 10 s, b is lost, and the
// world restarts for free (row 5). Had b reported at 8 s, the program would stay at fault.
//
// Rules that end an attempt for reasons of their own store the cause with setFirstCause. Examples
// are a drain, a preemption, a time limit, a stall and a request.
//
// Scripts: hosts_cause.txt (row 1), requeue.txt (3), restart_blame.txt and restart_blame_late.txt
// (5), restart_shutdown.txt and restart_shutdown_saves.txt (6), restart_blame_killed.txt (7),
// restart_missing_partly.txt (8), jobs_blame.txt and jobs_lost_host.txt (4, 12, 13, 15), and
// jobs_blame_late.txt (9, 14). The stories in rules_failure_gpus_test.go show the rows about GPUs.

// The first cause of a world.

// noteCause stores the failure or loss of a rank as the first cause of w, unless w has a cause. A
// rank that begins an episode always becomes the cause, whatever went wrong before. exit may be
// nil.
func (s *State) noteCause(w *world, rec *record, exit *musterv1.Exit, text string) {
	isFirstToFail := w.failed+w.lost == 1 && !rec.isAlive()
	beginsEpisode := isFirstToFail && w.rec.Stop == 0 && stopsOnFailure(w.rec.Spec)
	if rec.role() != musterv1.Role_ROLE_WORKER {
		return
	}
	if w.rec.FirstCause != nil && !beginsEpisode {
		return
	}
	fault := s.faultOf(w, rec, exit)
	if fault == musterv1.Cause_FAULT_UNSPECIFIED && beginsEpisode && s.mayTryOtherHost(w, rec.rank, exit) {
		fault = musterv1.Cause_FAULT_HOST // the program is missing there, and another host may have it
	}
	s.cordonFailingHost(w) // the cause that is being replaced is final
	cause := s.newCause(fault, text)
	cause.Rank, cause.Machine, cause.Exit = rec.rank, rec.machine(), exit
	hasOnlyWaited := s.quoteVerdict(w, cause)
	if h := s.hostOf(w, rec.rank); rec.isHosted() && h != nil && !hasOnlyWaited && s.countsAgainstHost(w, cause) {
		s.noteHostFailure(h, w, cause)
	}
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) {
		addEarlierCause(wrec, wrec.FirstCause)
		wrec.FirstCause = cause
	})
	s.blameKnownGPUFault(w)
}

// faultOf decides whose fault it is that a rank has ended or is lost. The first case that applies
// decides. It relies on what the host knows, and never on an exit code. exit may be nil.
func (s *State) faultOf(w *world, rec *record, exit *musterv1.Exit) musterv1.Cause_Fault {
	switch {
	case exit.GetOrdered(): // by a stop that a restore has undone
		return musterv1.Cause_FAULT_REQUEST
	case exit.GetRegistryFailed():
		return musterv1.Cause_FAULT_REGISTRY
	case exit.GetLost() && !s.isLostTooOften(w, exit): // the host reports the fault as its own
		return musterv1.Cause_FAULT_HOST
	case isLostWithHost(rec):
		return musterv1.Cause_FAULT_HOST
	case s.followsPause(w): // its own timeouts, or those of its peers, have run out meanwhile
		return musterv1.Cause_FAULT_HOST
	case s.missesPeers(w, exit): // another host could not start the ranks that this rank needs
		return musterv1.Cause_FAULT_HOST
	case w.isOfPreviousEpisode(rec) && len(Lacking(w.rec)) == 0:
		// The previous episode covers this failure, unless it was for a missing program. Such an
		// episode has cost no restart and no pause, so the failure must count by itself.
		return musterv1.Cause_FAULT_EARLIER
	default:
		return musterv1.Cause_FAULT_UNSPECIFIED
	}
}

// If hosts have lost a program maxLosses times within lossWindowNs, the program itself is at fault.
// For example, it may kill its keeper.
const (
	maxLosses    = 10
	lossWindowNs = 600 * second
)

// isLostTooOften reports whether exit is the loss of a running program, and w has had too many such
// losses. Without this bound the world would restart for ever, and without a pause.
func (s *State) isLostTooOften(w *world, exit *musterv1.Exit) bool {
	if !s.follows(repeatedLossesCount) || !isLossOfRunningProgram(exit) {
		return false
	}
	causes := slices.Clip(w.rec.EarlierCauses)
	if r := s.roleInWorldLikeJob(w.rec); r != nil { // the worlds of a job may take turns at being lost
		for _, failure := range r.job.rec.Failures {
			if failure.World != w.rec.World {
				causes = append(causes, failure.Cause)
			}
		}
	}
	losses := 0
	for _, c := range causes {
		if isLossOfRunningProgram(c.Exit) && s.core.ClockNs-c.AtNs < lossWindowNs {
			losses++
		}
	}
	return losses >= maxLosses
}

// isLossOfRunningProgram reports whether a program ran and then failed, and its host reports the
// fault as its own. exit may be nil.
func isLossOfRunningProgram(exit *musterv1.Exit) bool {
	return exit.GetLost() && exitCode(exit) != 0 && !wasNotStarted(exit)
}

// countsAgainstHost reports whether the rank's host lists a new cause of w among its failures. Too
// many of those cordon the host, so causes that say nothing about its health are left out.
func (s *State) countsAgainstHost(w *world, cause *musterv1.Cause) bool {
	if cause.Fault == musterv1.Cause_FAULT_EARLIER || cause.Exit.GetOrdered() || cause.Exit.GetRegistryFailed() {
		return false
	}
	if cause.Exit.GetByCaller() { // the command of salloc runs on another machine
		return false
	}
	if cause.Exit != nil && s.followsPause(w) { // the servers may have been silent
		return false
	}
	hasBadImage := hasImage(w.rec.Spec) && wasNotStarted(cause.Exit) && !cause.Exit.Unwell
	return !s.missesPeers(w, cause.Exit) && !isMissingPath(cause) && !hasBadImage
}

// newCause returns a cause with the present time and number. It names no rank.
func (s *State) newCause(fault musterv1.Cause_Fault, text string) *musterv1.Cause {
	return &musterv1.Cause{
		Text: clip(text), Fault: fault,
		AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs, Number: s.core.Number,
	}
}

// setFirstCause replaces the first cause of w. It does not keep the old cause, and decides nothing.
func (s *State) setFirstCause(w *world, cause *musterv1.Cause) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.FirstCause = cause })
}

// endTrouble moves the first cause of a world that has become Live to its earlier causes. If no
// cause is known, the reason of the previous condition serves as the cause.
func endTrouble(rec *musterv1.WorldRecord, previous *musterv1.Condition) {
	cause := rec.FirstCause
	rec.FirstCause = nil
	if cause == nil && hasStarted(previous) { // otherwise the world was only starting
		cause = &musterv1.Cause{Text: previous.Reason, AtNs: previous.SinceNs, AtUnixMs: previous.SinceUnixMs}
	}
	addEarlierCause(rec, cause)
}

const (
	// maxEarlierCauses is the number of earlier causes that a world or a job keeps.
	maxEarlierCauses = 16
	// maxEarlierLines bounds the last lines of output in an earlier cause, in bytes.
	maxEarlierLines = 1 << 10
)

// addEarlierCause appends a copy of cause to the earlier causes of rec, and drops the oldest if the
// list is full. cause may be nil.
func addEarlierCause(rec *musterv1.WorldRecord, cause *musterv1.Cause) {
	if cause == nil {
		return
	}
	cause = proto.CloneOf(cause)
	if exit := cause.GetExit(); exit != nil {
		exit.LastLines = clipLines(exit.LastLines, maxEarlierLines)
	}
	dropped := max(0, len(rec.EarlierCauses)-maxEarlierCauses+1)
	rec.EarlierCauses = append(slices.Clone(rec.EarlierCauses[dropped:]), cause)
}

// blameKnownGPUFault corrects the new first cause of w if the fault of a GPU has preceded it
// (row 2).
func (s *State) blameKnownGPUFault(w *world) {
	old := w.rec.FirstCause
	gpu := s.chargeableGPUCause(w, s.expectedGPUCause(w.rec))
	corrected := explainedByGPU(old, gpu)
	if corrected == old {
		return
	}
	s.setFirstCause(w, corrected)
	if isGPUAtFault(corrected) {
		s.withdrawBlameFromHost(w.rec.World, old)
	}
}

// blamePeerWorld spares w a restart if another world of its job explains its failure (row 4). A
// world without a restart policy has no restarts to spare, and keeps its cause.
func (s *State) blamePeerWorld(w *world) {
	t := s.troubleOf(w.rec)
	policy := w.rec.Spec.GetRestart()
	if t.role == nil || policy == nil || !mayFollowPeer(t.cause, policy) {
		return
	}
	isExplained := s.needsSilentHost(t.role) || s.troubleBefore(t, policy) != t
	if !isExplained {
		return
	}
	s.withdrawBlameFromHost(w.rec.World, t.cause)
	s.setFirstCause(w, withPeerFault(t.cause))
}

// mayFollowPeer reports whether a cause can be the result of a broken connection. It must be the
// failure of a rank that was started, with an exit code on which the policy does not give up. Both
// arguments may be nil.
func mayFollowPeer(c *musterv1.Cause, policy *musterv1.RestartPolicy) bool {
	isFailureOfRank := isProgramAtFault(c) && (c.GetMachine() != "" || isStall(c))
	return isFailureOfRank && !wasNotStarted(c.Exit) && !slices.Contains(policy.GetGiveUpOn(), exitCode(c.Exit))
}

// needsSilentHost reports whether a role in the `after` of r has its address on a host that has
// missed two reports. A program that cannot connect would use all its restarts within one lease,
// before that host is lost.
func (s *State) needsSilentHost(r *role) bool {
	return slices.ContainsFunc(r.spec().After, func(after *musterv1.RoleCondition) bool {
		_, firstReplica, lives := r.job.role(after.Role).worlds.Min()
		if !lives {
			return false
		}
		h := s.hostOf(firstReplica, 0)
		if h == nil {
			return false
		}
		silentNs := s.core.ClockNs - s.lastReport.at(h.slot)
		return silentNs > 2*s.hostRecord(h).timeouts.GetReportIntervalNs()
	})
}

// withPeerFault returns a copy of a cause that blames another world of the job.
func withPeerFault(c *musterv1.Cause) *musterv1.Cause {
	c = proto.CloneOf(c)
	c.Fault = musterv1.Cause_FAULT_PEER
	return c
}

// Corrections of a world's cause. In rows 5 to 7, the ranks that seemed to fail first had only lost
// their connection to the rank that is really the cause.

// correctCause replaces the first cause of w by a cause that lies on host h, and gives it the time
// and number of the old cause. h is nil if no host is to list the failure. If the old cause has
// decided how the episode ends, the new cause decides anew. That may save a world that was failing.
func (s *State) correctCause(w *world, h *host, cause *musterv1.Cause) {
	old := w.rec.FirstCause
	decidesAnew := s.isEpisodeDecidedByCause(w)
	oldHost := s.hostOf(w, old.Rank)
	if oldHost != nil && (oldHost != h || s.follows(hostFailuresCountOnce)) {
		s.withdrawHostFailure(oldHost, w.rec.World, old.AtNs)
	}
	cause.AtNs, cause.AtUnixMs, cause.Number = old.AtNs, old.AtUnixMs, old.Number
	if h != nil {
		s.noteHostFailure(h, w, cause)
	}
	s.setFirstCause(w, cause)
	if decidesAnew {
		s.decideEpisodeAnew(w, cause.Text)
	}
}

// isEpisodeDecidedByCause reports whether w is being stopped, and either restarts or ends as its
// first cause demands. It returns false if w ends for another reason, such as a caller's request.
func (s *State) isEpisodeDecidedByCause(w *world) bool {
	if w.rec.Stop == 0 || w.rec.EndAsked {
		return false
	}
	return w.rec.End == nil || s.awaitsXid(w) || proto.Equal(w.rec.End, s.afterFailure(w))
}

// decideEpisodeAnew lets w restart or fail by its corrected cause, when its ranks have ended.
func (s *State) decideEpisodeAnew(w *world, reason string) {
	s.reconsiderXidWait(w)
	s.reconsiderEnd(w)
	end := s.afterFailure(w)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.End = end
		if end != nil {
			rec.Restarting = musterv1.RestartPolicy_RANKS_UNSPECIFIED
		} else if rec.Restarting == musterv1.RestartPolicy_RANKS_UNSPECIFIED {
			rec.Restarting = musterv1.RestartPolicy_RANKS_ALL // it was failing, so all its ranks are ending
		}
	})
	if end != nil {
		s.setCondition(w, musterv1.Status_STATUS_STOPPING, reason)
		return
	}
	if w.rec.Preemption != nil && !w.rec.Spec.GetPreemptible() {
		s.setPreemption(w, nil) // a waiting world has claimed its room only because it was ending
	}
	s.setCondition(w, musterv1.Status_STATUS_RESTARTING, reason)
}

// blameLostHost blames h, a lost host of w, for the failures since its last report (row 5). It
// corrects the cause of w, then the other worlds of its job, and then the job.
func (s *State) blameLostHost(w *world, h *host, text string) {
	isResult := func(c *musterv1.Cause) bool { return s.isFailureSinceLastReport(c, h) }
	causeFor := func(w *world) *musterv1.Cause {
		return &musterv1.Cause{
			Rank: s.firstRankOn(w, h), Machine: h.name, Text: clip(text), Fault: musterv1.Cause_FAULT_HOST,
		}
	}
	if isResult(w.rec.FirstCause) {
		s.correctCause(w, h, causeFor(w))
	}
	r := s.roleInWorldLikeJob(w.rec)
	if r == nil {
		return
	}
	if w.rec.RunningSinceNs == 0 {
		return // w was not running, so no other world can have lost a connection to it
	}
	for _, peer := range r.job.worlds() {
		if peer == w {
			continue
		}
		s.refundRestarts(peer, isResult)
		if peer.rec.Stop != 0 && isResult(peer.rec.FirstCause) {
			s.correctCause(peer, h, causeFor(peer))
		}
	}
	if isResult(r.job.rec.FirstCause) {
		s.blameHostForJob(r, w.rec, causeFor(w))
	}
}

// isFailureSinceLastReport reports whether c is a failure of a program since the last report of h.
// c may be nil.
func (s *State) isFailureSinceLastReport(c *musterv1.Cause, h *host) bool {
	return c != nil && isProgramAtFault(c) && c.AtNs >= s.lastReport.at(h.slot)
}

// firstRankOn returns the first rank of w on a host, or 0 if w has no place there.
func (s *State) firstRankOn(w *world, h *host) uint32 {
	for _, p := range h.places {
		if p.World == w.rec.World {
			from, _ := RanksOf(w.rec, p.Place)
			return from
		}
	}
	return 0
}

// blameHostShutdown blames the host of a rank that has ended during a stop of w, if that end was
// the host's fault (row 6). It corrects the causes of w and of its job.
//
// witnessed is true if the host has reported the exit. A host reports an exit as its own fault only
// if it had asked the program to end before the episode did, so it takes the blame. witnessed is
// false if the program has vanished, as in a reboot. Then the host takes the blame only if it had
// not accepted the order to stop.
func (s *State) blameHostShutdown(w *world, rec *record, exit *musterv1.Exit, text string, witnessed bool) {
	h := s.hostOf(w, rec.rank)
	op, i := s.openTarget(w, rec.ref())
	if !s.follows(shutdownTakesTheBlame) || h == nil || op == nil {
		return
	}
	if w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED {
		return // the other ranks go on, so the end of this rank does not explain their failures
	}
	if s.faultOf(w, rec, exit) != musterv1.Cause_FAULT_HOST {
		return
	}
	if op.targets[i].Accepted && !witnessed {
		return // the rank still ran when the episode began, and nothing shows that it was ending
	}
	cause := &musterv1.Cause{
		Rank: rec.rank, Machine: rec.machine(), Exit: exit, Text: clip(text), Fault: musterv1.Cause_FAULT_HOST,
	}
	if old := w.rec.FirstCause; old.GetExit() != nil && isProgramAtFault(old) {
		s.correctCause(w, h, cause)
	}
	if r := s.roleInWorldLikeJob(w.rec); r != nil && r.job.rec.FirstCause.GetExit() != nil {
		s.blameHostForJob(r, w.rec, proto.CloneOf(cause))
	}
}

// blameKilledRank blames a rank that has ended during a stop of w, if it was killed and the stop
// was not the reason (row 7). The program stays at fault, but the cause names another rank and exit
// code. Such a rank may also explain an exit in another world of the job (row 14).
//
// ordered is true if the host reports that the cluster had asked for this end.
func (s *State) blameKilledRank(w *world, rec *record, exit *musterv1.Exit, text string, ordered bool) {
	h := s.hostOf(w, rec.rank)
	op, i := s.openTarget(w, rec.ref())
	if h == nil || op == nil {
		return
	}
	if w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED {
		return // the other ranks go on, so the end of this rank does not explain their failures
	}
	if target := op.targets[i]; target.Accepted { // the host had the order to stop the rank
		const codeOfSIGKILL = signalCodeBase + 9
		if exitCode(exit) != codeOfSIGKILL {
			return // the program has obeyed, or has crashed while it ended
		}
		if s.core.ClockNs >= target.DueNs+s.targetTimeout(op, i, w) {
			return // the host has killed the program because it did not end in time
		}
	}
	old := w.rec.FirstCause
	if wasKilled(exit) && isProgramAtFault(old) && isErrorExit(old.GetExit()) {
		s.correctCause(w, h, &musterv1.Cause{Rank: rec.rank, Machine: rec.machine(), Exit: exit, Text: clip(text)})
	}
	// Agents of earlier releases never report an end as ordered. So a signal that is no kill may be
	// that of the stop.
	exitedByItself := !ordered && exitCode(exit) < signalCodeBase
	if wasKilled(exit) || exitedByItself {
		s.blameLateCrashForJob(w, rec, exit, text)
	}
}

// wasKilled reports whether a program was ended by a signal that no lost connection leads to. The
// exit code by which a shell reports such a signal counts, too. exit may be nil.
func wasKilled(exit *musterv1.Exit) bool {
	code := exitCode(exit)
	if code <= signalCodeBase {
		return false
	}
	switch signalNames[code-signalCodeBase] {
	case "SIGKILL", "SIGSEGV", "SIGBUS", "SIGILL", "SIGFPE":
		return true
	}
	return false
}

// isErrorExit reports whether a program has exited with a code other than 0, and was not killed. A
// program that loses a connection ends in this way. exit may be nil.
func isErrorExit(exit *musterv1.Exit) bool {
	return exit.GetCode() != 0 && !wasKilled(exit)
}

// blameProgramThatRan keeps w from trying another host for a missing program, if the exit of
// another rank shows that the program has run (row 8). Without a restart policy it must not run
// again. The cause stays the same, but becomes the program's fault.
func (s *State) blameProgramThatRan(w *world, rec *record, exit *musterv1.Exit) {
	old := w.rec.FirstCause
	h := s.hostOf(w, rec.rank)
	if !isMissingPath(old) || h == nil || s.isRestarted(w.rec) {
		return
	}
	// This is stricter than !wasNotStarted, which also holds for a rank that has only vanished.
	hasRun := exit.Failure == ""
	if hasRun {
		// Omits AtNs, AtUnixMs, Fault, Caller, Number, Gpu, Detail.
		s.correctCause(w, h, &musterv1.Cause{Rank: old.Rank, Machine: old.Machine, Exit: old.Exit, Text: old.Text})
	}
}

// blameLateCrash blames the crash of w for the exits that have overtaken it (row 9). It visits the
// worlds of the job that need the role of w and have a restart policy, and spares their restarts.
func (s *State) blameLateCrash(w *world) {
	crash := s.troubleOf(w.rec)
	if crash.role == nil {
		return
	}
	for _, r := range crash.role.job.roles {
		if !r.needs(crash.role) || r.spec().World.Restart == nil {
			continue
		}
		for _, peer := range r.worlds.Values() {
			isResult := func(c *musterv1.Cause) bool { return crash.wasOvertakenBy(r, peer.rec.World, c) }
			s.refundRestarts(peer, isResult)
			// A peer that only waits for an Xid would have ended by now, and gains nothing else.
			if peer.rec.Stop != 0 && !s.awaitsXid(peer) && isResult(peer.rec.FirstCause) {
				s.correctCause(peer, nil, withPeerFault(peer.rec.FirstCause))
			}
		}
	}
}

// Refunds. When the evidence arrives, a failure may already have used a restart, begun a pause, and
// counted against a host.

// refundRestarts returns the restarts that w has used for failures that began elsewhere in its job
// (row 15). isResult selects those failures among the earlier causes of w.
func (s *State) refundRestarts(w *world, isResult func(*musterv1.Cause) bool) {
	for i, c := range w.rec.EarlierCauses {
		if w.rec.Restarts == 0 || !isResult(c) {
			continue
		}
		if isInheritedCause(w.rec, c) || !mayFollowPeer(c, nil) {
			continue
		}
		s.withdrawBlameFromHost(w.rec.World, c)
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			rec.EarlierCauses[i].Fault = musterv1.Cause_FAULT_PEER
			s.uncountRestart(c, &rec.Restarts, &rec.Counted)
		})
	}
}

// isInheritedCause reports whether an earlier cause is older than its world. The world got it from
// its job, and has used no restart for it.
func isInheritedCause(w *musterv1.WorldRecord, c *musterv1.Cause) bool { return c.Number <= w.Created }

// uncountRestart takes back the restart that a world or a role has counted for the failure c,
// unless that restart has ceased to count.
func (s *State) uncountRestart(c *musterv1.Cause, restarts *uint32, counted *[]*musterv1.CountedRestart) {
	i := len(*counted) - 1
	if s.follows(refundsMatchTheirCrash) {
		i = slices.IndexFunc(*counted, func(r *musterv1.CountedRestart) bool {
			return r.Rank == c.Rank && r.AtNs >= c.AtNs
		})
	}
	hasUnlisted := int(*restarts) > len(*counted)
	if i >= 0 {
		*counted = slices.Delete(*counted, i, i+1)
	} else if !hasUnlisted {
		return
	}
	if *restarts > 0 {
		*restarts--
	}
}

// withdrawBlameFromHost removes a failure from the list of the host on which it happened, since the
// trouble began elsewhere. It ignores causes that are not the program's fault. It takes the name of
// the world, since a job keeps no more of its failed world.
func (s *State) withdrawBlameFromHost(worldName string, c *musterv1.Cause) {
	h := s.pool.byName[c.Machine]
	if h != nil && isProgramAtFault(c) {
		s.withdrawHostFailure(h, worldName, c.AtNs)
	}
}
