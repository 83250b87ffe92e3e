package fsm

import (
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// The keys and barriers of MPI programs live in the memory of the leader. The state only reports
// which runs belong to an attempt.

const featurePMI = "pmi" // it knows Exec.Mpi

// checkMPIUpdate refuses an update to PMI that the policy or a host of w cannot follow.
func (s *State) checkMPIUpdate(w *world, exec *musterv1.Exec) *musterv1.Outcome {
	if out := checkMPI(exec, w.rec.Spec.GetRestart()); out != nil || !exec.GetMpi() {
		return out
	}
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); h.lacks(featurePMI) {
			return refuseField(musterv1.Reason_REASON_CONTRADICTS, "exec.mpi",
				"world %s runs on host %s, whose agent lacks the feature %s: upgrade that agent first", w.rec.World, h.name, featurePMI)
		}
	}
	return nil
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
