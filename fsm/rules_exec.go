package fsm

import (
	"fmt"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// A command that runs beside a rank lives in the sessions of the leader. The state only finds its
// host, and keeps an event about it.

const (
	featureExec = "exec" // it knows ExecOrder, and its owner allows that
	// maxExecProgram bounds the name of a program in an event, in bytes.
	maxExecProgram = 200
)

// ExecTarget is a run beside which a command is to run.
type ExecTarget struct {
	Rank uint32
	// Problem is why no command can start there. Then the other fields are empty.
	Problem string
	Order   uint64
	Host    *musterv1.ProcRef
	Machine string
}

// permitExec checks the first message of an exec. A stream is also checked before it has one.
func (s *State) permitExec(r Rights, q *musterv1.ExecRequest) *musterv1.Refusal {
	switch {
	case q.GetStart() == nil:
		return r.need(r.has(roleUser) || s.runsMpirun(r), "exec into worlds", roleUser)
	case q.GetStart().GetLaunch() != "":
		return s.permitLaunch(r, q.GetStart().GetWorld())
	}
	return s.permitControl(r, "exec into", q.GetStart().GetWorld())
}

// checkExec refuses an exec into w, which may be nil.
func (s *State) checkExec(w *world, q *musterv1.ExecRecord) *musterv1.Outcome {
	const contradicts = musterv1.Reason_REASON_CONTRADICTS
	if out := s.checkSSH(w, q); out != nil {
		return out
	}
	switch name := q.GetWorld(); {
	case !s.follows(allowsExec):
		return refuseVersion1()
	case w == nil && s.latestEnded(name) != nil:
		return refuse(musterv1.Reason_REASON_WORLD_ENDED, "world %s has ended; see 'muster logs %[1]s'", name)
	case w == nil:
		return s.refuseNoWorld(name)
	case q.Rank != nil && Size(w.rec.Spec) != 0 && q.GetRank() >= Size(w.rec.Spec):
		return refuseField(musterv1.Reason_REASON_NOT_FOUND, "rank", "world %s has no rank %d", name, q.GetRank())
	case w.rec.Spec.GetExec() == nil && w.places.Len() == 0:
		return refuseField(contradicts, "world", "no host runs world %s: it has no program", name)
	case w.places.Len() == 0:
		return refuseField(contradicts, "world", "world %s has no hosts now; see 'muster explain %[1]s'", name)
	}
	if q.Rank != nil {
		if problem := s.execTarget(w, q.GetRank(), featureExec).Problem; problem != "" {
			return refuseField(contradicts, "rank", "rank %d of world %s: %s", q.GetRank(), q.GetWorld(), problem)
		}
	}
	return checkGeneration(w.rec, q.GetGeneration())
}

func (s *State) execTarget(w *world, rank uint32, feature string) ExecTarget {
	_, rec := s.lookup(id.Worker(w.rec.World, rank))
	h, t := s.hostOf(w, rank), ExecTarget{Rank: rank}
	switch {
	case rec.assigned() == musterv1.Assignment_STATE_ENDED:
		t.Problem = fmt.Sprintf("it has ended; see 'muster explain %s/%d'", w.rec.World, rank)
	case h == nil:
		t.Problem = fmt.Sprintf("it has no host; see 'muster explain %s'", w.rec.World)
	case !s.hostRecord(h).isAlive():
		t.Problem = fmt.Sprintf("its host %s is lost", h.name)
	case h.lacks(feature):
		t.Problem = fmt.Sprintf("its host %s refuses exec: that is an agent with --no-exec, 'muster run' without --allow-exec, "+
			"or an older release", h.name)
	case rec.assigned() != musterv1.Assignment_STATE_STARTED:
		t.Problem = "it has not started yet; try again in a moment"
	default:
		t.Order, t.Host, t.Machine = rec.spawnedBy(), s.hostRecord(h).ref(), h.name
	}
	return t
}

// applyExec adds an exec to the history of its world.
func (s *State) applyExec(q *musterv1.ExecRecord) *musterv1.Outcome {
	s.draw()
	w := s.worlds[q.GetWorld()]
	if out := s.checkExec(w, q); out != nil {
		return out
	}
	if q.Rank == nil {
		s.emitWorld(w, musterv1.Event_KIND_EXEC, w.execText(q)+", beside all ranks")
	} else {
		s.emitMembers(w, musterv1.Event_KIND_EXEC, musterv1.Role_ROLE_WORKER, []uint32{q.GetRank()}, w.execText(q))
	}
	return &musterv1.Outcome{}
}

func (w *world) execText(q *musterv1.ExecRecord) string {
	if q.GetSsh() {
		return "an SSH connection"
	}
	if w.isPrivate() {
		return "a private command"
	}
	text := "a shell"
	if q.GetProgram() != "" {
		text = fmt.Sprintf("%+q", clipTo(q.GetProgram(), maxExecProgram)) // ASCII, so that no table of Unicode matters
	}
	switch n := q.GetArguments(); {
	case n == 1:
		text += " with 1 argument"
	case n > 1:
		text += fmt.Sprintf(" with %d arguments", n)
	}
	if q.GetTerminal() {
		text += " in a terminal"
	}
	return text
}

const featureSSH = "ssh" // it knows ExecSpawn.Ssh, and its owner allows exec

// checkSSH refuses an SSH server beside a rank of w, which may be nil, if waiting does not help.
// Callers recognize that by the field.
func (s *State) checkSSH(w *world, q *musterv1.ExecRecord) *musterv1.Outcome {
	const contradicts = musterv1.Reason_REASON_CONTRADICTS
	switch {
	case !q.GetSsh():
		return nil
	case !s.follows(execServesSSH):
		return refuseVersion2()
	case w == nil || q.GetRank() >= Size(w.rec.Spec):
		return nil
	case w.rec.Spec.GetExec() == nil && w.places.Len() == 0:
		return refuseField(contradicts, "ssh", "no host runs world %s: it has no program", w.rec.World)
	}
	switch h := s.hostOf(w, q.GetRank()); {
	case h == nil || !h.lacks(featureSSH):
		return nil
	case h.lacks(featureExec):
		return refuseField(contradicts, "ssh", "host %s refuses exec and SSH, as with --no-exec or an older release: run the job with --needs ssh", h.name)
	default:
		return refuseField(contradicts, "ssh", "the agent of host %s is too old for SSH: upgrade it, or run the job with --needs ssh", h.name)
	}
}
