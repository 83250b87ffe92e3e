package fsm

import (
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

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

// ExecTarget returns the run of a rank.
func (s *State) ExecTarget(generation uint64, rank uint32) ExecTarget {
	return s.targetWith(featureExec, generation, rank)
}

func (s *State) targetWith(feature string, generation uint64, rank uint32) ExecTarget {
	w := s.byGeneration[generation]
	if w == nil {
		return ExecTarget{Rank: rank, Problem: "its world has ended"}
	}
	return s.execTarget(w, rank, feature)
}

// ExecRanks returns a page of the ranks from a rank on, except those whose programs have completed.
// next continues; it is 0 at the end.
func (s *State) ExecRanks(generation uint64, from uint32) (ranks []uint32, next uint32) {
	w := s.byGeneration[generation]
	if w == nil {
		return nil, 0
	}
	visited := 0
	for rank, slot := range w.members.from(from) {
		if visited++; visited > explainStep {
			return ranks, rank
		}
		if s.recs.at(slot).health != musterv1.Health_HEALTH_COMPLETED {
			ranks = append(ranks, rank)
		}
	}
	return ranks, 0
}

const featureResume = "resume" // it knows ExecSpawn.claim

// ExecResumes reports whether each later leader, and each host of an exec, can resume its commands.
func (s *State) ExecResumes(generation uint64, q *musterv1.ExecStart) bool {
	w := s.byGeneration[generation]
	if w == nil || !s.follows(execsResume) || !q.GetResumable() || q.GetLaunch() != "" {
		return false
	}
	suits := func(h *host) bool { return h == nil || h.lacks(featureExec) || !h.lacks(featureResume) }
	if !q.GetAll() {
		return suits(s.hostOf(w, q.GetRank()))
	}
	all := true
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		all = suits(s.hostAt(p.Host))
		return all
	})
	return all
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
	return h != nil && r.owns(h)
}

// SSHTarget is ExecTarget for an SSH server. An older agent would start a shell instead.
func (s *State) SSHTarget(generation uint64, rank uint32) ExecTarget {
	return s.targetWith(featureSSH, generation, rank)
}

// PMIAttempt is the present attempt of a world.
type PMIAttempt struct {
	// Number is the number of the state at which it began. The spawn orders of its runs are greater.
	Number uint64
	Size   uint32
	Team   string
	// Ending means that its ranks are being stopped.
	Ending        bool
	RestartsAlone bool
}

// PMIRun is the last run of a rank.
type PMIRun struct {
	// Order is 0 and Host is nil if no host has the rank.
	Order    uint64
	Host     *musterv1.ProcRef
	Machine  string
	Ended    bool
	LacksPMI bool // its agent does
}

// PMIAttempt returns false if the world has ended.
func (s *State) PMIAttempt(generation uint64) (PMIAttempt, bool) {
	w := s.byGeneration[generation]
	if w == nil {
		return PMIAttempt{}, false
	}
	return PMIAttempt{
		Number: w.rec.AttemptNumber, Size: Size(w.rec.Spec), Team: w.rec.Team, Ending: w.rec.Stop != 0,
		RestartsAlone: w.rec.Spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED,
	}, true
}

// PMIRun returns the run of a rank.
func (s *State) PMIRun(generation uint64, rank uint32) PMIRun {
	w := s.byGeneration[generation]
	if w == nil || rank >= Size(w.rec.Spec) {
		return PMIRun{}
	}
	_, rec := s.lookup(id.Worker(w.rec.World, rank))
	if !rec.isHosted() {
		return PMIRun{}
	}
	run := PMIRun{Order: rec.spawnedBy(), Machine: rec.machine(), Ended: rec.assigned() == musterv1.Assignment_STATE_ENDED}
	if h := s.hostOf(w, rank); h != nil {
		run.Host, run.Machine, run.LacksPMI = s.hostRecord(h).ref(), h.name, h.lacks(featurePMI)
	}
	return run
}

// CheckLaunch is CheckExec for an exec with ExecStart.launch, and returns the generation.
func (s *State) CheckLaunch(q *musterv1.ExecStart) (generation uint64, refusal *musterv1.Refusal) {
	w := s.worlds[q.GetWorld()]
	if w == nil {
		return 0, s.checkExec(nil, &musterv1.ExecRecord{World: q.GetWorld()}).GetRefusal()
	}
	place := placeOf(w.rec, q.GetRank())
	if first, end := RanksOf(w.rec, place); !w.rec.Spec.GetExec().GetMpirun() || place == 0 || first != q.GetRank() || first == end {
		return 0, refuseField(musterv1.Reason_REASON_NOT_FOUND, "rank",
			"rank %d of world %s holds no place for mpirun", q.GetRank(), q.GetWorld()).GetRefusal()
	}
	return w.rec.Generation, nil
}

// LaunchTarget is ExecTarget for a launch, which also reaches hosts that refuse exec.
func (s *State) LaunchTarget(generation uint64, rank uint32) ExecTarget {
	return s.targetWith(featureMpirun, generation, rank)
}
