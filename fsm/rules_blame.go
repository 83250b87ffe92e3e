package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// Blame: whose fault was a failure?
//
// One failure leads to others, since programs fail when they lose a peer. So a world keeps only the
// first cause of its present trouble, and the causes of its earlier troubles. Each cause names a
// fault. Only the program's fault (FAULT_UNSPECIFIED) uses a restart: see rules_fault.go.
//
// The first failure that arrives is not always the cause. Hosts report at different speeds, a dead
// host is lost only after its lease, and a GPU's fault may show after the crash. So later evidence
// corrects the cause. Each row of the table names some evidence, the stored cause that it
// overrides, and the fault that results. The table uses these words in a narrow sense:
//
//	failure   a cause that is the program's fault
//	killed    ended by SIGKILL, SIGSEGV, SIGBUS, SIGILL or SIGFPE (wasKilled)
//	exit      a failure with an exit code other than 0 that does not stand for a kill (isErrorExit)
//	needed    a role needs the roles in its `after`, and those that they need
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
//     asked for its end. No correction revives a world or a job that has ended.
//   - If a GPU's fault (rows 2 and 10) is not fatal, or was provoked, the program stays at fault.
//     The cause then only mentions the GPU. A GPU of a reserved host spares no restart.
//   - Blame passes between worlds only in a job that restarts like a world (roleInWorldLikeJob).
//     That is every job but arrays, and jobs that were created before version 3 of the rules.
//   - The cause of a job is corrected (rows 13 and 14) only in its episode, while its worlds end.
//
// Rules that end an attempt for reasons of their own store the cause with setFirstCause. Examples
// are a drain, a preemption, a time limit, a stall and a request.
//
// Scripts: hosts_cause.txt (row 1), requeue.txt (3), restart_blame.txt and restart_blame_late.txt
// (5), restart_shutdown.txt and restart_shutdown_saves.txt (6), restart_blame_killed.txt (7),
// restart_missing_partly.txt (8), jobs_blame.txt and jobs_lost_host.txt (4, 12, 13, 15), and
// jobs_blame_late.txt (9, 14). The stories in gpu_test.go show the rows about GPUs.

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
	if h := s.hostOf(w, rec.rank); rec.isHosted() && h != nil && s.countsAgainstHost(w, cause) {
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
	case rec.isHosted() && isLost(rec) && !rec.programJoined: // the rank was lost with its host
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
	if cause == nil && previous.WasLive { // a world that was not Live before was only starting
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
	return w.rec.End == nil || proto.Equal(w.rec.End, s.afterFailure(w))
}

// decideEpisodeAnew lets w restart or fail by its corrected cause, when its ranks have ended.
func (s *State) decideEpisodeAnew(w *world, reason string) {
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
			if peer.rec.Stop != 0 && isResult(peer.rec.FirstCause) {
				s.correctCause(peer, nil, withPeerFault(peer.rec.FirstCause))
			}
		}
	}
}

// Faults of GPUs that arrive late. A program may crash before its host learns of the fault of its
// GPU. By then the world may have restarted, moved or ended.

// blameLateGPUFault corrects the failures since sinceNs that the fault of a GPU explains (row 10).
// generation names a living or ended world that has used the GPU. It corrects the earlier causes of
// that world, then its first cause, and then its job.
func (s *State) blameLateGPUFault(generation uint64, gpu *musterv1.Cause, sinceNs int64) {
	w := s.byGeneration[generation]  // nil if the world has ended
	rec := s.worldRecord(generation) // stays as it was before the corrections
	if w != nil {
		gpu = proto.CloneOf(s.chargeableGPUCause(w, gpu))
		gpu.Rank = s.firstRankOn(w, s.pool.byName[gpu.Machine])
	}
	firstNumber := s.firstNumberExplained(rec, gpu)
	isResult := func(c *musterv1.Cause) bool {
		// A cause that names a GPU's fault has its explanation already. A diagnosis may still
		// change that cause, but another Xid may change only the first cause of a living world.
		isPresentCause := w != nil && c == rec.FirstCause
		if c.GetGpu() != nil && !isDriverDiagnosis(gpu.Gpu) && !isPresentCause {
			return false
		}
		isRecent := c.GetAtNs() >= sinceNs && c.GetNumber() >= firstNumber
		return isRecent && explainedByGPU(c, gpu) != c && s.mayDependOnGPU(rec, c, gpu)
	}
	refunds := isGPUAtFault(gpu) && !s.isReservedGPUAtFault(gpu)

	for i, c := range rec.EarlierCauses {
		if isResult(c) {
			s.explainEarlierCause(w, rec, i, gpu, refunds)
		}
	}
	if isResult(rec.FirstCause) {
		s.explainFirstCause(w, rec, gpu)
	}
	r := s.roleInWorldLikeJob(rec)
	if r == nil || !refunds || r.job.hasEnded() {
		return
	}
	s.refundJobRestarts(r.job, gpu, isResult)
	if c := r.job.rec.FirstCause; isResult(c) {
		s.blameHostForJob(r, rec, explainedByGPU(c, gpu))
	}
}

// firstNumberExplained returns the least Cause.number that the fault of a GPU can explain.
//
// A fault without an Xid comes from a poll, which may lag behind many crashes. An Xid comes from
// the driver's log, which does not lag. So it explains only the latest crash of a world and of its
// job.
func (s *State) firstNumberExplained(rec *musterv1.WorldRecord, gpu *musterv1.Cause) uint64 {
	if gpu.Gpu.Xid == 0 {
		return 0
	}
	var ofJob []*musterv1.Cause
	if r := s.roleInWorldLikeJob(rec); r != nil {
		for _, failure := range r.job.rec.Failures {
			ofJob = append(ofJob, failure.Cause)
		}
		ofJob = append(ofJob, r.job.rec.FirstCause)
	}
	ofWorld := append(slices.Clip(rec.EarlierCauses), rec.FirstCause)
	return max(s.numberAfterOlderCrashes(rec, ofJob, gpu), s.numberAfterOlderCrashes(rec, ofWorld, gpu))
}

// numberAfterOlderCrashes returns the least number that excludes all crashes among causes but the
// latest, or 0 if there is no crash. It considers the crashes that the GPU could explain. The
// causes are listed oldest first, and may be nil.
func (s *State) numberAfterOlderCrashes(
	rec *musterv1.WorldRecord, causes []*musterv1.Cause, gpu *musterv1.Cause,
) uint64 {
	var afterOlder, latest uint64
	for _, c := range causes {
		isCrash := mayFollowPeer(c, nil) || isGPUAtFault(c)
		if isCrash && s.mayDependOnGPU(rec, c, gpu) && c.Number > latest {
			afterOlder = latest + 1 // latest is still the crash before c, or 0
			latest = c.Number
		}
	}
	return afterOlder
}

// mayDependOnGPU reports whether a GPU of the world rec can have brought down the rank of cause c.
// If the ranks of that world are independent, the rank must have run on the GPU's host.
func (s *State) mayDependOnGPU(rec *musterv1.WorldRecord, c, gpu *musterv1.Cause) bool {
	return c.Machine == gpu.Machine || !s.areIndependent(rec)
}

// explainEarlierCause corrects the i-th earlier cause of a world by the fault of a GPU (row 16).
// With refunds, the world also gets its restart back, and its pause ends. w is nil if the world has
// ended.
func (s *State) explainEarlierCause(w *world, rec *musterv1.WorldRecord, i int, gpu *musterv1.Cause, refunds bool) {
	old := rec.EarlierCauses[i]
	corrected := explainedByGPU(old, gpu)
	s.updateWorldRecord(rec.Generation, func(rec *musterv1.WorldRecord) {
		rec.EarlierCauses[i] = corrected
		if refunds && !isInheritedCause(rec, old) {
			uncountLastRestart(&rec.Restarts, &rec.Counted)
		}
		rec.Condition = withCorrectedReason(rec.Condition, old, corrected)
	})
	if refunds {
		s.withdrawBlameFromHost(rec.World, old)
		s.endPauseNow(w)
		s.renewTimeLimit(w, corrected)
	}
}

// explainFirstCause corrects the first cause of a world by the fault of a GPU. If the world has
// ended (w is nil), or if the program stays at fault, it rewrites the cause and the reasons. It
// also corrects what the job of an ended world has counted.
func (s *State) explainFirstCause(w *world, rec *musterv1.WorldRecord, gpu *musterv1.Cause) {
	old := rec.FirstCause
	corrected := explainedByGPU(old, gpu)
	if isGPUAtFault(gpu) {
		s.withdrawBlameFromHost(rec.World, old)
	}
	if w != nil && isGPUAtFault(gpu) {
		s.correctCause(w, nil, corrected)
		return
	}
	s.updateWorldRecord(rec.Generation, func(rec *musterv1.WorldRecord) {
		rec.FirstCause = corrected
		rec.End = withCorrectedReason(rec.End, old, corrected)
		rec.Condition = withCorrectedReason(rec.Condition, old, corrected)
	})
	if w == nil && isProgramAtFault(old) && !isProgramAtFault(corrected) {
		s.excuseEndedPart(rec)
	}
}

// withCorrectedReason returns a copy of a condition whose reason quotes the corrected cause instead
// of the old cause. The condition may be nil.
func withCorrectedReason(condition *musterv1.Condition, old, corrected *musterv1.Cause) *musterv1.Condition {
	condition = proto.CloneOf(condition)
	if condition != nil && !strings.Contains(condition.Reason, corrected.Text) {
		condition.Reason = clip(strings.Replace(condition.Reason, old.Text, corrected.Text, 1))
	}
	return condition
}

// noteGPUsLeftInTrouble records w as the last user of the GPUs of a place that it gives up, if it
// does so in trouble. A fault of those GPUs that arrives late then still finds the world.
func (s *State) noteGPUsLeftInTrouble(w *world, p *musterv1.PlaceRecord, h *host) {
	if len(h.rec.Gpus) == 0 || len(p.Devices) == 0 {
		return
	}
	leavesInTrouble := w.rec.InTrouble || w.rec.Dismissed || w.rec.FirstCause.GetMachine() != "" || isStall(w.rec.FirstCause)
	if !leavesInTrouble {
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

// The cause of a job. The programs of a job talk to each other, so trouble in one world leads to
// failures in others. Only the trouble that began first counts.
//
// The role with that first trouble pays for the job's restart, and only if its program is at fault
// (countRestartOfRole). The policy gives the limit and the pause, and may come from another role.
// A role has a jobPolicy only if it asks for restarts of the job, as with job_restarts.

// trouble is a cause in a living or ended world of a role.
type trouble struct {
	role  *role
	world *musterv1.WorldRecord
	cause *musterv1.Cause
}

// troubleOf returns the present trouble of a world. Its role is nil unless the world belongs to a
// job that shares the rules of worlds.
func (s *State) troubleOf(w *musterv1.WorldRecord) trouble {
	return trouble{s.roleInWorldLikeJob(w), w, w.FirstCause}
}

// describeTrouble returns the reason that a job stores for the trouble.
func (s *State) describeTrouble(t trouble) string {
	subject := s.reworded("world ", "") + t.world.World
	if isProgramAtFault(t.cause) || t.cause.Fault == musterv1.Cause_FAULT_TIME_LIMIT {
		return fmt.Sprintf("%s failed: %s", subject, t.cause.Text)
	}
	return fmt.Sprintf("%s was interrupted: %s", subject, t.cause.Text)
}

// firstTrouble returns the trouble that has led to the loss of a replica (row 12), and the policy
// by which the job restarts. The policy is nil if the job fails. The role of the returned trouble
// is the one that may pay, and need not be the role of loss.
func (s *State) firstTrouble(loss trouble) (trouble, *musterv1.RestartPolicy) {
	first := s.firstFatalTrouble(loss)
	if !isProgramAtFault(first.cause) {
		return first, first.policyAfterInterruption(loss)
	}
	// A program has failed. Trouble that the job would have survived may explain that failure, and
	// becomes the cause if it lets the job restart.
	policy := first.role.jobPolicy()
	if earlier := s.troubleBefore(first, policy); earlier != first {
		if earlierPolicy := earlier.policyAfter(policy); earlierPolicy != nil {
			return earlier, earlierPolicy
		}
	}
	return first, policy
}

// firstFatalTrouble returns the earliest among loss and the troubles of living worlds that the job
// cannot spare. A world that has failed first may take longer to end than those that followed it.
func (s *State) firstFatalTrouble(loss trouble) trouble {
	first := loss
	for _, r := range loss.role.job.roles {
		failing := slices.DeleteFunc(r.worlds.Values(), func(w *world) bool { return !w.isFailingReplica() })
		for _, w := range failing {
			if t := s.troubleOf(w.rec); !r.canSpare(uint32(len(failing))) && t.precedes(first) {
				first = t
			}
		}
	}
	return first
}

// isFailingReplica reports whether w has a cause, and is ending or has ranks that were lost with
// their host. It leaves out a world that its job has dismissed, or whose end was asked for.
func (w *world) isFailingReplica() bool {
	if w.rec.FirstCause == nil || w.rec.Dismissed || w.rec.EndAsked {
		return false
	}
	return w.rec.End != nil || w.hostless > 0
}

// policyAfterInterruption returns the policy by which a job restarts if t, which is no program's
// fault, has led to loss. It returns nil if the job fails. No role pays for such a restart.
func (t trouble) policyAfterInterruption(loss trouble) *musterv1.RestartPolicy {
	if policy := t.role.jobPolicy(); policy != nil {
		return policy
	}
	if policy := loss.role.jobPolicy(); policy != nil {
		return policy
	}
	// Neither role restarts the job, but the world of t may have been about to recover by itself.
	// Its own policy then serves, if all unfinished roles may run again (outlivesHosts).
	isRecovering := t != loss && t.world.End == nil
	if isRecovering && t.role.job.outlivesHosts() {
		return t.world.Spec.Restart
	}
	return nil
}

// policyAfter returns the policy by which t restarts its job, if t has brought down another role.
// otherPolicy is the jobPolicy of that other role. It returns nil if neither role has a jobPolicy.
//
// The role of t pays for the restart, even if only the other role asks for it. Its limit is then
// that of its world's own policy, or else that of otherPolicy. The job's new worlds get new
// budgets, so nothing else would limit its failures.
func (t trouble) policyAfter(otherPolicy *musterv1.RestartPolicy) *musterv1.RestartPolicy {
	if otherPolicy == nil {
		return t.role.jobPolicy()
	}
	return cmp.Or(t.role.jobPolicy(), t.world.Spec.Restart, otherPolicy)
}

// troubleBefore returns the first trouble of another world that explains t, or t if there is none.
// That trouble must have begun during the same attempt of t's world, so it excuses a world only
// once. The candidates are the first causes of the job's ended and living worlds, and the last
// earlier cause of each living world.
func (s *State) troubleBefore(t trouble, policy *musterv1.RestartPolicy) trouble {
	if !mayFollowPeer(t.cause, policy) {
		return t
	}
	first := t
	needed := t.role.addNeededRoles(0)
	attemptNumber := max(t.world.Created, t.world.AttemptNumber)
	consider := func(other trouble) {
		isOfAttempt := other.cause.GetNumber() > attemptNumber && other.cause.AtNs >= t.world.AttemptSinceNs
		if !isOfAttempt || other.world == t.world {
			return
		}
		if other.precedes(first) && other.canExplain(t, needed) {
			first = other
		}
	}
	j := t.role.job
	var ended map[*role]map[uint32]*musterv1.WorldRecord
	if slices.ContainsFunc(j.roles, func(r *role) bool { return r.tally.failedOrStopped() > 0 }) {
		ended = s.endedReplicas(j) // only if needed, since it visits all ended worlds
	}
	for _, r := range j.roles {
		for _, rec := range sorted(ended[r]) {
			consider(trouble{r, rec, rec.FirstCause})
		}
		for _, w := range r.worlds.Values() {
			consider(trouble{r, w.rec, w.rec.FirstCause})
			if n := len(w.rec.EarlierCauses); n > 0 {
				consider(trouble{r, w.rec, w.rec.EarlierCauses[n-1]})
			}
		}
	}
	return first
}

// aftermathNs is how long a program may take to notice that a peer has lost its hosts. It is the
// timeout of a collective operation in PyTorch.
const aftermathNs = 600 * second

// canExplain reports whether t is a kind of trouble that can lead to a failure in another world.
// needed is the set of roles that the failed world needs. A world of any other role explains the
// failure only if it has lost hosts shortly before.
func (t trouble) canExplain(failure trouble, needed uint64) bool {
	isNeeded := needed&t.role.setBit() != 0
	switch fault := t.cause.Fault; {
	case isMissingPath(t.cause), fault == musterv1.Cause_FAULT_PEER, fault == musterv1.Cause_FAULT_TIME_LIMIT:
		return false
	case fault == musterv1.Cause_FAULT_HOST, fault == musterv1.Cause_FAULT_PREEMPTION:
		return isNeeded || failure.cause.AtNs-t.cause.AtNs <= aftermathNs
	default:
		return isNeeded
	}
}

// needs reports whether r waits for another role, directly or through further roles.
func (r *role) needs(other *role) bool { return r.addNeededRoles(0)&other.setBit() != 0 }

// addNeededRoles returns a set of roles with all those added that r needs.
func (r *role) addNeededRoles(set uint64) uint64 {
	for _, after := range r.spec().After {
		if other := r.job.role(after.Role); set&other.setBit() == 0 {
			set = other.addNeededRoles(set | other.setBit())
		}
	}
	return set
}

// setBit returns the bit that stands for r in a set of its job's roles.
func (r *role) setBit() uint64 { return 1 << r.index }

// precedes reports whether t began before other. It did if t arrived first, unless t is an exit
// that the crash in other has caused. It also did if t arrived second, but has caused the exit in
// other.
func (t trouble) precedes(other trouble) bool {
	arrivedFirst := t.cause.Number < other.cause.Number
	if arrivedFirst && !other.wasOvertakenBy(t.role, t.world.World, t.cause) {
		return true
	}
	return t.wasOvertakenBy(other.role, other.world.World, other.cause)
}

// These are the times by which a crash may arrive after an exit that it has caused.
const (
	// lateKillNs applies to a killed program, which may first write a core dump.
	lateKillNs = 5 * second
	// lateExitNs applies to any other end. Such an end may as well be a result of the exit, so it
	// takes the blame only if their order is in doubt.
	lateExitNs = second / 4
)

// wasOvertakenBy reports whether the crash t has caused the exit c, although c arrived first and t
// second. c is a cause in the named world of role r, and may be nil.
func (t trouble) wasOvertakenBy(r *role, worldName string, c *musterv1.Cause) bool {
	crash := t.cause
	delayNs := crash.GetAtNs() - c.GetAtNs()
	switch {
	case !isErrorExit(c.GetExit()), worldName == t.world.World:
		return false
	case crash.GetNumber() <= c.Number, delayNs > lateKillNs: // t arrived first, or much later
		return false
	case exitCode(crash.Exit) == 0, !mayFollowPeer(crash, nil): // t is no crash of a rank that ran
		return false
	case !mayFollowPeer(c, r.spec().World.Restart), !mayFollowPeer(c, r.spec().JobRestart):
		return false
	case wasKilled(crash.Exit): // no lost connection leads to a kill, so the roles do not matter
		return true
	default:
		return delayNs <= lateExitNs && r.needs(t.role)
	}
}

// blameHostForJob is correctCause for a job whose worlds are ending (row 13). The new cause lies in
// a host of w, which is a world of role r. The next worlds get no pause, and a job that was failing
// restarts instead if it survives the fault of a host.
func (s *State) blameHostForJob(r *role, w *musterv1.WorldRecord, cause *musterv1.Cause) {
	j := r.job
	old := j.rec.FirstCause
	if j.rec.Episode == nil || !isProgramAtFault(old) {
		return
	}
	s.withdrawBlameFromHost(j.rec.FailedWorld, old)
	cause.AtNs, cause.AtUnixMs, cause.Number = old.AtNs, old.AtUnixMs, old.Number
	reason := s.describeTrouble(trouble{r, w, cause})
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		rec.FirstCause = cause
		rec.FailedWorld = w.World
		rec.Episode.PauseNs = 0
		if rec.End != nil {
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

// blameLateCrashForJob corrects the cause of a job whose worlds are ending (row 14). A rank of w
// has crashed before it was asked to end. If the job's cause has only overtaken that crash, the
// crash decides anew whether the job restarts, and the role of w pays.
func (s *State) blameLateCrashForJob(w *world, rec *record, exit *musterv1.Exit, text string) {
	r := s.roleInWorldLikeJob(w.rec)
	if r == nil || r.job.rec.Episode == nil {
		return
	}
	if w.rec.FirstCause != nil || exit.Lost {
		return // the crash is not the first trouble of w, or is the fault of its host
	}
	j := r.job
	cause := s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, text)
	cause.Rank, cause.Machine, cause.Exit = rec.rank, rec.machine(), exit
	crash := trouble{r, w.rec, cause}
	blamedRole := j.roles[j.rec.Episode.Role]

	policy := r.jobPolicy()
	if w.rec.Spec.Restart != nil || r.canSpare(1) {
		// By itself, the crash would not have ended the job. So it becomes the cause only if the
		// role that was blamed so far needs r, and if the job then restarts. Still r pays.
		policy = crash.policyAfter(blamedRole.jobPolicy())
		if policy == nil || !blamedRole.needs(r) {
			return
		}
	}
	if !crash.wasOvertakenBy(blamedRole, j.rec.FailedWorld, j.rec.FirstCause) {
		return
	}

	s.withdrawBlameFromHost(j.rec.FailedWorld, j.rec.FirstCause)
	s.noteHostFailure(s.hostOf(w, rec.rank), w, cause)
	s.setFirstCause(w, cause)
	s.updateJob(j, func(rec *musterv1.JobRecord) { // undo the first decision
		rec.End = nil
		if j.isRestarting() {
			rec.Restarts--
		}
	})
	s.restartOrFailJob(crash, crash, policy, s.describeTrouble(crash))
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
			uncountLastRestart(&rec.Restarts, &rec.Counted)
		})
	}
}

// isInheritedCause reports whether an earlier cause is older than its world. The world got it from
// its job, and has used no restart for it.
func isInheritedCause(w *musterv1.WorldRecord, c *musterv1.Cause) bool { return c.Number <= w.Created }

// refundJobRestarts returns the restarts that a job has used for the fault of a GPU (row 17). It
// then corrects the job's living worlds, and ends the pause that those restarts have given them.
func (s *State) refundJobRestarts(j *job, gpu *musterv1.Cause, isResult func(*musterv1.Cause) bool) {
	jobWasCharged := false
	for i, failure := range j.rec.Failures {
		failedWorld := s.latestRecord(failure.World)
		if failedWorld == nil || !isResult(failure.Cause) {
			continue
		}
		jobWasCharged = true
		r := s.roleInWorldLikeJob(failedWorld)
		roleHasPast := r != nil && r.job == j && r.progress().Past != nil
		s.updateJob(j, func(rec *musterv1.JobRecord) {
			rec.Failures[i].Cause = explainedByGPU(failure.Cause, gpu)
			if roleHasPast {
				past := rec.Roles[r.index].Past
				uncountLastRestart(&past.Restarts, &past.Counted)
			}
			renewTimeOfRoles(rec, gpu)
		})
	}
	for _, peer := range j.worlds() {
		s.refundRestarts(peer, isResult)
		if peer.rec.Stop != 0 && isResult(peer.rec.FirstCause) {
			s.correctCause(peer, nil, explainedByGPU(peer.rec.FirstCause, gpu))
		}
		if jobWasCharged {
			s.endPauseNow(peer)
			s.renewTimeLimit(peer, gpu)
		}
	}
}

// uncountLastRestart takes back the last restart that a world or a role has counted, if it has any.
func uncountLastRestart(restarts *uint32, counted *[]*musterv1.CountedRestart) {
	if *restarts > 0 {
		*restarts--
	}
	if n := len(*counted); n > 0 {
		*counted = (*counted)[:n-1]
	}
}

// endPauseNow lets the pause of w end at the present time, if it has one. w may be nil.
func (s *State) endPauseNow(w *world) {
	if w != nil && w.rec.PausedUntilNs > s.core.ClockNs {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.PausedUntilNs = nonZero(s.core.ClockNs) })
		s.armTimer(TimerPause, w.rec)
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
