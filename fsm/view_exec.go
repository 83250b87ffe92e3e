package fsm

import (
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file has the views that the leader needs to relay an exec (system/execs), and to complete
// the rounds of PMI (system/pmi). Both keep their own state outside the log. rules_world_exec.go
// explains an exec, and has the checks that these views share with Apply.
//
// The check of an exec returns the generation of its world. The leader finds ranks and targets by
// that generation, so a command never reaches a new world of the same name.
//
//	kind of exec           check         target of a rank
//	a command or a shell   CheckExec     ExecTarget, for each of ExecRanks
//	an SSH server          CheckExec     SSHTarget
//	a launch by mpirun     CheckLaunch   LaunchTarget
//
// A command can outlast the leader that began it. ExecResumes reports whether an exec can do so.
// The next leader then uses ResumingHost and HostsRank to find and to check the hosts.
//
// Scripts in testdata: exec.txt and ssh.txt show the checks.

// CheckExec returns the generation of the world and the greatest number of commands that an exec
// runs, or why it cannot begin.
func (s *State) CheckExec(q *musterv1.ExecRecord) (generation uint64, commands int, refusal *musterv1.Refusal) {
	w := s.worlds[q.GetWorld()]
	if out := s.checkExec(w, q); out != nil {
		return 0, 0, out.GetRefusal()
	}
	if q.Rank != nil {
		return w.rec.Generation, 1, nil
	}
	return w.rec.Generation, max(w.members.len(), 1), nil
}

// CheckLaunch is CheckExec for an exec with ExecStart.launch, and returns the generation. The world
// must use mpirun, and the rank must be the first of a place other than place 0.
func (s *State) CheckLaunch(q *musterv1.ExecStart) (generation uint64, refusal *musterv1.Refusal) {
	w := s.worlds[q.GetWorld()]
	if w == nil { // The refusal is that of an ordinary exec into a missing world.
		return 0, s.checkExec(nil, &musterv1.ExecRecord{World: q.GetWorld()}).GetRefusal()
	}
	place := placeOf(w.rec, q.GetRank())
	first, end := RanksOf(w.rec, place)
	isFirstOfPlace := first == q.GetRank() && first != end
	if !w.rec.Spec.GetExec().GetMpirun() || place == 0 || !isFirstOfPlace {
		return 0, refuseField(musterv1.Reason_REASON_NOT_FOUND, "rank",
			"rank %d of world %s holds no place for mpirun", q.GetRank(), q.GetWorld()).GetRefusal()
	}
	return w.rec.Generation, nil
}

// ExecRanks returns a page of the ranks of a world, beginning at from. It omits ranks whose
// programs have completed. The next page begins at next, which is 0 after the last page.
func (s *State) ExecRanks(generation uint64, from uint32) (ranks []uint32, next uint32) {
	w := s.byGeneration[generation]
	if w == nil {
		return nil, 0
	}
	visited := 0
	for rank, slot := range w.members.from(from) {
		visited++
		if visited > explainStep {
			return ranks, rank
		}
		if s.recs.at(slot).health != musterv1.Health_HEALTH_COMPLETED {
			ranks = append(ranks, rank)
		}
	}
	return ranks, 0
}

// ExecTarget returns the run of a rank, or the problem that keeps a command from starting there.
func (s *State) ExecTarget(generation uint64, rank uint32) ExecTarget {
	return s.execTargetWithFeature(featureExec, generation, rank)
}

// SSHTarget is ExecTarget for an SSH server. It requires the feature of the host, since an older
// agent would start a shell instead.
func (s *State) SSHTarget(generation uint64, rank uint32) ExecTarget {
	return s.execTargetWithFeature(featureSSH, generation, rank)
}

// LaunchTarget is ExecTarget for a launch, which also reaches hosts that refuse exec.
func (s *State) LaunchTarget(generation uint64, rank uint32) ExecTarget {
	return s.execTargetWithFeature(featureMpirun, generation, rank)
}

// execTargetWithFeature is execTarget for a world that may have ended since the exec began.
func (s *State) execTargetWithFeature(feature string, generation uint64, rank uint32) ExecTarget {
	w := s.byGeneration[generation]
	if w == nil {
		return ExecTarget{Rank: rank, Problem: "its job has ended"}
	}
	return s.execTarget(w, rank, feature)
}

// featureResume means that an agent supports ExecSpawn.claim, with which it resumes a command under
// another leader.
const featureResume = "resume"

// ExecResumes reports whether each later leader, and each host of an exec, can resume its commands.
// The caller must have asked for that, and a launch is never resumed.
func (s *State) ExecResumes(generation uint64, q *musterv1.ExecStart) bool {
	w := s.byGeneration[generation]
	if w == nil || !s.follows(execsResume) {
		return false
	}
	if !q.GetResumable() || q.GetLaunch() != "" {
		return false
	}
	if !q.GetAll() {
		return !preventsExecResume(s.hostOf(w, q.GetRank()))
	}
	resumes := true
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		resumes = !preventsExecResume(s.hostAt(p.Host))
		return resumes
	})
	return resumes
}

// preventsExecResume reports whether h would run a command that it cannot resume. h may be nil.
func preventsExecResume(h *host) bool {
	runsCommands := h != nil && !h.lacks(featureExec)
	return runsCommands && h.lacks(featureResume)
}

// ResumingHost returns the host with a name; nil unless it is alive and can resume commands.
func (s *State) ResumingHost(name string) *musterv1.ProcRef {
	h := s.pool.byName[name]
	if h == nil || h.lacks(featureResume) || !s.hostRecord(h).isAlive() {
		return nil
	}
	return s.hostRecord(h).ref()
}

// HostsRank reports whether a caller is the agent on which the rank of a command is placed.
func (s *State) HostsRank(r Rights, c *musterv1.ExecClaim) bool {
	w := s.byGeneration[c.GetGeneration()]
	if w == nil || w.rec.World != c.GetWorld() {
		return false
	}
	h := s.hostOf(w, c.GetRank())
	return h != nil && r.ownsHost(h)
}

// PMIAttempt is the present attempt of a world.
type PMIAttempt struct {
	// Number is the number of the state at which the attempt began. The spawn orders of its runs are
	// greater.
	Number uint64
	Size   uint32
	Team   string
	// Ending means that the ranks are being stopped.
	Ending bool
	// RestartsAlone means that a failed rank starts again without the others.
	RestartsAlone bool
}

// PMIAttempt returns the present attempt of a world, or false if the world has ended.
func (s *State) PMIAttempt(generation uint64) (PMIAttempt, bool) {
	w := s.byGeneration[generation]
	if w == nil {
		return PMIAttempt{}, false
	}
	return PMIAttempt{
		Number:        w.rec.AttemptNumber,
		Size:          Size(w.rec.Spec),
		Team:          w.rec.Team,
		Ending:        w.rec.Stop != 0,
		RestartsAlone: w.rec.Spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED,
	}, true
}

// PMIRun is the last run of a rank.
type PMIRun struct {
	// Order is the spawn order of the run. It is 0, and Host is nil, if no host has the rank.
	Order   uint64
	Host    *musterv1.ProcRef
	Machine string
	Ended   bool
	// LacksPMI means that the agent of the host does not support PMI.
	LacksPMI bool
}

// PMIRun returns the last run of a rank. The result is empty unless the rank is a hosted rank of a
// living world.
func (s *State) PMIRun(generation uint64, rank uint32) PMIRun {
	w := s.byGeneration[generation]
	if w == nil || rank >= Size(w.rec.Spec) {
		return PMIRun{}
	}
	_, rec := s.lookup(id.Worker(w.rec.World, rank))
	if !rec.isHosted() {
		return PMIRun{}
	}
	run := PMIRun{
		Order:   rec.spawnedBy(),
		Machine: rec.machine(),
		Ended:   rec.assigned() == musterv1.Assignment_STATE_ENDED,
	}
	if h := s.hostOf(w, rank); h != nil {
		run.Host = s.hostRecord(h).ref()
		run.Machine = h.name
		run.LacksPMI = h.lacks(featurePMI)
	}
	return run
}
