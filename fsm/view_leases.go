package fsm

import (
	"muster/fsm/id"
)

// The job of `muster shell`, salloc or a lone srun is bound to a lease that its caller holds. The
// state only stores which lease that is, in WorldSpec.lease. The leader knows whether it lasts, as
// it knows the health of members, and stops the job otherwise (system/leases.go).

// A LeasedJob is a world or a job that must be stopped when a lease of its owner ends.
type LeasedJob struct {
	Name       string
	Generation uint64
	IsWorld    bool
	Owner      string
	Lease      []byte
	HasHosts   bool
}

// HasLeases reports whether all servers that may lead know the leases of callers.
func (s *State) HasLeases() bool { return s.follows(callersHoldLeases) }

// LeasedJobs returns a page of the jobs that need their callers, from a generation on. The next
// page begins at next, which is 0 after the last one.
func (s *State) LeasedJobs(from uint64) (jobs []LeasedJob, next uint64) {
	visited := 0
	s.leased.Ascend(from, func(generation uint64) bool {
		visited++
		if visited > MaxPage {
			next = generation
			return false
		}
		if w := s.byGeneration[generation]; w != nil && w.rec.Replica == nil && w.rec.End == nil && s.needsCaller(w) {
			jobs = append(jobs, LeasedJob{w.rec.World, generation, true, w.rec.Owner, w.rec.Spec.Lease.Id, w.places.Len() > 0})
		}
		if j := s.jobs.byGeneration[generation]; j != nil && !j.isEnding() {
			jobs = append(jobs, s.leasesOf(j)...)
		}
		return true
	})
	return jobs, next
}

func (s *State) leasesOf(j *job) (leases []LeasedJob) {
	for _, r := range j.roles {
		_, first, hasWorld := r.worlds.Min()
		if isLeasedRole(r.spec()) && (!hasWorld || s.needsCaller(first)) {
			hasHosts := hasWorld && first.places.Len() > 0
			leases = append(leases, LeasedJob{j.name(), j.rec.Generation, false, j.rec.Owner, r.spec().World.Lease.Id, hasHosts})
		}
	}
	return leases
}

func (s *State) needsCaller(w *world) bool {
	lease := w.rec.Spec.GetLease()
	if !lease.GetUntilStarted() {
		return lease != nil
	}
	_, first := s.lookup(id.Worker(w.rec.World, 0))
	return first == nil || !hasBegun(first)
}

// RankStaysOn reports whether a rank has its place on a host, in a world that is not being stopped.
// So a command beside it may go on if that host returns.
func (s *State) RankStaysOn(generation uint64, rank uint32, hostName string) bool {
	w := s.byGeneration[generation]
	if w == nil || w.rec.Stop != 0 || rank >= Size(w.rec.Spec) {
		return false
	}
	h := s.hostOf(w, rank)
	return h != nil && h.name == hostName
}
