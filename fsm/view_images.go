package fsm

import (
	"slices"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file shows which hosts a job waits for because they lack its image, and explains a failing
// registry. The progress of a pull stays out of the state: servers add it from the hosts' samples.

// PullingHost is a host that has not yet reported that it has the image of a world.
type PullingHost struct {
	Proc *musterv1.ProcRef
	Name string
	// Generation is that of the world.
	Generation uint64
}

// PullingHosts returns the hosts that pull an image for a living world or job, each once. It visits
// a bounded number of ranks. The caller must have checked that r may see the job. isConcealed is
// true if the job is private, and r may not read its words.
func (s *State) PullingHosts(r Rights, name string, generation uint64) (hosts []PullingHost, isConcealed bool) {
	var worlds []*world
	if w := s.worlds[name]; w != nil && w.rec.Generation == generation {
		worlds = []*world{w}
	} else if j := s.job(name); j != nil && j.rec.Generation == generation && j.hasImage() {
		worlds = j.worlds()
	}
	listed := map[*host]bool{}
	visited := 0
	for _, w := range worlds {
		if w.image.fetching == 0 || w.rec.Stop != 0 {
			continue
		}
		isConcealed = isConcealed || r.PermitPrivate("read", w.rec) != nil
		for rank := uint32(0); rank < Size(w.rec.Spec) && visited < explainStep; rank++ {
			visited++
			_, rec := s.lookup(id.Worker(w.rec.World, rank))
			if h := s.hostOf(w, rank); rec.imageWait() == fetchingImage && !listed[h] {
				listed[h] = true
				hosts = append(hosts, PullingHost{s.hostRecord(h).ref(), h.name, w.rec.Generation})
			}
		}
	}
	return hosts, isConcealed
}

func (j *job) hasImage() bool {
	return slices.ContainsFunc(j.roles, func(r *role) bool { return hasImage(r.spec().World) })
}

// explainImageWait notes what the runs of w wait for.
func (s *State) explainImageWait(r *musterv1.ExplainResponse, w *world) {
	switch {
	case s.isReadyForRelease(w):
		addNote(r, "its hosts have its image; it starts when the other hosts of its job have theirs")
	case s.onlyAwaitsImage(w):
		addNote(r, "its ranks start when all its hosts have its image; that wait counts toward no time limit")
	default:
		addNote(r, "its missing ranks start when their hosts have its image")
	}
}

// explainRegistry notes that a registry has ended the last attempt of a world.
func explainRegistry(r *musterv1.ExplainResponse, rec *musterv1.WorldRecord) {
	const excuse = "the registry of its image has failed, which is not the fault of the program or the host"
	cause := rec.FirstCause
	if n := len(rec.EarlierCauses); cause == nil && n > 0 && !hasStarted(rec.Condition) {
		cause = rec.EarlierCauses[n-1]
	}
	switch {
	case cause.GetFault() != musterv1.Cause_FAULT_REGISTRY:
		return
	case rec.Spec.GetRestart() == nil:
		addNote(r, "%s; a job with --restart keeps trying", excuse)
	default:
		addNote(r, "%s; further tries use none of --max-restarts", excuse)
	}
}
