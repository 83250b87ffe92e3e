package workload

import (
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// poolHistory is what the owners of worlds with programs have asked for, and what they have read.
// The checks read it without the lock, since the owners have ended by then.
type poolHistory struct {
	record *Record
	events *watchers
	hosts  []Host
	lease  time.Duration
	stall  time.Duration
	rules  *rulesHistory
	cuts   []string // see Config
	keep   time.Duration

	mu        sync.Mutex
	jobs      map[string]job // by name
	changes   []change
	sightings []sighting
	// placed has the hosts that each generation is known to have had.
	placed map[uint64][]string
}

// job is a world with a program, as its owner has asked for it.
type job struct {
	*musterv1.WorldSpec
	team       string
	set, role  string // empty unless it belongs to a job
	script     Script
	upload     *upload // nil for none
	created    time.Time
	writtenOff bool // see Workload.WriteOff
}

// change is a request that may have been applied. To is zero if it had no answer: it may then take
// effect at any later time.
type change struct {
	Span
	wish    wish
	subject string // a world, a job, a host or a team
	// generation is that of a stop.
	generation uint64
	// grace is that of a stop or a drain; 0 if the worlds keep their own.
	grace time.Duration
	// waits is true for a drain that stops only the worlds with a restart policy.
	waits bool
	// by is the time from the request of a planned drain to its deadline.
	by        time.Duration
	timeLimit time.Duration
	limits    *musterv1.TeamLimits
}

type wish string

const (
	toCreate    wish = "create"
	toRunAgain  wish = "run again"
	toStop      wish = "stop"
	toRestart   wish = "restart"
	toRequeue   wish = "requeue"
	toUpdate    wish = "update"
	toLimitTime wish = "set the time limit of"
	toScale     wish = "scale"
	toSignal    wish = "signal"
	toDelete    wish = "delete"
	toCordon    wish = "cordon"
	toDrain     wish = "drain"
	toOpen      wish = "uncordon"
	toSayOff    wish = "declare off"
	toLimitTeam wish = "limit team"
)

// sighting is a read of the worlds, followed by a read of the hosts.
type sighting struct {
	Span
	worlds []*musterv1.WorldView
	hosts  []*musterv1.HostView
	// clockNs is the cluster clock at the read of the worlds.
	clockNs int64
}

// leeway is the time that real processes may take to note what happens to them.
const leeway = 500 * time.Millisecond

func widened(s Span, before, after time.Duration) Span {
	if s.From = s.From.Add(-before); !s.To.IsZero() {
		s.To = s.To.Add(after)
	}
	return s
}

// asked returns the requests with one of some wishes that may have taken effect in a span.
func (h *poolHistory) asked(subject string, span Span, wishes ...wish) (found []change) {
	for _, c := range h.changes {
		if c.subject == subject && slices.Contains(wishes, c.wish) && c.Overlaps(widened(span, leeway, leeway)) {
			found = append(found, c)
		}
	}
	return found
}

// disturbed reports whether a fault has struck one of some machines in a span, or a restore the
// cluster.
func (h *poolHistory) disturbed(span Span, machines ...string) bool {
	span = widened(span, leeway, leeway)
	return h.record.restoredDuring(span) || slices.ContainsFunc(h.record.Outages(), func(o Outage) bool {
		return slices.Contains(machines, o.Machine) && o.Overlaps(span)
	})
}

// lifeUntil returns the span in which something may have affected a world by some time. A host that
// fell silent before the world was created still gets its ranks.
func (h *poolHistory) lifeUntil(world string, at time.Time) Span {
	return Span{h.jobs[world].created.Add(-h.lease), at}
}

// notePlaced notes that a generation has had a host.
func (h *poolHistory) notePlaced(generation uint64, host string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !slices.Contains(h.placed[generation], host) {
		h.placed[generation] = append(h.placed[generation], host)
	}
}

func (h *poolHistory) hostNamed(name string) Host {
	if i := slices.IndexFunc(h.hosts, func(host Host) bool { return host.Name == name }); i >= 0 {
		return h.hosts[i]
	}
	return Host{Name: name}
}

func (s sighting) generation(generation uint64) *musterv1.WorldView {
	if i := slices.IndexFunc(s.worlds, func(w *musterv1.WorldView) bool { return w.Generation == generation }); i >= 0 {
		return s.worlds[i]
	}
	return nil
}

func (s sighting) host(name string) *musterv1.HostView {
	if i := slices.IndexFunc(s.hosts, func(h *musterv1.HostView) bool { return h.Name == name }); i >= 0 {
		return s.hosts[i]
	}
	return nil
}

// living returns the worlds that have not ended.
func (s sighting) living() []*musterv1.WorldView {
	return slices.DeleteFunc(slices.Clone(s.worlds), worldEnded)
}

func worldEnded(w *musterv1.WorldView) bool {
	status := w.GetCondition().GetStatus()
	return status == musterv1.Status_STATUS_COMPLETED || status == musterv1.Status_STATUS_FAILED || status == musterv1.Status_STATUS_STOPPED
}

// size returns the number of ranks, or the least one of an elastic world.
func (j job) size() uint32 { return j.Shape.Dims[0] }

// gpus returns the number of GPUs for each rank, if the world names one.
func (j job) gpus() (n uint32, named bool) {
	return max(j.Exec.DevicesPerProc, j.Resources.GetGpus()), j.Exec.DevicesPerProc > 0 || j.Resources != nil && j.Resources.Gpus != nil
}

// suits reports whether a host has the labels that the world asks for, and a name that it allows.
func (j job) suits(host Host) bool {
	isAllowed := len(j.Hosts) == 0 || j.needsMoreThanNamed() || slices.Contains(j.Hosts, host.Name)
	if !isAllowed || slices.Contains(j.AvoidHosts, host.Name) {
		return false
	}
	lacks := func(l *musterv1.Label) bool { return host.Labels[l.Key] != l.Value }
	return !slices.ContainsFunc(j.On, lacks) && (j.Same == "" || host.Labels[j.Same] != "")
}

// needsMoreThanNamed reports whether a world runs on all the hosts that it names, and on others.
func (j job) needsMoreThanNamed() bool {
	hasFixedHostCount := (j.WholeHosts || j.DistinctHosts) && j.ProcsPerHost > 0 && j.Elastic == nil
	return hasFixedHostCount && uint32(len(j.Hosts))*j.ProcsPerHost < j.size()
}

func (j job) restartsRanksAlone() bool {
	return j.Restart.GetRanks() == musterv1.RestartPolicy_RANKS_FAILED
}
