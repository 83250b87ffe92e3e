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

// A run with Exec.Standby gets a parked process, which outlasts it and becomes the next run of its
// rank. The process belongs to this agent: nothing on the disk names it, and it ends with the
// agent. The next one parks another beside the run that it has adopted.

const (
	// parkAfter keeps the imports away from the start of a run, and spares short runs.
	parkAfter = time.Second
	// standbyInterval is how often the memory and the state of a parked process are checked.
	standbyInterval = 250 * time.Millisecond
	// maxParks bounds the processes that are parked for one run, one after the other. Each library
	// or file before which they learn to wait costs one.
	maxParks = 32
	// A process whose run has ended stays while its rank has a place here. The agent checks that after
	// firstPlaceCheck, and then ever less often. Without an answer the process stays for
	// maxUnconfirmed.
	firstPlaceCheck = time.Second
	lastPlaceCheck  = 15 * time.Second
	maxUnconfirmed  = 10 * time.Minute
	// maxStandbyText is what the cluster takes, in bytes.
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

	mu     sync.Mutex
	parked machine.Parked // nil if there is none
	spec   keeper.Spec    // of the run, once a process was parked, but with the group of that process
	note   string         // why there is none
}

// seat is a rank through all its attempts.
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
	s := &standby{run: one, since: time.Now(), started: make(chan struct{}), note: tooSoon}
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
	if how := s.run.program.Standby(); how != nil && how.Cold != "" {
		log.Info("rank starts cold", "reason", how.Cold)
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

// tendDuringRun parks a process, and another one if that has ended by chance.
func (s *standby) tendDuringRun(isClosed func() bool, groups *cgroup.Tree, fence *gpuFence) {
	for parks := 0; s.pause(s.run.done) && !isClosed(); {
		present, mayReplace := s.check(s.run.program)
		switch {
		case !mayReplace:
			parks = maxParks
		case !present && parks < maxParks && time.Since(s.since) >= parkAfter:
			if s.park(groups, fence) {
				parks++
			}
		}
	}
}

// tendAfterRun returns when no further run will take the process. A host gets no message when it
// loses a place, as after a drain or a preemption.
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
		wait = min(2*wait, lastPlaceCheck)
		checked = time.Now()
	}
}

// hasPlace reports whether the rank of a standby is still one of this host.
func (a *Agent) hasPlace(s *standby) (bool, error) {
	if a.cfg.isReserved() {
		return true, nil // the memory is of no use to other worlds
	}
	places, err := a.places(s.ctx)
	at := s.seat()
	return slices.ContainsFunc(places, func(p *musterv1.HostedPlace) bool {
		return p.World == at.of.World && at.rank >= p.FirstRank && at.rank-p.FirstRank < p.Ranks
	}), err
}

// check discards a process that has ended, or whose memory is needed. running is nil after the run.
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
	how := s.run.program.Standby()
	if how == nil {
		return false
	}
	journal, err := s.run.program.Journal()
	if err != nil {
		s.discard("cannot park a process: " + err.Error())
		return false
	}
	if journal == nil {
		s.discard(cmp.Or(how.Unfit, takesNoPart))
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
// and the reason. note becomes the reason that later callers get.
func (s *standby) take(note string) (parked machine.Parked, of keeper.Spec, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	parked, why = s.parked, s.note
	s.parked, s.note = nil, note
	return parked, s.spec, why
}

// discard ends the process, if there is one, and notes why there is none.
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
	parked, note := s.parked, s.note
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
	if how := s.run.program.Standby(); how != nil {
		r.StartedWarm = how.Warm
		r.ColdReason = clip(how.Cold)
	}
	r.Note = clip(note)
	return r
}
