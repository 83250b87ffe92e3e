package fsm

import (
	"fmt"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// An exec runs a command beside one rank of a world, or beside all ranks. The command lives in the
// sessions of the leader. The state only finds its host, and keeps an event about it:
//
//  1. permitExec checks the rights of the caller.
//  2. checkExec checks the world. For a single rank, it also checks that a command can start there.
//  3. The leader proposes an ExecRecord. applyExec repeats the check, and emits the event.
//  4. execTarget finds the run and the host of each rank. The leader reads it through view_exec.go.
//
// There are three kinds of exec, and each needs its own feature of the host:
//
//	a command or a shell   featureExec
//	an SSH server          featureSSH
//	a launch by mpirun     featureMpirun; it has no event, and its own rights (permitLaunch)
//
// An event never has the arguments of a command, since they may contain secrets.
//
// Scripts in testdata: exec.txt and ssh.txt.

const (
	// featureExec means that an agent supports ExecOrder, and that its owner allows exec.
	featureExec = "exec"
	// featureSSH means that an agent supports ExecSpawn.Ssh, and that its owner allows exec.
	featureSSH = "ssh"
)

// permitExec refuses a caller that may not begin an exec. A stream is checked twice: before it has
// a message, when the world is not known yet, and with its first message.
func (s *State) permitExec(r Rights, q *musterv1.ExecRequest) *musterv1.Refusal {
	start := q.GetStart()
	switch {
	case start == nil:
		return r.permitIf(r.hasRole(roleUser) || s.runsMpirun(r), "exec into worlds", roleUser)
	case start.GetLaunch() != "":
		return s.permitLaunch(r, start.GetWorld())
	default:
		return s.permitControl(r, "exec into", start.GetWorld())
	}
}

// applyExec adds an exec to the events of its world.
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

// checkExec refuses an exec that cannot begin. w is the living world that q names, and may be nil.
// An exec beside all ranks is accepted even if some ranks cannot run it.
func (s *State) checkExec(w *world, q *musterv1.ExecRecord) *musterv1.Outcome {
	const contradicts = musterv1.Reason_REASON_CONTRADICTS
	if out := s.checkSSH(w, q); out != nil {
		return out
	}
	name := q.GetWorld()
	switch {
	case !s.follows(allowsExec):
		return refuseVersion1()
	case w == nil && s.latestEnded(name) != nil:
		return s.refuseJob(musterv1.Reason_REASON_WORLD_ENDED, "world %s has ended; see 'muster logs %[1]s'", name)
	case w == nil:
		return s.refuseNoWorld(name)
	case q.Rank != nil && Size(w.rec.Spec) != 0 && q.GetRank() >= Size(w.rec.Spec):
		return s.refuseJobField(musterv1.Reason_REASON_NOT_FOUND, "rank", "world %s has no rank %d", name, q.GetRank())
	case w.rec.Spec.GetExec() == nil && w.places.Len() == 0:
		return refuseField(contradicts, "world", "no host runs world %s: it has no program", name)
	case w.places.Len() == 0:
		return s.refuseJobField(contradicts, "world", "world %s has no hosts now; see 'muster explain %[1]s'", name)
	}
	if q.Rank != nil {
		target := s.execTarget(w, q.GetRank(), featureExec)
		if target.Problem != "" {
			out := s.refuseJobField(contradicts, "rank", "rank %d of world %s: %s", q.GetRank(), name, target.Problem)
			if target.isStarting {
				return refuseWith(out, musterv1.Detail_CODE_RANK_NOT_STARTED)
			}
			return out
		}
	}
	return checkGeneration(w.rec, q.GetGeneration())
}

// checkSSH refuses an SSH server beside a rank of w, which may be nil, if waiting would not help.
// Callers recognize such a refusal by its field "ssh". checkExec finds all other problems.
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
	h := s.hostOf(w, q.GetRank())
	switch {
	case h == nil || !h.lacks(featureSSH):
		return nil
	case h.lacks(featureExec):
		return refuseField(contradicts, "ssh",
			"host %s refuses exec and SSH, as with --no-exec or an older release: run the job with --needs ssh", h.name)
	default:
		return refuseField(contradicts, "ssh",
			"the agent of host %s is too old for SSH: upgrade it, or run the job with --needs ssh", h.name)
	}
}

// ExecTarget is a run beside which a command is to run.
type ExecTarget struct {
	Rank uint32
	// Problem explains why no command can start there. If it is set, the next three are empty.
	Problem string
	Order   uint64            // the spawn order of the run
	Host    *musterv1.ProcRef // the host that runs the rank
	Machine string            // the name of that host

	isStarting bool // the only problem is that the rank has not started
}

// execTarget returns the run of a rank, or the problem that keeps a command from starting beside
// it. The rank must have started, on a host that is alive and has the feature.
func (s *State) execTarget(w *world, rank uint32, feature string) ExecTarget {
	_, rec := s.lookup(id.Worker(w.rec.World, rank))
	h := s.hostOf(w, rank)
	target := ExecTarget{Rank: rank}
	switch {
	case rec.assigned() == musterv1.Assignment_STATE_ENDED:
		target.Problem = fmt.Sprintf("it has ended; see 'muster explain %s/%d'", w.rec.World, rank)
	case h == nil:
		target.Problem = fmt.Sprintf("it has no host; see 'muster explain %s'", w.rec.World)
	case !s.hostRecord(h).isAlive():
		target.Problem = fmt.Sprintf("its host %s is lost", h.name)
	case h.lacks(feature):
		target.Problem = fmt.Sprintf(
			"its host %s refuses exec: that is an agent with --no-exec, 'muster run' without --allow-exec, "+
				"or an older release", h.name)
	case rec.assigned() != musterv1.Assignment_STATE_STARTED:
		target.Problem = "it has not started yet; try again in a moment"
		target.isStarting = true
	default:
		target.Order = rec.spawnedBy()
		target.Host = s.hostRecord(h).ref()
		target.Machine = h.name
	}
	return target
}

// maxExecProgram bounds the name of a program in an event, in bytes.
const maxExecProgram = 200

// execText describes the command of an exec for its event. In a private world it names no program.
func (w *world) execText(q *musterv1.ExecRecord) string {
	if q.GetSsh() {
		return "an SSH connection"
	}
	if w.isPrivate() {
		return "a private command"
	}
	text := "a shell"
	if q.GetProgram() != "" {
		// %+q escapes all but ASCII, so the stored text does not depend on Go's tables of Unicode.
		text = fmt.Sprintf("%+q", clipTo(q.GetProgram(), maxExecProgram))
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
