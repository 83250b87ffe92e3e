package forecast

import (
	"container/heap"
	"math"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// The leader plans after each change, and once a second while worlds wait, since time alone can
// promote a world or end the protection of a victim. A run cannot afford a plan for each second of
// two weeks. So it jumps from one appointment to the next, and only probes the time between them:
//
//  1. It plans for some times in the gap, at growing distances, and for the gap's last second.
//  2. If such a plan decides something, bisection finds the first second in which a plan does.
//
// That misses a decision which is possible for a while and then ceases to be, between two probes.
//
// In a large pool even one plan for each end is too much. So once a run has used a part of its
// budget, it leaves a pause between plans, and the ends in that pause share a plan. A job may then
// start later than it would, by up to that pause.

const (
	millisecond = int64(time.Millisecond)
	second      = int64(time.Second)

	// firstProbeNs is the distance from a plan to the first probe. It doubles with each further one.
	firstProbeNs = 60 * second
	// exactShare is the part of the budget in which plans have no pause, as a divisor.
	exactShare = 8
	// After that, the pause grows with the hosts and the waiting worlds, to two minutes for 1,000 of
	// each. But it is at most a twentieth of the time that has passed.
	pauseNsPerPlanned = 60 * millisecond
	pausesPerWait     = 20
)

// appointment is the assumed end of a world, or a timer of the state. If it is neither, it is a
// date, which needs a Tick.
type appointment struct {
	atNs      int64
	completes uint64 // a generation, or 0
	timer     *fsm.Timer
}

// agenda is a heap with the earliest appointment first. Some of them may have become void.
type agenda []appointment

func (a agenda) Len() int           { return len(a) }
func (a agenda) Less(i, j int) bool { return a[i].atNs < a[j].atNs }
func (a agenda) Swap(i, j int)      { a[i], a[j] = a[j], a[i] }
func (a *agenda) Push(x any)        { *a = append(*a, x.(appointment)) }

func (a *agenda) Pop() any {
	last := (*a)[len(*a)-1]
	*a = (*a)[:len(*a)-1]
	return last
}

func (a *agenda) add(next appointment) { heap.Push(a, next) }

// await puts a timer on the agenda. Hosts never expire in a rehearsal, and nothing is forgotten.
func (r *run) await(timer fsm.Timer) {
	if timer.Kind == fsm.TimerMember || timer.Kind == fsm.TimerDelivery || timer.Kind == fsm.TimerRetention {
		return
	}
	if deadlineNs, ok := r.rehearsal.State.Deadline(timer); ok {
		// A timer is due once the clock has passed its deadline.
		r.agenda.add(appointment{atNs: max(deadlineNs, r.nowNs) + 1, timer: &timer})
	}
}

// isDue reports whether an appointment still holds for its time.
func (r *run) isDue(a appointment) bool {
	switch {
	case a.completes != 0:
		return r.stays.endsAt(a.completes, a.atNs)
	case a.timer != nil:
		deadlineNs, ok := r.rehearsal.State.Deadline(*a.timer)
		return ok && deadlineNs < a.atNs
	}
	return true
}

// nextAppointmentNs returns when the state changes next without a plan; math.MaxInt64 for never.
func (r *run) nextAppointmentNs() int64 {
	for len(r.agenda) > 0 && !r.isDue(r.agenda[0]) {
		if void := heap.Pop(&r.agenda).(appointment); void.timer != nil {
			r.await(*void.timer) // its deadline may have become later
		}
	}
	if len(r.agenda) == 0 {
		return math.MaxInt64
	}
	return r.agenda[0].atNs
}

// keepAppointments moves the clock to a time, and applies all that is due then.
func (r *run) keepAppointments(atNs int64) error {
	var completed []uint64
	var timers []fsm.Timer
	var commands []*musterv1.Command
	for r.nextAppointmentNs() == atNs {
		switch a := heap.Pop(&r.agenda).(appointment); {
		case a.completes != 0:
			completed = append(completed, a.completes)
		case a.timer != nil:
			timers = append(timers, *a.timer)
		default:
			commands = append(commands, &musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}})
		}
	}
	if len(timers) > 0 {
		_, due, _ := r.rehearsal.State.Observe(timers)
		commands = append(commands, &musterv1.Command{Body: &musterv1.Command_Due{Due: due}})
	}
	r.nowNs = atNs
	return r.play(completed, commands...)
}

// advance moves the run to its next plan or appointment. It returns false at the horizon.
func (r *run) advance() (more bool, _ error) {
	horizonNs := r.fromNs + int64(Horizon)
	nextNs := r.nextAppointmentNs()
	plan, err := r.probe(min(nextNs-1, horizonNs))
	switch {
	case err != nil:
		return false, err
	case plan != nil:
		return true, r.decide(plan)
	case nextNs > horizonNs:
		return false, nil
	}
	pauseNs := r.pauseNs()
	planNs := min(max(nextNs, r.plan.NowNs+pauseNs), horizonNs)
	for ; nextNs <= planNs && r.spent < r.budget; nextNs = r.nextAppointmentNs() {
		if err := r.keepAppointments(nextNs); err != nil {
			return false, err
		}
		if err := r.pause(); err != nil {
			return false, err
		}
	}
	// Many timers change nothing for the scheduler, and the leader makes no plan for those.
	needsPlan := r.pool.TakeChanged() || pauseNs > 0
	if !needsPlan || r.spent >= r.budget {
		return true, nil
	}
	return true, r.decide(r.planAt(planNs))
}

// pauseNs returns the least time between the latest plan and the next one, in whole seconds.
func (r *run) pauseNs() int64 {
	if r.spent < r.budget/exactShare {
		return 0
	}
	bySize := int64(r.hosts+len(r.plan.Queue)) * pauseNsPerPlanned
	byWait := (r.nowNs - r.fromNs) / pausesPerWait
	return min(bySize, byWait) / second * second
}

// probe returns the first plan up to a time that decides something although the state is unchanged.
// It returns nil if it finds none.
func (r *run) probe(untilNs int64) (*scheduler.Result, error) {
	stepNs := max(r.pauseNs(), second)
	for distanceNs := firstProbeNs; len(r.plan.Queue) > 0; distanceNs *= 2 {
		quietNs := r.plan.NowNs
		atNs := quietNs + min(max(distanceNs, stepNs), untilNs-quietNs)/stepNs*stepNs
		if atNs <= quietNs {
			break
		}
		plan := r.planAt(atNs)
		if len(plan.Commands) > 0 {
			return r.bisect(plan, stepNs)
		}
		r.plan = plan
		if err := r.pause(); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// bisect returns the first plan after the latest one that decides something, to within a step.
// decisive is such a plan for a later time.
func (r *run) bisect(decisive *scheduler.Result, stepNs int64) (*scheduler.Result, error) {
	for {
		steps := (decisive.NowNs - r.plan.NowNs) / stepNs
		if steps <= 1 {
			return decisive, nil
		}
		if plan := r.planAt(r.plan.NowNs + steps/2*stepNs); len(plan.Commands) > 0 {
			decisive = plan
		} else {
			r.plan = plan
		}
		if err := r.pause(); err != nil {
			return nil, err
		}
	}
}
