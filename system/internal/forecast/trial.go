package forecast

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// Trial is the forecast for a job that has not been submitted.
type Trial struct {
	// Refusal is set if the cluster would refuse the job. Then no other field is set.
	Refusal *musterv1.Refusal
	NowNs   int64
	Times
	// Cut is true if a run has used its budget before the job has started.
	Cut bool
	// Hosts are the names of its first hosts in the late run, or else in the expected one.
	Hosts []string

	// These are only set if the job does not start at once. ShorterLimitNs is the longest time limit
	// in whole minutes with which it would, or 0. StartsPreemptible is true if it would as a
	// preemptible job.
	ShorterLimitNs    int64
	StartsPreemptible bool

	// These tell why the job waits. They describe the moment after its submission.
	Job   *musterv1.JobSummary
	Roles []fsm.FutureRole  // those that wait outside the queue
	Plan  *scheduler.Result // nil if the cluster does not schedule
	Index int               // of its first world in Plan.Queue, or -1
	// Ended is its last summary, if it ends in the expected run before it has started.
	Ended *musterv1.JobSummary
}

// Try is Run for a snapshot of TakeWith. It has a smaller budget, and ends when the job starts.
func Try(snapshot *Snapshot, pace func() error) (_ *Trial, err error) {
	defer keepPanic(&err)
	t := &Trial{NowNs: snapshot.nowNs}
	expected, late, err := runBoth(snapshot, budgetOfTrial, pace, func(r *run) error {
		t.notePresent(r)
		return t.advise(r)
	})
	if err != nil {
		return nil, err
	}
	if refusal := expected.rehearsal.Submitted.GetRefusal(); refusal != nil {
		return &Trial{Refusal: refusal}, nil
	}
	t.Times = Times{ExpectedNs: expected.stays.startOf[expected.target], LateNs: late.stays.startOf[late.target]}
	t.Cut = expected.isCut || late.isCut
	if t.ExpectedNs == 0 && expected.rehearsal.HasEnded(expected.target) {
		t.Ended = expected.rehearsal.Summary(expected.target)
	}
	t.Hosts = late.hostsOfTarget()
	if len(t.Hosts) == 0 {
		t.Hosts = expected.hostsOfTarget()
	}
	return t, nil
}

// notePresent keeps what the cluster would know about the job at once.
func (t *Trial) notePresent(r *run) {
	t.Job, t.Plan, t.Index = r.rehearsal.Summary(r.target), r.plan, -1
	if r.plan != nil {
		t.Roles = r.rehearsal.State.UnstartedRoles(t.Job.GetJob(), r.target)
		t.Index = r.indexInQueue(r.target)
	}
}

// withoutContent returns a copy of a submission, which may be nil, without the parts that the
// leader would have to encrypt or store first.
func withoutContent(submit *musterv1.Command) *musterv1.Command {
	if submit == nil {
		return nil
	}
	submit = proto.CloneOf(submit)
	specs := []*musterv1.WorldSpec{submit.GetUpsertWorld().GetSpec()}
	if job := submit.GetSubmitJob().GetSpec(); job != nil {
		job.Environment = nil
		for _, role := range job.Roles {
			specs = append(specs, role.GetWorld())
		}
	}
	for _, spec := range specs {
		if spec.GetExec() != nil {
			spec.Environment, spec.Upload, spec.Exec.Secrets = nil, nil, nil
		}
	}
	return submit
}

// hostsOfTarget returns the sorted names of the hosts on which the submitted job starts. For an
// array they are those of its first task.
func (r *run) hostsOfTarget() (names []string) {
	for _, stay := range r.stays.all {
		if stay.Job != r.target || stay.StartNs != r.stays.startOf[r.target] {
			continue
		}
		for _, place := range stay.Places {
			h, _ := r.rehearsal.State.PoolHost(place.Host)
			names = append(names, h.Name)
		}
		if stay.Record.Replica.GetIsTask() {
			break
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// advise finds the changes with which the submitted job would start at once. Each attempt costs one
// plan.
func (t *Trial) advise(r *run) error {
	if r.plan == nil || r.stays.startOf[r.target] != 0 {
		return nil
	}
	var worlds []fsm.PoolWorld
	for _, waiting := range r.plan.Queue {
		if rec := waiting.Record(); jobOf(rec) == r.target {
			w, _ := r.rehearsal.State.PoolWorld(rec.Generation)
			worlds = append(worlds, w)
		}
	}
	if len(worlds) == 0 { // it waits for something else than hosts
		return nil
	}
	t.StartsPreemptible = r.startsWith(worlds, func(spec *musterv1.WorldSpec) { spec.Preemptible = true })

	// A limit must leave time before its warning.
	const minute = int64(time.Minute)
	least, most := int64(1), int64(0)
	for _, w := range worlds {
		least = max(least, w.Record.Spec.GetWarn().GetBeforeNs()/minute+1)
		most = max(most, cmp.Or(w.Record.Spec.TimeLimitNs, int64(Horizon))/minute)
	}
	// In a full pool not even the least limit helps, so that comes first. Bisection follows.
	for minutes := least; least <= most; minutes = (least + most) / 2 {
		limitNs := minutes * minute
		shorten := func(spec *musterv1.WorldSpec) { spec.TimeLimitNs = min(cmp.Or(spec.TimeLimitNs, limitNs), limitNs) }
		if r.startsWith(worlds, shorten) {
			t.ShorterLimitNs, least = limitNs, minutes+1
		} else {
			most = minutes - 1
		}
		if err := r.pause(); err != nil {
			return err
		}
	}
	return nil
}

// startsWith reports whether one of some waiting worlds would get hosts at once after a change of
// their specs. It leaves the pool as it was.
func (r *run) startsWith(worlds []fsm.PoolWorld, change func(*musterv1.WorldSpec)) bool {
	isChanged := map[uint64]bool{}
	for _, w := range worlds {
		w.Record = proto.CloneOf(w.Record)
		change(w.Record.Spec)
		r.pool.SetWorld(w.Record.Generation, w)
		isChanged[w.Record.Generation] = true
	}
	plan := r.planAt(r.nowNs)
	for _, w := range worlds {
		r.pool.SetWorld(w.Record.Generation, w)
	}
	isOfChanged := func(p *musterv1.Place) bool { return isChanged[p.GetGeneration()] }
	return slices.ContainsFunc(plan.Commands, func(c *musterv1.Command) bool {
		return isOfChanged(c.GetPlace()) || slices.ContainsFunc(c.GetPlaceGang().GetPlaces(), isOfChanged)
	})
}
