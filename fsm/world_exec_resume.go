package fsm

import musterv1 "muster/proto/muster/v1"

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
