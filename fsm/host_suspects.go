package fsm

import (
	"slices"

	musterv1 "muster/proto/muster/v1"
)

// A host on which tasks fail at once is always free, so it would get most tasks of an array. Each
// array therefore records how its tasks have ended on each host, and the scheduler avoids the bad
// ones. That binds only this array, so no user can close a host to others.

const (
	// FailuresToAvoid is the number of failed tasks that makes a host a suspect, if none has completed
	// there.
	FailuresToAvoid = 3
	// maxFailingHosts bounds TaskHosts.failing.
	maxFailingHosts = 64
	// maxAvoidedBy bounds HostView.avoided_by.
	maxAvoidedBy = 8
)

// Suspects is the hosts on which the tasks of an array only fail.
type Suspects struct {
	Hosts []string
	// These say what its tasks do on other hosts. Without either, the program may be at fault.
	RunsElsewhere, CompletedElsewhere bool
	// OnlySinceNs is the time of the first failure if all were on one host; else 0.
	OnlySinceNs int64
}

func hasCompletedOn(t *musterv1.TaskHosts, host uint32) bool {
	return int(host/8) < len(t.GetCompleted()) && t.Completed[host/8]&(1<<(host%8)) != 0
}

// noteTaskHosts records the end of a world that still has its hosts, if it is a task.
func (s *State) noteTaskHosts(w *world, status musterv1.Status) {
	r, _ := s.roleOf(w.rec)
	if r == nil || !r.job.isArray() || !s.follows(arraysAvoidBadHosts) || isOfGPU(w.rec.FirstCause) {
		return
	}
	if status == musterv1.Status_STATUS_COMPLETED {
		s.noteCompletedTask(r.job, w)
	} else if h := s.pool.byName[w.rec.FirstCause.GetMachine()]; h != nil && status == musterv1.Status_STATUS_FAILED {
		s.noteFailedTask(r.job, h)
	}
}

func (s *State) noteCompletedTask(j *job, w *world) {
	places := slices.DeleteFunc(w.places.Values(), func(p *musterv1.PlaceRecord) bool { return hasCompletedOn(j.rec.TaskHosts, p.Host) })
	if len(places) == 0 {
		return
	}
	s.updateTaskHosts(j, func(t *musterv1.TaskHosts) {
		for _, p := range places {
			t.Completed = append(t.Completed, make([]byte, max(int(p.Host/8)+1-len(t.Completed), 0))...)
			t.Completed[p.Host/8] |= 1 << (p.Host % 8)
			t.Failing = slices.DeleteFunc(t.Failing, func(f *musterv1.TaskHosts_Failing) bool { return f.Host == s.hostAt(p.Host).name })
		}
	})
}

func (s *State) noteFailedTask(j *job, h *host) {
	if hasCompletedOn(j.rec.TaskHosts, h.rec.Number) || slices.Contains(j.suspectHosts(), h.name) {
		return
	}
	s.updateTaskHosts(j, func(t *musterv1.TaskHosts) {
		if i := slices.IndexFunc(t.Failing, func(f *musterv1.TaskHosts_Failing) bool { return f.Host == h.name }); i >= 0 {
			t.Failing[i].Tasks++
		} else {
			t.Failing = slices.Insert(t.Failing[:min(len(t.Failing), maxFailingHosts-1)], 0, &musterv1.TaskHosts_Failing{Host: h.name, Tasks: 1})
		}
		slices.SortStableFunc(t.Failing, func(a, b *musterv1.TaskHosts_Failing) int { return int(b.Tasks) - int(a.Tasks) })
	})
}

func (s *State) updateTaskHosts(j *job, change func(*musterv1.TaskHosts)) {
	s.suspectsChanged(j) // the change may clear the last one
	s.updateJob(j, func(rec *musterv1.JobRecord) {
		if rec.TaskHosts == nil {
			rec.TaskHosts = &musterv1.TaskHosts{}
		}
		change(rec.TaskHosts)
	})
}

// suspectsChanged lets the scheduler read the waiting tasks again, if their array has suspects.
func (s *State) suspectsChanged(j *job) {
	if len(j.suspectHosts()) == 0 {
		return
	}
	for _, position := range j.roles[0].queued.Keys() {
		w, _ := j.roles[0].worlds.Get(position)
		s.worldChanged(w)
	}
}

func (j *job) suspectHosts() (hosts []string) {
	for _, f := range j.rec.TaskHosts.GetFailing() {
		if f.Tasks >= FailuresToAvoid {
			hosts = append(hosts, f.Host)
		}
	}
	return hosts
}

// forgetFailingHosts gives each host a new chance, since the cause may have been mended.
func (s *State) forgetFailingHosts(j *job) {
	if len(j.rec.TaskHosts.GetFailing()) > 0 {
		s.updateTaskHosts(j, func(t *musterv1.TaskHosts) { t.Failing = nil })
	}
}

// suspectsOfArray also looks for a running task, since a bad host can fail all others before the
// first one completes.
func (s *State) suspectsOfArray(j *job) (found Suspects) {
	if found.Hosts = j.suspectHosts(); len(found.Hosts) == 0 {
		return found
	}
	if found.CompletedElsewhere = len(j.rec.TaskHosts.Completed) > 0; len(j.rec.TaskHosts.Failing) == 1 {
		found.OnlySinceNs = nonZero(j.rec.FirstCause.GetAtNs())
	}
	j.roles[0].worlds.Scan(func(_ uint32, w *world) bool {
		_, p, isPlaced := w.places.Min()
		found.RunsElsewhere = isPlaced && !slices.Contains(found.Hosts, s.hostAt(p.Host).name)
		return !found.RunsElsewhere
	})
	return found
}

// avoidedHosts returns the suspects of an array whose tasks do better elsewhere.
func (s *State) avoidedHosts(j *job) []string {
	if found := s.suspectsOfArray(j); found.RunsElsewhere || found.CompletedElsewhere {
		return found.Hosts
	}
	return nil
}

// suspectsOf returns those of the array of a task that has no host.
func (s *State) suspectsOf(w *world) Suspects {
	r, _ := s.roleOf(w.rec)
	if r == nil || w.places.Len() > 0 {
		return Suspects{}
	}
	return s.suspectsOfArray(r.job)
}

// avoiders returns the living arrays that a reader may see, by the hosts that they avoid.
func (s *State) avoiders(r Rights) map[string][]string {
	arrays := map[string][]string{}
	s.jobs.byName.Scan(func(name string, j *job) bool {
		if !j.hasEnded() && r.seesJob(j.rec.Team, j.rec.Generation) {
			for _, host := range s.avoidedHosts(j) {
				arrays[host] = append(arrays[host], name)[:min(len(arrays[host])+1, maxAvoidedBy)]
			}
		}
		return true
	})
	return arrays
}

// DescribeAvoided says why an array avoids some hosts. It continues a sentence about that array.
func DescribeAvoided(hosts []string) string {
	return "avoids " + printNames(hosts) + ", where at least " + plural(FailuresToAvoid, "task") + " have failed and none has completed"
}

// fitsTaskHosts checks the bounds of a record, which may be nil.
func fitsTaskHosts(t *musterv1.TaskHosts) bool {
	return len(t.GetFailing()) <= maxFailingHosts && fits(t, maxHosts/8+maxFailingHosts*(MaxName+16))
}
