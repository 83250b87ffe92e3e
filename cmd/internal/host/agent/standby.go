package agent

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	hook "muster/cmd/internal/host/standby"
	"muster/cmd/internal/sys/cgroup"
	musterv1 "muster/proto/muster/v1"
)

// A run with Exec.Standby gets a parked process, a second start of its program that does its
// imports and then waits to become the rank's next run. Nothing on the disk names the process, and
// it ends with this agent. The next agent parks a new process beside the run that it has adopted.

const (
	// parkAfter delays parking, so that it does not slow a run's start, and short runs skip it.
	parkAfter = time.Second
	// standbyInterval is how often the memory and the state of a parked process are checked.
	standbyInterval = 250 * time.Millisecond
	// maxParks bounds the processes that are parked for one run, one after the other. A new process is
	// needed whenever the hook in Python finds a further library or file that it must not load early.
	maxParks = 32
	// A process whose run has ended stays while its rank has a place here. The agent checks that after
	// firstPlaceCheck, and then ever less often. Without an answer the process stays for
	// maxUnconfirmed.
	firstPlaceCheck = time.Second
	maxCheckPause   = 15 * time.Second
	maxUnconfirmed  = 10 * time.Minute
	// maxStandbyText is the cluster's limit on each text in a report, in bytes.
	maxStandbyText = 256

	tooSoon     = "the rank has only just started"
	takesNoPart = "the program is not run as 'python SCRIPT' or 'python -m MODULE' without a wrapper, and has not called standby() of an SDK"
)

// withheldVariables would let a parked process act as the rank that runs.
var withheldVariables = []string{"MUSTER_TOKEN", "MUSTER_PROGRESS", "MUSTER_PREEMPTED", "MUSTER_COLLECTIVES"}

// standby is the parked process of one run, or the reason why it has none.
type standby struct {
	run     *run
	since   time.Time
	started chan struct{} // closed when the program of the run has started
	// ctx ends when the next run has taken the process, or none will.
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex
	parked  machine.Parked // nil if no process is parked
	spec    keeper.Spec    // the run's Spec, but with the control group of the parked process
	whyNone string         // why no process is parked
}

// seat identifies a rank across all its attempts.
type seat struct {
	of   machine.Generation
	rank uint32
}

// standbys has the latest standby of each rank.
type standbys struct {
	mu     sync.Mutex
	bySeat map[seat]*standby
}

func (s *standby) seat() seat { return seat{s.run.of, s.run.rank.Order.GetProc().GetRank()} }

func (all *standbys) at(where seat) *standby {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.bySeat[where]
}

// dismiss ends the standbys that match, and does not wait for their processes.
func (all *standbys) dismiss(matches func(*standby) bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	maps.DeleteFunc(all.bySeat, func(_ seat, s *standby) bool {
		if matches(s) {
			s.cancel()
		}
		return s.ctx.Err() != nil
	})
}

// addStandby parks a process beside a run, if its world wants that.
func (a *Agent) addStandby(one *run) {
	if !one.rank.Order.GetExec().GetStandby() {
		return
	}
	s := &standby{run: one, since: time.Now(), started: make(chan struct{}), whyNone: tooSoon}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	one.standby = s
	a.standbys.mu.Lock()
	if earlier := a.standbys.bySeat[s.seat()]; earlier != nil {
		earlier.cancel()
	}
	if a.standbys.bySeat == nil {
		a.standbys.bySeat = map[seat]*standby{}
	}
	a.standbys.bySeat[s.seat()] = s
	a.standbys.mu.Unlock()
	a.running.Go(func() {
		s.tendDuringRun(a.isClosed, a.groups, a.fence)
		s.tendAfterRun(a.isClosed, a.hasPlace)
		a.standbys.dismiss(func(other *standby) bool { return other == s })
		s.discard(keeper.Gone)
	})
}

// noteStart is called when the program of the run has started. s may be nil.
func (s *standby) noteStart(log hclog.Logger) {
	if s == nil {
		return
	}
	close(s.started)
	if standbyStatus := s.run.program.Standby(); standbyStatus != nil && standbyStatus.Cold != "" {
		log.Info("rank starts cold", "reason", standbyStatus.Cold)
	}
}

// pause waits for standbyInterval. It returns false as soon as the standby is no longer needed, or
// until is closed.
func (s *standby) pause(until <-chan struct{}) bool {
	select {
	case <-s.ctx.Done():
		return false
	case <-until:
		return false
	case <-time.After(standbyInterval):
		return true
	}
}

// tendDuringRun keeps a process parked while the run lasts, and replaces it if check allows.
func (s *standby) tendDuringRun(isClosed func() bool, groups *cgroup.Tree, fence *gpuFence) {
	for parks := 0; s.pause(s.run.done) && !isClosed(); {
		present, mayReplace := s.check(s.run.program)
		switch {
		case !mayReplace:
			parks = maxParks // park no further process for this run
		case !present && parks < maxParks && time.Since(s.since) >= parkAfter:
			if s.park(groups, fence) {
				parks++
			}
		}
	}
}

// tendAfterRun watches the parked process until no further run can take it. It polls the cluster,
// because a host gets no message when it loses a place, as after a drain or a preemption.
func (s *standby) tendAfterRun(isClosed func() bool, hasPlace func(*standby) (bool, error)) {
	wait := firstPlaceCheck
	checked := time.Now()
	confirmed := time.Now()
	for s.pause(nil) && !isClosed() && time.Since(confirmed) < maxUnconfirmed {
		s.check(nil)
		if time.Since(checked) < wait {
			continue
		}
		placed, err := hasPlace(s)
		if err == nil && !placed {
			return
		}
		if err == nil {
			confirmed = time.Now()
		}
		wait = min(2*wait, maxCheckPause)
		checked = time.Now()
	}
}

// hasPlace reports whether the rank of a standby is still placed on this host.
func (a *Agent) hasPlace(s *standby) (bool, error) {
	if a.cfg.isReserved() {
		return true, nil // no other world could use the parked process's memory
	}
	places, err := a.places(s.ctx)
	at := s.seat()
	return slices.ContainsFunc(places, func(p *musterv1.HostedPlace) bool {
		return p.World == at.of.World && at.rank >= p.FirstRank && at.rank-p.FirstRank < p.Ranks
	}), err
}

// check discards a parked process that has ended, or whose memory is needed. It reports whether a
// process remains, and whether another may be parked. running is nil after the run.
//
// The process has a group of its own, so the kernel never kills the rank on its account.
func (s *standby) check(running machine.Program) (present, mayReplace bool) {
	s.mu.Lock()
	parked := s.parked
	s.mu.Unlock()
	if parked == nil {
		return false, true
	}
	status := parked.Status()
	limit := limitsOf(s.run.rank.Order).MemoryBytes
	switch {
	case status.Ended:
		s.discard(status.Note)
		return false, !status.Refused
	case limit > 0 && running != nil && running.Usage().Memory+parked.Memory() > limit:
		s.discard(fmt.Sprintf("the rank and its parked process needed more than %d MiB together; raise --memory", limit>>20))
	case s.run.machine().MemoryIsShort():
		s.discard("the parked process was ended, since its host was short of memory")
	default:
		return true, true
	}
	return false, false
}

// park starts a process, if the program has stated that it can be parked.
func (s *standby) park(groups *cgroup.Tree, fence *gpuFence) (tried bool) {
	standbyStatus := s.run.program.Standby()
	if standbyStatus == nil {
		return false
	}
	// A program writes its journal once it supports standby. The parked process gets that file.
	journal, err := s.run.program.Journal()
	if err != nil {
		s.discard("cannot park a process: " + err.Error())
		return false
	}
	if journal == nil {
		s.discard(cmp.Or(standbyStatus.Unfit, takesNoPart))
		return false
	}
	defer journal.Close()
	name := fmt.Sprintf("%016x", rand.Uint64())
	var parked machine.Parked
	var group *keeper.Group
	spec, err := s.run.program.Spec()
	if err == nil && groups != nil {
		group, err = groups.CreateStandby(name, limitsOf(s.run.rank.Order))
	}
	if err == nil && group != nil {
		groups.Pin(group, spec.Group.PinnedTo()) // its imports must count the CPUs as the rank's do
	}
	if err == nil {
		err = fence.enclose(group, s.run.rank.Number, s.run.rank.Order)
	}
	if err == nil {
		parked, err = journal.Park(hook.ParkedArchive(), rankenv.RunVariable+"="+name, group, withheldVariables)
	}
	if err != nil {
		group.Remove()
		s.discard("cannot park a process: " + err.Error())
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.parked, s.spec = parked, spec
	s.spec.Group = group
	return true
}

// take removes the process from s, and returns it with its Spec. If there is none, it returns nil
// and the reason. whyNone becomes the reason that later callers get.
func (s *standby) take(whyNone string) (parked machine.Parked, of keeper.Spec, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	parked, why = s.parked, s.whyNone
	s.parked, s.whyNone = nil, whyNone
	return parked, s.spec, why
}

// discard ends the parked process, if any, and records the reason.
func (s *standby) discard(why string) {
	if parked, _, _ := s.take(why); parked != nil {
		parked.Discard()
	}
}

// report describes a standby for the leader. s may be nil.
func (s *standby) report() *musterv1.Standby {
	r := &musterv1.Standby{}
	if s == nil {
		return r
	}
	s.mu.Lock()
	parked, note := s.parked, s.whyNone
	s.mu.Unlock()
	if parked != nil {
		status := parked.Status()
		note = status.Note
		if !status.Ended {
			r.State = musterv1.Standby_STATE_WARMING
			r.Pid = uint32(status.Pid)
			r.MemoryBytes = parked.Memory()
		}
		if status.Ready && !status.Ended {
			r.State = musterv1.Standby_STATE_PARKED
		}
	}
	clip := func(text string) string {
		return strings.ToValidUTF8(text[:min(len(text), maxStandbyText)], "")
	}
	if standbyStatus := s.run.program.Standby(); standbyStatus != nil {
		r.StartedWarm = standbyStatus.Warm
		r.ColdReason = clip(standbyStatus.Cold)
	}
	r.Note = clip(note)
	return r
}
