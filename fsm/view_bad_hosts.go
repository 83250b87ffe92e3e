package fsm

import (
	"slices"
)

// The hosts that an array avoids. The rules record on which hosts its tasks have failed
// (rules_failure_bad_hosts.go). Such a host is only a suspect, since the program may fail
// everywhere. Listings show a suspect as avoided once a task runs or has completed on another host.
//
// See jobs_bad_host.txt and jobs_bad_host_waits.txt in testdata.

// Suspects describes the hosts on which at least FailuresToAvoid tasks of an array have failed, and
// none has completed.
type Suspects struct {
	Hosts []string
	// RunsElsewhere and CompletedElsewhere report whether a task runs, or has completed, on another
	// host. If both are false, the program may be at fault.
	RunsElsewhere, CompletedElsewhere bool
	// OnlySinceNs is the time of the first failure if all failures were on one host; else 0.
	OnlySinceNs int64
}

// suspectsOf returns the suspects of the array to which w belongs, for the scheduler. The result is
// empty if w has a host or belongs to no job.
func (s *State) suspectsOf(w *world) Suspects {
	r, _ := s.roleOf(w.rec)
	if r == nil || w.places.Len() > 0 {
		return Suspects{}
	}
	return s.suspectsOfArray(r.job)
}

// suspectsOfArray returns the suspects of an array. It also searches for a task that runs
// elsewhere, since a bad host can fail all other tasks before the first task completes.
func (s *State) suspectsOfArray(j *job) Suspects {
	found := Suspects{Hosts: j.suspectHosts()}
	if len(found.Hosts) == 0 {
		return found
	}
	found.CompletedElsewhere = len(j.rec.TaskHosts.Completed) > 0
	if len(j.rec.TaskHosts.Failing) == 1 {
		found.OnlySinceNs = nonZero(j.rec.FirstCause.GetAtNs())
	}
	j.roles[0].worlds.Scan(func(_ uint32, w *world) bool {
		_, p, isPlaced := w.places.Min()
		found.RunsElsewhere = isPlaced && !slices.Contains(found.Hosts, s.hostAt(p.Host).name)
		return !found.RunsElsewhere
	})
	return found
}

// avoidedHosts returns the suspects of an array if its tasks do better elsewhere; else nil.
func (s *State) avoidedHosts(j *job) []string {
	if found := s.suspectsOfArray(j); found.RunsElsewhere || found.CompletedElsewhere {
		return found.Hosts
	}
	return nil
}

// arraysByAvoidedHost returns, by the name of a host, the living arrays that avoid the host. It
// lists only arrays that the reader may see, and at most maxAvoidedBy for each host.
func (s *State) arraysByAvoidedHost(r Rights) map[string][]string {
	arrays := map[string][]string{}
	s.jobs.byName.Scan(func(name string, j *job) bool {
		if j.rec.TaskHosts == nil || j.hasEnded() || !r.seesJob(j.rec.Team, j.rec.Generation) {
			return true
		}
		for _, host := range s.avoidedHosts(j) {
			if len(arrays[host]) < maxAvoidedBy {
				arrays[host] = append(arrays[host], name)
			}
		}
		return true
	})
	return arrays
}

// DescribeAvoided returns why an array avoids some hosts, as the rest of a sentence about the
// array.
func DescribeAvoided(hosts []string) string {
	return "avoids " + printNames(hosts) + ", where at least " + plural(FailuresToAvoid, "task") +
		" have failed and none has completed"
}
