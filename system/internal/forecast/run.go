package forecast

import (
	"cmp"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// work estimates processor time in microseconds. A run counts work instead of reading a clock, so
// its result does not depend on the machine.
type work int

const (
	// budgetOfRun bounds each of the two runs of a forecast, and budgetOfTrial those of a trial. To
	// load the rehearsal comes in addition.
	budgetOfRun   work = 2_200_000
	budgetOfTrial work = budgetOfRun / 5
	// A run that has all wanted starts goes on until it has done this much work, and more for each
	// host. That serves the timeline, and the tasks of arrays that have no world yet.
	spareWork, spareWorkOfHost work = 30_000, 2000
	// workPerPace is the work between two calls of pace.
	workPerPace work = 1000

	// A plan and an entry cost a fixed amount, and more for each thing that they visit.
	workOfPlan, workOfPlanned  work = 10, 1
	workOfEntry, workOfChanged work = 10, 100
	workOfRank                 work = 2
)

// run plays the leader of a rehearsal.
type run struct {
	rehearsal *fsm.Rehearsal
	pool      *scheduler.Pool
	plan      *scheduler.Result // the latest; nil if there is nothing to plan
	agenda    agenda
	stays     *stays
	hosts     int

	fromNs, nowNs int64
	// target is the generation of the submitted job, whose start ends the run; 0 without one.
	target uint64
	// wanted has the generations of the jobs and worlds that may still lack a start, in rising order.
	// mayRun is the latest of them that was found to suit the hosts.
	wanted []uint64
	mayRun uint64

	budget, spent, paced work
	pace                 func() error
	isCut                bool
	isOver               bool // it has reached the horizon
}

// beginRun loads a rehearsal, and makes the decisions that are due at once. runTimes is nil for the
// late run.
func beginRun(snapshot *Snapshot, runTimes runTimes, budget work, pace func() error) (*run, error) {
	rehearsal, err := snapshot.outline.Rehearse(snapshot.nowNs)
	if err != nil {
		return nil, err
	}
	s, submitted := rehearsal.State, rehearsal.Submitted
	everything := scheduler.Everything(s)
	r := &run{
		rehearsal: rehearsal,
		pool:      scheduler.NewPool(),
		stays:     newStays(snapshot, runTimes, s.Settings()),
		hosts:     len(everything.Hosts),
		fromNs:    snapshot.nowNs,
		nowNs:     snapshot.nowNs,
		target:    cmp.Or(submitted.GetUpsertWorld().GetGeneration(), submitted.GetSubmitJob().GetGeneration()),
		budget:    budget,
		pace:      pace,
	}
	r.follow(fsm.Effects{Pool: everything, Timers: slices.Collect(s.OtherTimers())})
	for _, atNs := range rehearsal.Dates() {
		r.agenda.add(appointment{atNs: atNs})
	}
	r.stays.hasBegun = true
	r.spent = 0
	if submitted.GetRefusal() != nil {
		return r, nil
	}
	for generation, job := range rehearsal.Waiting() {
		if r.target == 0 {
			r.wanted = append(r.wanted, generation)
		} else if job == r.target {
			r.wanted = []uint64{job}
		}
	}
	slices.Sort(r.wanted)
	r.plan = snapshot.earlier
	return r, r.decide(r.planAt(r.nowNs))
}

// finish lets time pass until nothing is left to forecast, or the budget is used.
func (r *run) finish() error {
	for r.isOpen() {
		if r.spent >= r.budget {
			r.isCut = true
			return nil
		}
		more, err := r.advance()
		if err == nil {
			err = r.pause()
		}
		if err != nil || !more {
			r.isOver = true
			return err
		}
	}
	return nil
}

// isOpen reports whether a start may still follow that the caller wants to know.
func (r *run) isOpen() bool {
	if !r.hasWaiting() {
		return false
	}
	hasSpareWork := r.target == 0 && r.spent < spareWork+spareWorkOfHost*work(r.hosts)
	return hasSpareWork || r.lacksWantedStart()
}

// hasWaiting reports whether anything has yet to get hosts.
func (r *run) hasWaiting() bool {
	if r.plan == nil {
		return false
	}
	for range r.rehearsal.Waiting() {
		return true
	}
	return len(r.plan.Queue) > 0
}

// lacksWantedStart shortens wanted until its last job or world can still get its start. The latest
// submission tends to start last, so most calls look at only one.
func (r *run) lacksWantedStart() bool {
	for ; len(r.wanted) > 0; r.wanted = r.wanted[:len(r.wanted)-1] {
		generation := r.wanted[len(r.wanted)-1]
		if r.stays.startOf[generation] != 0 || r.rehearsal.HasEnded(generation) {
			continue
		}
		if generation == r.mayRun || !r.isImpossible(generation) {
			r.mayRun = generation
			return true
		}
	}
	return false
}

// isImpossible reports whether a job or world is in the queue, and no host could ever run it.
func (r *run) isImpossible(generation uint64) bool {
	i := r.indexInQueue(generation)
	if i < 0 {
		return false
	}
	r.spent += workOfPlan + workOfPlanned*work(r.hosts+i)
	why, _ := r.plan.WhyImpossible(i)
	return why != ""
}

// indexInQueue returns where the latest plan has a world, or the first world of a job; else -1.
func (r *run) indexInQueue(generation uint64) int {
	for i := range r.plan.Queue {
		if rec := r.plan.Queue[i].Record(); rec.Generation == generation || jobOf(rec) == generation {
			return i
		}
	}
	return -1
}

// planAt returns the plan for a time. It changes nothing, so it also serves to look ahead.
func (r *run) planAt(atNs int64) *scheduler.Result {
	s := r.rehearsal.State
	r.pool.AddUsage(nil, s.WallMs()+atNs/millisecond-s.ClockNs()/millisecond) // usage fades by the day
	plan := scheduler.Replan(r.pool, atNs, r.plan)
	r.spent += workOfPlan + workOfPlanned*work(r.hosts+len(plan.Queue))
	return plan
}

// decide applies a plan, and then further plans for the same time until the scheduler is at rest.
func (r *run) decide(plan *scheduler.Result) error {
	for {
		r.plan, r.nowNs = plan, plan.NowNs
		r.pool.TakeChanged()
		if len(plan.Commands) == 0 {
			return nil
		}
		if err := cmp.Or(r.play(nil, plan.Commands...), r.pause()); err != nil {
			return err
		}
		hadEffect := r.pool.TakeChanged()
		if !hadEffect || r.spent >= r.budget {
			return nil
		}
		plan = r.planAt(r.nowNs)
	}
}

// play applies an entry to the rehearsal at the present time.
func (r *run) play(completed []uint64, commands ...*musterv1.Command) error {
	effects, err := r.rehearsal.Play(r.nowNs, completed, commands...)
	r.spent += workOfEntry
	r.follow(effects)
	return err
}

// follow brings the scheduler's pool, the stays and the agenda up to date.
func (r *run) follow(effects fsm.Effects) {
	s, changes := r.rehearsal.State, effects.Pool
	slices.Sort(changes.Hosts)
	slices.Sort(changes.Worlds)
	changes.Hosts, changes.Worlds = slices.Compact(changes.Hosts), slices.Compact(changes.Worlds)
	for _, generation := range changes.Worlds {
		w, _ := s.PoolWorld(generation)
		if endNs := r.stays.observe(generation, w, r.nowNs); endNs != 0 {
			r.agenda.add(appointment{atNs: endNs, completes: generation})
		}
		r.spent += workOfChanged + workOfRank*work(w.Held.Slots)
	}
	r.pool.Number = s.Number()
	for more := true; more; {
		more = r.pool.Update(s, &changes)
	}
	r.pool.AddUsage(changes.Usage, s.WallMs())
	for _, timer := range effects.Timers {
		r.await(timer)
	}
}

// pause calls pace if enough work was done since its last call.
func (r *run) pause() error {
	if r.pace == nil || r.spent-r.paced < workPerPace {
		return nil
	}
	r.paced = r.spent
	return r.pace()
}
