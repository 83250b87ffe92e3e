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

// applyRestart starts ranks again: on the same host, or on another one if theirs was lost.
func (s *State) applyRestart(q *musterv1.RestartRequest) *musterv1.Outcome {
	return s.once(q.GetMeta(), q, func() *musterv1.Outcome {
		if s.core.Phase != musterv1.Phase_PHASE_RUNNING {
			return s.refusePhase()
		}
		w := s.worlds[q.GetWorld()]
		if w == nil {
			return s.refuseNoWorld(q.GetWorld())
		}
		if out := checkGeneration(w.rec, q.GetGeneration()); out != nil {
			return out
		}
		if w.rec.End != nil {
			return refuse(musterv1.Reason_REASON_WORLD_STOPPING, "world %s is stopping: its ranks cannot be restarted", w.rec.World)
		}
		if q.GetExec() != nil {
			dropped, out := s.replaceProgram(w, q)
			if out == nil {
				out = s.restartAll(w, q)
				out.GetRestart().DroppedSecrets = dropped
			}
			return out
		}
		if w.rec.Stop != 0 || w.rec.PausedUntilNs != 0 || q.GetAll() && w.rec.Spec.GetExec() != nil {
			return s.restartAll(w, q)
		}
		ranks, out := s.ranksToRestart(w, q)
		if out != nil {
			return out
		}
		if len(ranks) > 0 {
			if s.leavesOthers(w, ranks) {
				return refuse(musterv1.Reason_REASON_CONTRADICTS,
					"rank 0 of world %s has or needs another host than when its ranks were started, so restarted ranks could not meet the others: restart all ranks", w.rec.World)
			}
			for _, rank := range ranks {
				s.restartRank(w, rank)
			}
			s.leaveLostHosts(w)
			s.leaveUnfit(w.places.Values())
			s.emitMembers(w, musterv1.Event_KIND_RESTARTED, musterv1.Role_ROLE_WORKER, ranks, "by an operator")
			s.scheduleSpawns(w)
			s.because(w, fmt.Sprintf("%s: restarted", printRanks(ranks)))
			s.settle()
		}
		return &musterv1.Outcome{Body: &musterv1.Outcome_Restart{Restart: &musterv1.RestartResponse{
			Ranks: uint32(len(ranks)), Number: s.core.Number,
		}}}
	})
}

// restartAll begins the next attempt of w as soon as all its ranks have ended, and without a pause.
func (s *State) restartAll(w *world, q *musterv1.RestartRequest) *musterv1.Outcome {
	ranks := uint32(0)
	for _, slot := range w.members.from(0) {
		if s.recs.at(slot).isHosted() {
			ranks++
		}
	}
	switch {
	case w.rec.Stop != 0: // it restarts already
	case w.rec.PausedUntilNs != 0:
		s.beginAttempt(w)
	default:
		text := cmp.Or(s.entry.caller, "somebody") + " asked for a restart"
		if q.GetExec() != nil {
			text = "it gets another program"
		}
		cause := s.newCause(musterv1.Cause_FAULT_REQUEST, text)
		cause.Caller = s.entry.caller
		s.blame(w, cause)
		s.beginStop([]ending{{world: w, restarting: musterv1.RestartPolicy_RANKS_ALL}}, false, 0, text)
		s.settle()
	}
	return &musterv1.Outcome{Body: &musterv1.Outcome_Restart{Restart: &musterv1.RestartResponse{Ranks: ranks, Number: s.core.Number}}}
}

// replaceProgram gives w another program, which its next attempt runs. Earlier restarts no longer
// count. It returns the names of the secret variables that a merge could not keep.
func (s *State) replaceProgram(w *world, q *musterv1.RestartRequest) (dropped []string, _ *musterv1.Outcome) {
	have := w.rec.Spec.GetExec()
	if have == nil || !q.GetAll() {
		return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec",
			"world %s has no program to replace, or only some of its ranks would get the new one", w.rec.World)
	}
	exec := q.Exec
	if q.Merge {
		var err error
		if exec, dropped, err = MergeExec(have, q, s.canDecrypt); err != nil {
			return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec", "world %s %v", w.rec.World, err)
		}
	}
	switch {
	case proto.Size(w.rec.Spec)-proto.Size(have)+proto.Size(exec)+roomForShape(w.rec.Spec) > MaxRequest:
		return nil, refuseField(musterv1.Reason_REASON_INVALID, "exec",
			"the specification of world %s would have more than %d bytes", w.rec.World, MaxRequest)
	case have.DevicesPerProc != exec.DevicesPerProc:
		return nil, refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec.devices_per_proc",
			"world %s has %s for each proc, not %d: create another world for that",
			w.rec.World, plural(have.DevicesPerProc, "device"), exec.DevicesPerProc)
	}
	// Only the new secret variables: during a rotation, the kept ones may have the previous secret.
	if out := cmp.Or(s.checkSecrets(q.Exec), s.checkSignalTo(w, exec), checkKeptStartup(w, exec)); out != nil {
		return nil, out
	}
	if !q.Merge {
		exec = proto.CloneOf(exec)
		exec.StopSignal, exec.SignalTo = cmp.Or(exec.StopSignal, have.StopSignal), cmp.Or(exec.SignalTo, have.SignalTo)
	}
	exec.Mpirun, exec.Jax = have.Mpirun, have.Jax
	exec.Mpi, exec.Standby = cmp.Or(exec.Mpi, have.Mpi), exec.Standby || have.Standby
	if out := cmp.Or(s.checkMPIUpdate(w, exec), checkStandby(exec, w.rec.Spec.GetRestart())); out != nil {
		return nil, out
	}
	if exec.GetMpi() != have.GetMpi() {
		s.endWait(w)
	}
	if exec.SignalTo != have.SignalTo {
		s.endWait(w) // other hosts suit it, so its next attempt counts them anew
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Spec.Exec, rec.Restarts, rec.Counted = exec, 0, nil })
	return dropped, nil
}

// leavesOthers reports whether a restart of some ranks leaves others running that could not meet
// them: rank 0 has another host than when they were started, or gets one now.
func (s *State) leavesOthers(w *world, ranks []uint32) bool {
	p, ok := w.places.Get(0)
	_, to := RanksOf(w.rec, 0)
	if ok && w.rec.MasterHost != 0 && ranks[0] < to && !s.masterOf(w).isAlive() && !s.isAnyAlive(w, p) {
		with := slices.Clone(ranks)
		for rank := range to { // they leave the lost host together
			with = append(with, rank)
		}
		slices.Sort(with)
		return s.isAnyRunning(w, with)
	}
	return (s.masterMoved(w) || ranks[0] < to && s.outlivesMaster(w)) && s.isAnyRunning(w, ranks)
}

// ranksToRestart returns the ranks that a request means, ascending: those that it names, or all, or
// those that have failed, were stopped or have expired.
func (s *State) ranksToRestart(w *world, q *musterv1.RestartRequest) ([]uint32, *musterv1.Outcome) {
	if len(q.GetRanks()) > 0 {
		return q.Ranks, s.checkRestart(w, q.Ranks)
	}
	var ranks []uint32
	for rank, slot := range w.members.from(0) {
		rec := s.recs.at(slot)
		ended := hasBegun(rec) && !isHealthy(rec) && !rec.isAlive()
		if rec.isHosted() && (q.GetAll() || ended) {
			ranks = append(ranks, rank)
		}
	}
	return ranks, nil
}

func (s *State) checkRestart(w *world, ranks []uint32) *musterv1.Outcome {
	n, definite := wanted(w.rec.Spec)
	for i, rank := range ranks {
		if i > 0 && rank <= ranks[i-1] {
			return refuseField(musterv1.Reason_REASON_INVALID, "ranks", "must ascend, each rank once")
		}
		if definite && rank >= n {
			return refuseField(musterv1.Reason_REASON_RANK_OUT_OF_RANGE, "ranks", "rank %d is outside world %s, whose shape has ranks 0 to %d", rank, w.rec.World, n-1)
		}
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); !rec.isHosted() {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "ranks",
				"no host runs rank %d of world %s: restart its program where it was started", rank, w.rec.World)
		}
	}
	return nil
}

// leaveLostHosts gives up the hosts of w that are lost, if a rank there is to be started. The other
// ranks of such a place were lost as well, and start again with it. A host stays if one of its
// programs still speaks for itself.
func (s *State) leaveLostHosts(w *world) {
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
				s.unassign(w, slot, rec)
			}
		}
		s.vacate(w, p)
	}
	s.wait(w)
}

// isAnyAlive reports whether a rank of a place is alive that a host runs.
func (s *State) isAnyAlive(w *world, p *musterv1.PlaceRecord) bool {
	from, to := RanksOf(w.rec, p.Place)
	for rank := from; rank < to; rank++ {
		if _, rec := s.lookup(id.Worker(w.rec.World, rank)); rec.isHosted() && rec.isAlive() {
			return true
		}
	}
	return false
}

// restartRank gives a rank a new incarnation that its host must start. The host first ends the
// earlier one.
func (s *State) restartRank(w *world, rank uint32) {
	slot, present := s.lookup(id.Worker(w.rec.World, rank))
	if present.isAlive() {
		s.supersede(w, present)
	} else { // its end was an event already
		s.verdict(present.ref(), musterv1.Verdict_KIND_SUPERSEDED, 0)
	}
	s.cancelSpawn(w, present)
	rec := s.newRecord(present.seat(), present.mode(), w.rec.Timeouts)
	rec.machineName = present.machineName
	rec.setAssigned(musterv1.Assignment_STATE_ASSIGNED)
	s.replaceMember(w, slot, rec)
}

// MaxSecrets bounds the secret variables of a program.
const MaxSecrets = 64

// MergeExec returns a program with the changes of a request that has the field merge. It drops the
// secret variables of have for which canKeep is false, and returns their names. An error continues
// a sentence whose subject is the world.
func MergeExec(
	have *musterv1.Exec, q *musterv1.RestartRequest, canKeep func(*musterv1.SecretVariable) bool,
) (merged *musterv1.Exec, dropped []string, err error) {
	had := variableNames(have)
	for _, name := range q.GetUnsetVariables() {
		if !had[name] {
			return nil, nil, fmt.Errorf("has no variable %.80q to remove: check its name", name)
		}
	}
	changes := proto.CloneOf(q.GetExec())
	gone := variableNames(changes) // also of the other kind, so that no secret value hides a new plain one
	for _, name := range q.GetUnsetVariables() {
		gone[name] = true
	}
	merged = proto.CloneOf(have)
	merged.Variables = slices.DeleteFunc(merged.Variables, func(v *musterv1.Label) bool { return gone[v.GetKey()] })
	merged.Secrets = slices.DeleteFunc(merged.Secrets, func(v *musterv1.SecretVariable) bool {
		lost := !gone[v.GetName()] && !canKeep(v)
		if lost {
			dropped = append(dropped, v.GetName())
		}
		return lost || gone[v.GetName()]
	})
	if changes.GetProgram() != "" || len(changes.GetArgs()) > 0 {
		merged.Args = nil
	}
	// The descriptor names the fields, so that a later field of Exec needs no line here.
	fields := merged.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); slices.Contains(q.GetResetFields(), string(f.Name())) {
			merged.ProtoReflect().Clear(f)
		}
	}
	proto.Merge(merged, changes)
	slices.SortStableFunc(merged.Variables, func(a, b *musterv1.Label) int { return strings.Compare(a.GetKey(), b.GetKey()) })
	slices.SortStableFunc(merged.Secrets, func(a, b *musterv1.SecretVariable) int { return strings.Compare(a.GetName(), b.GetName()) })
	switch {
	case merged.Program == "":
		return nil, nil, errors.New("would have no program: name one")
	case len(merged.Secrets) > MaxSecrets:
		return nil, nil, fmt.Errorf("would have %d secret variables: at most %d", len(merged.Secrets), MaxSecrets)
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

// canDecrypt reports whether the leader can give hosts the value of a secret variable.
func (s *State) canDecrypt(v *musterv1.SecretVariable) bool { return s.hasSecret(v.Fingerprint) }

// hasSecret reports whether the nodes of a secured cluster have the secret with a fingerprint.
func (s *State) hasSecret(fingerprint string) bool {
	sec := s.core.Security
	return sec.GetSecured() && fingerprint != "" && (fingerprint == sec.Fingerprint || fingerprint == sec.Previous)
}
