package fsm

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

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
