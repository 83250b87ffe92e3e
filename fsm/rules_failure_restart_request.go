package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Restarts on request, and updates of a world's program.
//
// A caller may restart the ranks that hosts run. That needs no restart policy, and uses none of
// --max-restarts. The first case that applies decides (applyRestartOnce):
//
//	the system is not running, or the     the request is refused
//	world is unknown or ending
//	the request has a program             replaceProgram stores it; then as in the next rows,
//	                                      but no rank is spared
//	the world is in an episode            the episode goes on unchanged      restartAll
//	the world pauses                      the next attempt begins at once    restartAll
//	the world waits for its start         it goes on waiting, in the same    keepWaiting
//	                                      attempt
//	the request asks for fresh time,      the world queues again             requeueToResume
//	and a requeue is left
//	the request is for all ranks, and     an episode ends all ranks, and a   restartAll
//	the world has a program               new attempt follows
//	otherwise                             some ranks get new incarnations    restartSomeRanks
//	                                      within the same attempt
//
// An update, or a program that resumes, also ends the ranks that a partial restart has spared, in
// an episode or a pause. The last row is refused for a batch script. A request for a requeue has
// rules of its own (rules_failure_requeue.go).
//
// For example, a world has used 2 restarts, and pauses for 60 s before attempt 3. A request begins
// that attempt at once, and 2 restarts still count. With a new program, none counts. The same
// request during the episode would not have skipped the pause.
//
// All ranks meet at the host of rank 0. So a restart of some ranks is refused if that host has
// changed or would change, and other ranks would keep running with the old address.
//
// A new program either replaces the old one, or is merged into it (MergeExec). The world keeps its
// places, so the new program must fit them.
//
// Scripts: hosts_failure.txt, hosts_lost.txt, hosts_master.txt, restart_asked.txt,
// restart_edges.txt and restart_merge.txt.

// applyRestart starts ranks again: on the same host, or on another host if theirs was lost.
func (s *State) applyRestart(q *musterv1.RestartRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome { return s.applyRestartOnce(q) })
}

// applyRestartOnce applies a request that is not a retry.
func (s *State) applyRestartOnce(q *musterv1.RestartRequest) *musterv1.Outcome {
	if s.core.Phase != musterv1.Phase_PHASE_RUNNING {
		return s.refusePhase()
	}
	if asksForRequeue(q) {
		return s.applyRequeue(q)
	}
	w := s.worlds[q.GetWorld()]
	if w == nil {
		return s.refuseNoWorld(q.GetWorld())
	}
	if out := checkGeneration(w.rec, q.GetGeneration()); out != nil {
		return out
	}
	if w.rec.End != nil {
		return s.refuseJob(musterv1.Reason_REASON_WORLD_STOPPING,
			"world %s is stopping: its ranks cannot be restarted", w.rec.World)
	}
	if q.GetExec() != nil {
		dropped, refusal := s.replaceProgram(w, q)
		if refusal != nil {
			return refusal
		}
		out := s.restartAll(w, q)
		out.GetRestart().DroppedSecrets = dropped
		return out
	}
	isRestarting := w.rec.Stop != 0 || w.rec.PausedUntilNs != 0
	asksForNewAttempt := q.GetAll() && w.rec.Spec.GetExec() != nil
	if isRestarting || asksForNewAttempt {
		return s.restartAll(w, q)
	}
	return s.restartSomeRanks(w, q)
}

// restartAll lets the next attempt of w begin. It begins an episode that ends all ranks, and that
// no pause follows. If w is restarting already, it skips a pause that has begun, and an update also
// ends the ranks that were spared. In each case the answer counts all ranks that hosts run.
func (s *State) restartAll(w *world, q *musterv1.RestartRequest) *musterv1.Outcome {
	hosted := uint32(0)
	for _, slot := range w.members.from(0) {
		if s.recs.at(slot).isHosted() {
			hosted++
		}
	}
	resumes := q.GetResume() != nil && s.follows(programsMayResume) // its sender is about to exit
	// A restart of the failed ranks lets the others run on, and those have the old program.
	endsSparedRanks := resumes || (q.GetExec() != nil && s.follows(updatesReachSparedRanks))
	if w.rec.Stop != 0 {
		isPartial := w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED
		if endsSparedRanks && isPartial && !s.stops[w.rec.Stop].rec.Done {
			s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Restarting = musterv1.RestartPolicy_RANKS_ALL })
			s.targetSparedRanks(s.stops[w.rec.Stop], w)
		}
		return s.restartAnswer(hosted)
	}
	mustEndRanks := endsSparedRanks && !s.runsNothing(w)
	if w.rec.PausedUntilNs != 0 && !mustEndRanks {
		s.beginAttempt(w)
		return s.restartAnswer(hosted)
	}
	if s.follows(waitingWorldsKeepAttempt) && s.hasNothingToRestart(w) {
		s.keepWaiting(w)
		return s.restartAnswer(hosted)
	}
	requeued := s.requeueToResume(w, q)
	if requeued {
		s.settle()
		return s.restartAnswer(hosted)
	}
	text := cmp.Or(s.entry.caller, "somebody") + " asked for a restart"
	if q.GetExec() != nil {
		text = "it gets another program"
	}
	cause := s.newCause(musterv1.Cause_FAULT_REQUEST, text)
	cause.Caller = s.entry.caller
	s.setFirstCause(w, cause)
	s.stopRanks([]ending{{world: w, restarting: musterv1.RestartPolicy_RANKS_ALL}}, text)
	s.settle()
	return s.restartAnswer(hosted)
}

// hasNothingToRestart reports whether w waits for all its hosts or for other roles, and no rank has
// been ordered, has joined or has ended in the present attempt.
func (s *State) hasNothingToRestart(w *world) bool {
	waits := w.places.Len() == 0 || w.rec.AwaitsRoles
	hasHistory := w.joined > 0 || w.alive.all > 0 || w.rec.FirstCause != nil
	return waits && !hasHistory && !s.mayRunAny(w, 0, Size(w.rec.Spec))
}

// keepWaiting lets w wait with its present program, which may need other hosts or another port.
func (s *State) keepWaiting(w *world) {
	s.setMaster(w, nil, 0)
	s.takeBackUnsuitable(w.places.Values())
	s.updateWaiting(w)
	s.touch(w)
	s.settle()
}

// restartAnswer returns the answer to a request that restarts a number of ranks.
func (s *State) restartAnswer(ranks uint32) *musterv1.Outcome {
	answer := &musterv1.RestartResponse{Ranks: ranks, Number: s.core.Number}
	return &musterv1.Outcome{Body: &musterv1.Outcome_Restart{Restart: answer}}
}

// Restarts of some ranks.

// restartSomeRanks restarts the ranks that a request selects. No episode begins, and the other
// ranks go on. For a rank that must change its host, see movesWhileItRuns.
func (s *State) restartSomeRanks(w *world, q *musterv1.RestartRequest) *musterv1.Outcome {
	ranks, refusal := s.ranksToRestart(w, q)
	if refusal != nil {
		return refusal
	}
	if len(ranks) == 0 {
		return s.restartAnswer(0)
	}
	if w.rec.Spec.GetExec().GetSteps() {
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "ranks",
			"job %s runs a batch script, whose ranks only start together: restart all ranks", w.rec.World)
	}
	if s.wouldSeparateRanks(w, ranks) {
		return s.refuseJob(musterv1.Reason_REASON_CONTRADICTS,
			"rank 0 of world %s has or needs another host than when its ranks were started, so restarted ranks could not meet the others: restart all ranks",
			w.rec.World)
	}
	if s.movesWhileItRuns(w, ranks) {
		if len(ranks) == int(Size(w.rec.Spec)) {
			return s.restartAll(w, q)
		}
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, "ranks",
			"a rank of job %s needs another host, and would start there before it has ended: restart all ranks", w.rec.World)
	}
	for _, rank := range ranks {
		s.restartInPlace(w, rank)
	}
	s.vacateLostHosts(w)
	s.takeBackUnsuitable(w.places.Values())
	restart := s.describeEpisode(w, endedEpisode{
		cause:   &musterv1.Cause{Fault: musterv1.Cause_FAULT_REQUEST, Number: s.core.Number},
		isWhole: len(ranks) == int(Size(w.rec.Spec)),
	})
	s.emitRestarted(w, ranks, restart, "by an operator")
	s.scheduleSpawns(w)
	s.noteUnhealthyReason(w, fmt.Sprintf("%s: restarted", printRanks(ranks)))
	s.settle()
	return s.restartAnswer(uint32(len(ranks)))
}

// ranksToRestart returns the ranks that a request selects in ascending order, or a refusal. A
// request selects the ranks that it names, or all that hosts run. By default it selects those that
// have failed, were stopped or are lost.
func (s *State) ranksToRestart(w *world, q *musterv1.RestartRequest) ([]uint32, *musterv1.Outcome) {
	if len(q.GetRanks()) > 0 {
		return q.Ranks, s.checkRanksToRestart(w, q.Ranks)
	}
	var ranks []uint32
	for rank, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		isDown := hasBegun(rec) && !isHealthy(rec) && !rec.isAlive()
		isSelected := q.GetAll() || isDown
		if rec.isHosted() && isSelected {
			ranks = append(ranks, rank)
		}
	}
	return ranks, nil
}

// checkRanksToRestart refuses a list of ranks unless they ascend, and a host runs each of them.
func (s *State) checkRanksToRestart(w *world, ranks []uint32) *musterv1.Outcome {
	size, definite := wantedSize(w.rec.Spec)
	for i, rank := range ranks {
		if i > 0 && rank <= ranks[i-1] {
			return refuseField(musterv1.Reason_REASON_INVALID, "ranks", "must ascend, each rank once")
		}
		if definite && rank >= size {
			return s.refuseJobField(musterv1.Reason_REASON_RANK_OUT_OF_RANGE, "ranks",
				"rank %d is outside world %s, whose shape has ranks 0 to %d", rank, w.rec.World, size-1)
		}
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); !rec.isHosted() {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "ranks",
				"no host runs rank %d of world %s: restart its program where it was started", rank, w.rec.World)
		}
	}
	return nil
}

// wouldSeparateRanks reports whether a restart of some ranks leaves others running that could not
// meet them. That happens if rank 0 has another host than when they were started, or gets one by
// this restart. ranks ascend, and are not empty.
func (s *State) wouldSeparateRanks(w *world, ranks []uint32) bool {
	firstPlace, placed := w.places.Get(0)
	_, endOfFirstPlace := RanksOf(w.rec, 0)
	restartsInFirstPlace := ranks[0] < endOfFirstPlace
	mayMoveMaster := placed && w.rec.MasterHost != 0 && restartsInFirstPlace
	if mayMoveMaster && !s.masterOf(w).isAlive() && !s.isAnyAlive(w, firstPlace) {
		// The host of rank 0 is lost, and all ranks of its place leave it together.
		restarted := slices.Clone(ranks)
		for rank := range endOfFirstPlace {
			restarted = append(restarted, rank)
		}
		slices.Sort(restarted)
		return s.isAnyRunning(w, restarted)
	}
	if s.masterMoved(w) {
		return s.isAnyRunning(w, ranks)
	}
	// If the world has outlived the host of rank 0, a restart in that place needs a new host.
	return restartsInFirstPlace && s.outlivesMaster(w) && s.isAnyRunning(w, ranks)
}

// restartInPlace is restartRank for a rank that no stop has ended, so that its program may still
// run (replacesInPlace).
func (s *State) restartInPlace(w *world, rank uint32) {
	_, rec := s.lookup(id.Worker(w.rec.World, rank))
	mayStillRun := s.mayExecute(w, s.hostOf(w, rank), rec) && !s.isUnheard(w, rec)
	s.restartRank(w, rank)
	if mayStillRun {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.RestartedInPlace = s.core.Number })
	}
}

// restartRank gives a rank a new incarnation that its host must start. The host first ends the
// earlier incarnation.
func (s *State) restartRank(w *world, rank uint32) {
	slot, present := s.lookup(id.Worker(w.rec.World, rank))
	s.giveUpIfUnheard(w, present)
	if present.isAlive() {
		s.supersede(w, present)
	} else { // its end has had an event already
		s.sendVerdict(present.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
	}
	s.cancelSpawn(w, present)
	rec := s.newRecord(present.seat(), present.mode(), w.rec.Timeouts)
	rec.machineName = present.machineName
	rec.setAssigned(musterv1.Assignment_STATE_ASSIGNED)
	s.replaceMember(w, slot, rec)
}

// vacateLostHosts gives up the places of w on lost hosts, if a rank there is to be started. The
// other ranks of such a place were lost as well, and start again with it. A place stays if one of
// its programs has joined, and still reports by itself.
func (s *State) vacateLostHosts(w *world) {
	for _, p := range w.places.Values() {
		if s.hostRecord(s.hostAt(p.Host)).isAlive() || !s.wantsHost(w, p.Place) || s.isAnyAlive(w, p) {
			continue
		}
		from, to := RanksOf(w.rec, p.Place)
		for rank := from; rank < to; rank++ {
			slot, rec := s.lookup(id.Worker(w.rec.World, rank))
			if rec.isRunning() {
				s.restartRank(w, rank)
			} else if rec.assigned() == musterv1.Assignment_STATE_ASSIGNED && rec.order != 0 {
				s.unassignRank(w, slot, rec) // the host had not accepted the order to start it
			}
		}
		s.vacatePlace(w, p)
	}
	s.updateWaiting(w)
}

// isAnyAlive reports whether a place has a living rank that its host runs.
func (s *State) isAnyAlive(w *world, p *musterv1.PlaceRecord) bool {
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.isHosted() && rec.isAlive() {
			return true
		}
	}
	return false
}

// Updates of the program.

// replaceProgram gives w the program of a request, which its next attempt runs. Earlier restarts
// cease to count. It returns the names of the secret variables that a merge could not keep, or a
// refusal.
func (s *State) replaceProgram(w *world, q *musterv1.RestartRequest) (dropped []string, _ *musterv1.Outcome) {
	have := w.rec.Spec.GetExec()
	if have == nil || !q.GetAll() {
		return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec",
			"world %s has no program to replace, or only some of its ranks would get the new one", w.rec.World)
	}
	if out := checkImageUpdate(w, q); out != nil {
		return nil, out
	}
	exec := withImageOf(have, q.Exec)
	if q.Merge {
		var err error
		exec, dropped, err = MergeExec(have, q, s.canDecrypt)
		if err != nil {
			return nil, s.refuseJobField(musterv1.Reason_REASON_CONTRADICTS, "exec", "world %s %v", w.rec.World, err)
		}
	}
	if out := s.checkNewProgram(w, q, exec); out != nil {
		return nil, out
	}

	// The new program inherits how ranks are started and stopped, as far as it leaves that open. A
	// merge has kept the signals already.
	if !q.Merge {
		exec.StopSignal = cmp.Or(exec.StopSignal, have.StopSignal)
		exec.SignalTo = cmp.Or(exec.SignalTo, have.SignalTo)
	}
	exec.Mpirun = have.Mpirun
	exec.Jax = have.Jax
	exec.NoTorchrun = have.NoTorchrun
	exec.Script = scriptAfterUpdate(have, exec, q)
	exec.PinnedScript = nil // A command that is given again means the present file.
	if q.Merge && q.Exec.GetProgram() == "" && len(q.Exec.GetArgs()) == 0 && len(exec.Args) == len(have.Args) {
		exec.PinnedScript = have.PinnedScript
	}
	exec.Mpi = cmp.Or(exec.Mpi, have.Mpi)
	exec.Standby = exec.Standby || have.Standby
	exec.WatchCollectives = exec.WatchCollectives || have.WatchCollectives
	if out := s.checkMPIUpdate(w, exec); out != nil {
		return nil, out
	}
	if out := checkStandby(exec, w.rec.Spec.GetRestart()); out != nil {
		return nil, out
	}
	if out := s.keepProgramInJob(w, exec); out != nil {
		return nil, out
	}

	// After these changes other hosts suit the world, so its next attempt counts them anew.
	if exec.Script != have.Script {
		s.endWait(w)
	}
	if exec.GetMpi() != have.GetMpi() {
		s.endWait(w)
	}
	if exec.SignalTo != have.SignalTo {
		s.endWait(w)
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Spec.Exec = exec
		rec.Restarts, rec.Counted = 0, nil
	})
	return dropped, nil
}

// checkNewProgram refuses a program that w cannot get by an update. exec is the program of the
// request q, after the merge if q asks for one.
func (s *State) checkNewProgram(w *world, q *musterv1.RestartRequest, exec *musterv1.Exec) *musterv1.Outcome {
	have := w.rec.Spec.GetExec()
	specBytes := proto.Size(w.rec.Spec) - proto.Size(have) + proto.Size(exec)
	if specBytes+spareBytesForShape(w.rec.Spec) > MaxRequest {
		return s.refuseJobField(musterv1.Reason_REASON_INVALID, "exec",
			"the specification of world %s would have more than %d bytes", w.rec.World, MaxRequest)
	}
	if have.DevicesPerProc != exec.DevicesPerProc {
		return s.refuseJobField(musterv1.Reason_REASON_CONTRADICTS, "exec.devices_per_proc",
			"world %s has %s for each %s, not %d: create another world for that",
			w.rec.World, plural(have.DevicesPerProc, "device"), s.reworded("proc", "rank"), exec.DevicesPerProc)
	}
	// Only the request's secret variables are checked. During a rotation, those that a merge has kept
	// may be encrypted with the previous secret.
	if out := s.checkSecrets(q.Exec); out != nil {
		return out
	}
	if out := s.checkSignalTo(w, exec); out != nil {
		return out
	}
	return checkStartupUpdate(w, exec)
}

// MaxSecrets bounds the secret variables of a program.
const MaxSecrets = 64

// MergeExec returns a copy of the program have, with the changes of a request that has the field
// merge. It drops the secret variables of have for which canKeep is false, and returns their names.
// An error continues a sentence whose subject is the world.
func MergeExec(
	have *musterv1.Exec, q *musterv1.RestartRequest, canKeep func(*musterv1.SecretVariable) bool,
) (merged *musterv1.Exec, dropped []string, err error) {
	present := variableNames(have)
	for _, name := range q.GetUnsetVariables() {
		if !present[name] {
			return nil, nil, fmt.Errorf("has no variable %.80q to remove: check its name", name)
		}
	}
	changes := proto.CloneOf(q.GetExec())

	// A new variable replaces an old one of either kind, so no secret value hides a new plain value.
	removed := variableNames(changes)
	for _, name := range q.GetUnsetVariables() {
		removed[name] = true
	}
	merged = proto.CloneOf(have)
	dropped = removeExecVariables(merged, removed, canKeep)
	if changes.GetProgram() != "" || len(changes.GetArgs()) > 0 {
		merged.Args = nil // proto.Merge would append the new arguments to the old
	}
	if changes.GetImage() != nil {
		merged.Image = nil // it would append the mounts, too
	}
	resetExecFields(merged, q.GetResetFields())
	proto.Merge(merged, changes)
	slices.SortStableFunc(merged.Variables, func(a, b *musterv1.Label) int {
		return strings.Compare(a.GetKey(), b.GetKey())
	})
	slices.SortStableFunc(merged.Secrets, func(a, b *musterv1.SecretVariable) int {
		return strings.Compare(a.GetName(), b.GetName())
	})

	switch {
	case merged.Program == "" && merged.Image == nil:
		return nil, nil, errors.New("would have no program: name one")
	case CountSecrets(merged.Secrets) > MaxSecrets:
		return nil, nil, fmt.Errorf("would have %d secret variables: at most %d", CountSecrets(merged.Secrets), MaxSecrets)
	}
	return merged, dropped, nil
}

// variableNames returns the names of the plain and the secret variables of a program.
func variableNames(exec *musterv1.Exec) map[string]bool {
	names := map[string]bool{}
	for _, v := range exec.GetVariables() {
		names[v.GetKey()] = true
	}
	for _, v := range exec.GetSecrets() {
		names[v.GetName()] = true
	}
	return names
}

// removeExecVariables removes the named variables from a program. It also drops the other secret
// variables for which canKeep is false, and returns their names.
func removeExecVariables(
	exec *musterv1.Exec, names map[string]bool, canKeep func(*musterv1.SecretVariable) bool,
) (dropped []string) {
	exec.Variables = slices.DeleteFunc(exec.Variables, func(v *musterv1.Label) bool { return names[v.GetKey()] })
	exec.Secrets = slices.DeleteFunc(exec.Secrets, func(v *musterv1.SecretVariable) bool {
		if names[v.GetName()] {
			return true
		}
		if canKeep(v) {
			return false
		}
		dropped = append(dropped, v.GetName())
		return true
	})
	return dropped
}

// resetExecFields gives the named fields of a program their defaults. It takes the names from the
// descriptor, so a later field of Exec needs no line here.
func resetExecFields(exec *musterv1.Exec, names []string) {
	fields := exec.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); slices.Contains(names, string(field.Name())) {
			exec.ProtoReflect().Clear(field)
		}
	}
}

// canDecrypt reports whether the leader can give hosts the value of a secret variable.
func (s *State) canDecrypt(v *musterv1.SecretVariable) bool {
	if v.IsPlain { // It stays in use if the cluster is opened.
		return v.Fingerprint == s.core.Security.GetFingerprint() || v.Fingerprint == s.core.Security.GetPrevious()
	}
	return s.hasSecret(v.Fingerprint)
}

// hasSecret reports whether the nodes of a secured cluster have the secret with a fingerprint. They
// have the secret in use, and during a rotation the previous secret.
func (s *State) hasSecret(fingerprint string) bool {
	security := s.core.Security
	if !security.GetSecured() || fingerprint == "" {
		return false
	}
	return fingerprint == security.Fingerprint || fingerprint == security.Previous
}
