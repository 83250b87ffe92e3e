package fsm_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// Each kind of job meets each kind of trouble. The job j runs on host a. The trouble strikes its
// first world, and a spare host joins. All programs that still run then complete.
//
// A new kind of job needs a row in jobKinds and in jobOutcomes. A new kind of trouble needs an
// entry in troubles, and a cell in each row.

const (
	// oneGPU is what all kinds ask for.
	oneGPU = " gpus=1"
	// everyJob has the options that all kinds share, except for allocations, whose commands lack
	// them. A hang is only reported unless the job restarts.
	everyJob    = " hang=1m preemptible" + oneGPU
	restartsJob = " restart=all max=1 restarts=instead" + everyJob
)

// jobKinds has the lines that submit each kind of job.
var jobKinds = map[string][]string{
	"plain": {"upsert j shape=2 exec restart=all max=1 as=ann" + everyJob},
	"with --after": {
		"upsert first shape=1 exec as=ann",
		"submit j after=first as=ann + main shape=2 restart=all max=1" + everyJob,
		"obey",
		"exited first/0 as=root",
	},
	"array":                  {"submit j array=0-2 atonce=2 maxfailed=1 as=ann + task restart=all max=1" + everyJob},
	"array without restarts": {"submit j array=0-2 atonce=2 maxfailed=1 as=ann + task" + everyJob},
	"roles":                  {"submit j as=ann + learner" + restartsJob + " + actor" + restartsJob},
	"elastic":                {"upsert j shape=2 per=1 exec elastic=1:2 restart=all max=1 as=ann" + everyJob},
	"batch":                  {"upsert j shape=2 per=1 exec steps may-requeue restart=all max=0 as=ann" + everyJob},
	// To the state, a shell is a world of one rank that never restarts.
	"shell": {"upsert j shape=1 exec as=ann" + everyJob},
	// An allocation is a batch job that never restarts, and is not preemptible.
	"salloc":    {"upsert j shape=2 per=1 exec steps as=ann" + oneGPU},
	"lone srun": {"upsert j shape=1 per=1 exec steps as=ann" + oneGPU},
}

// troubles has what can happen to a job. W stands for its first world.
var troubles = map[string]func(r *jobRun){
	"crash": func(r *jobRun) { r.do("exited W/0 code=3 as=root") },
	"hang": func(r *jobRun) {
		r.pass(2 * time.Minute)
		r.do("progress W/0 step=1 age=1m stall=waiting as=root")
	},
	"lost host": func(r *jobRun) {
		r.hosts = r.hosts[1:]
		r.pass(time.Minute)
		r.do("expire host:a")
	},
	"failed GPU": func(r *jobRun) {
		fault := r.gpuCommand(strings.Fields("gpu a 0 48"))
		fault.Caller = root
		r.Append(r.Seal(fault))
		if r.pulls == nil {
			r.do("exited W/0 code=3 as=root")
		}
	},
	"drain":          func(r *jobRun) { r.do("drain a all=yes as=root") },
	"planned drain":  func(r *jobRun) { r.planDrain("") },
	"backfill drain": func(r *jobRun) { r.planDrain("backfill=yes") }, // no job ends in time
	"preemption":     func(r *jobRun) { r.do("upsert urgent shape=1 exec gpus=4 priority=5 as=root") },
	"time limit":     func(r *jobRun) { r.pass(11 * time.Hour) },
	// The host no longer has the programs that ran at the save.
	"restore": func(r *jobRun) {
		hello := fmt.Sprintf("hello host:a order=%d features=%s as=root", r.State.Number(), tableFeatures)
		r.do("save A", "restore A", "join host:a resumes as=root"+tableHost, hello)
	},
	"changed team": func(r *jobRun) { r.do("team red default-time=1s max-time=1s as=root") },
	"new defaults": func(r *jobRun) { r.do("team red cpus-per-gpu=8 memory-per-cpu=4 as=root") }, // no host has those
	"end of retention": func(r *jobRun) {
		for r.summary().EndedUnixMs == 0 {
			r.do("exited W/0 code=3 as=root")
			r.pass(5 * time.Second)
			r.pass(time.Minute)
		}
		r.outlastsRetention = true
	},
}

// jobOutcomes has a cell for each kind of job and trouble. The cell has the attempts of the first
// world, the charge, the fault in its last cause, and the exit code of the job. The charge is the
// restarts that it has used, or that its array has given up.
var jobOutcomes = map[string]map[string]string{
	"plain": {
		"crash":            "attempt 2, pays 1, program, exit 0",
		"hang":             "attempt 2, pays 1, program, exit 0",
		"lost host":        "attempt 2, free, host, exit 0",
		"failed GPU":       "attempt 2, free, host, exit 0",
		"drain":            "attempt 2, free, host, exit 0",
		"planned drain":    "attempt 2, free, host, exit 0",
		"backfill drain":   "attempt 2, free, host, exit 0",
		"preemption":       "attempt 2, free, preemption, exit 0",
		"time limit":       "attempt 1, free, time_limit, exit 124",
		"restore":          "attempt 2, free, host, exit 0",
		"changed team":     "attempt 1, free, no cause, exit 0",
		"new defaults":     "attempt 1, free, no cause, exit 0",
		"end of retention": "attempt 2, pays 1, program, exit 3",
	},
	"with --after": {
		"crash":            "attempt 2, pays 1, program, exit 0",
		"hang":             "attempt 2, pays 1, program, exit 0",
		"lost host":        "attempt 2, free, host, exit 0",
		"failed GPU":       "attempt 2, free, host, exit 0",
		"drain":            "attempt 2, free, host, exit 0",
		"planned drain":    "attempt 2, free, host, exit 0",
		"backfill drain":   "attempt 2, free, host, exit 0",
		"preemption":       "attempt 2, free, preemption, exit 0",
		"time limit":       "attempt 1, free, time_limit, exit 124",
		"restore":          "attempt 2, free, host, exit 0",
		"changed team":     "attempt 1, free, no cause, exit 0",
		"new defaults":     "attempt 1, free, no cause, exit 0",
		"end of retention": "attempt 2, pays 1, program, exit 3",
	},
	"array": {
		"crash":            "attempt 2, pays 1, program, exit 0",
		"hang":             "attempt 2, pays 1, program, exit 0",
		"lost host":        "attempt 2, free, host, exit 0",
		"failed GPU":       "attempt 2, free, host, exit 0",
		"drain":            "attempt 2, free, host, exit 0",
		"planned drain":    "attempt 2, free, host, exit 0",
		"backfill drain":   "attempt 2, free, host, exit 0",
		"preemption":       "attempt 2, free, preemption, exit 0",
		"time limit":       "attempt 1, gave up, time_limit, exit 124",
		"restore":          "attempt 2, free, host, exit 0",
		"changed team":     "attempt 1, free, no cause, exit 0",
		"new defaults":     "attempt 1, free, no cause, exit 0",
		"end of retention": "attempt 2, pays 1, program, exit 3",
	},
	"array without restarts": {
		"crash":            "attempt 1, gave up, program, exit 3",
		"hang":             "attempt 1, free, no cause, exit 0",
		"lost host":        "attempt 1, free, host, exit 93",
		"failed GPU":       "attempt 1, free, host, exit 93",
		"drain":            "attempt 1, free, host, exit 93",
		"planned drain":    "attempt 1, free, host, exit 93",
		"backfill drain":   "attempt 1, free, host, exit 93",
		"preemption":       "attempt 2, free, preemption, exit 0",
		"time limit":       "attempt 1, gave up, time_limit, exit 124",
		"restore":          "attempt 1, free, host, exit 93",
		"changed team":     "attempt 1, free, no cause, exit 0",
		"new defaults":     "attempt 1, free, no cause, exit 0",
		"end of retention": "attempt 1, gave up, program, exit 3",
	},
	"roles": {
		"crash":            "attempt 2, pays 1, program, exit 0",
		"hang":             "attempt 2, pays 1, program, exit 0",
		"lost host":        "attempt 2, free, host, exit 0",
		"failed GPU":       "attempt 2, free, host, exit 0",
		"drain":            "attempt 2, free, host, exit 0",
		"planned drain":    "attempt 2, free, host, exit 0",
		"backfill drain":   "attempt 2, free, host, exit 0",
		"preemption":       "attempt 2, free, preemption, exit 0",
		"time limit":       "attempt 1, free, time_limit, exit 124",
		"restore":          "attempt 2, free, host, exit 0",
		"changed team":     "attempt 1, free, no cause, exit 0",
		"new defaults":     "attempt 1, free, no cause, exit 0",
		"end of retention": "attempt 2, pays 1, program, exit 3",
	},
	"elastic": {
		"crash":            "attempt 2, pays 1, program, exit 0",
		"hang":             "attempt 2, pays 1, program, exit 0",
		"lost host":        "attempt 2, free, host, exit 0",
		"failed GPU":       "attempt 2, free, host, exit 0",
		"drain":            "attempt 2, free, host, exit 0",
		"planned drain":    "attempt 2, free, host, exit 0",
		"backfill drain":   "attempt 2, free, host, exit 0",
		"preemption":       "attempt 2, free, preemption, exit 0",
		"time limit":       "attempt 1, free, time_limit, exit 124",
		"restore":          "attempt 2, free, host, exit 0",
		"changed team":     "attempt 1, free, no cause, exit 0",
		"new defaults":     "attempt 1, free, no cause, exit 0",
		"end of retention": "attempt 2, pays 1, program, exit 3",
	},
	"batch": {
		"crash":            "attempt 1, free, program, exit 3",
		"hang":             "attempt 1, free, program, exit 1",
		"lost host":        "attempt 2, free, host, exit 0",
		"failed GPU":       "attempt 2, free, host, exit 0",
		"drain":            "attempt 2, free, host, exit 0",
		"planned drain":    "attempt 2, free, host, exit 0",
		"backfill drain":   "attempt 2, free, host, exit 0",
		"preemption":       "attempt 2, free, preemption, exit 0",
		"time limit":       "attempt 1, free, time_limit, exit 124",
		"restore":          "attempt 2, free, host, exit 0",
		"changed team":     "attempt 1, free, no cause, exit 0",
		"new defaults":     "attempt 1, free, no cause, exit 0",
		"end of retention": "attempt 1, free, program, exit 3",
	},
	"shell": {
		"crash":            "attempt 1, free, program, exit 3",
		"hang":             "attempt 1, free, no cause, exit 0",
		"lost host":        "attempt 1, free, host, exit 93",
		"failed GPU":       "attempt 1, free, host, exit 93",
		"drain":            "attempt 1, free, host, exit 93",
		"planned drain":    "attempt 1, free, host, exit 93",
		"backfill drain":   "attempt 1, free, host, exit 93",
		"preemption":       "attempt 2, free, preemption, exit 0",
		"time limit":       "attempt 1, free, time_limit, exit 124",
		"restore":          "attempt 1, free, host, exit 93",
		"changed team":     "attempt 1, free, no cause, exit 0",
		"new defaults":     "attempt 1, free, no cause, exit 0",
		"end of retention": "attempt 1, free, program, exit 3",
	},
	"salloc":    allocationOutcomes,
	"lone srun": allocationOutcomes,
}

// allocationOutcomes has no second attempt.
var allocationOutcomes = map[string]string{
	"crash":            "attempt 1, free, program, exit 3",
	"hang":             "attempt 1, free, no cause, exit 0",
	"lost host":        "attempt 1, free, host, exit 93",
	"failed GPU":       "attempt 1, free, host, exit 93",
	"drain":            "attempt 1, free, host, exit 93",
	"planned drain":    "attempt 1, free, host, exit 93",
	"backfill drain":   "attempt 1, free, host, exit 93",
	"preemption":       "attempt 1, free, no cause, exit 0",
	"time limit":       "attempt 1, free, time_limit, exit 124",
	"restore":          "attempt 1, free, host, exit 93",
	"changed team":     "attempt 1, free, no cause, exit 0",
	"new defaults":     "attempt 1, free, no cause, exit 0",
	"end of retention": "attempt 1, free, program, exit 3",
}

var allocationKinds = []string{"salloc", "lone srun"}

// Only an allocation has this trouble. Its first node notices it, and cancels the job.
func TestJobs_EndWithAKilledCaller(t *testing.T) {
	killCaller := func(r *jobRun) { r.do("exited W/0 code=1 cancelled=yes as=root") }
	for _, kind := range allocationKinds {
		assert.Equal(t, "attempt 1, free, no cause, exit 1", runJobInTrouble(t, jobKinds[kind], killCaller), kind)
	}
}

func TestJobs_NeverPayForTheMachine(t *testing.T) {
	for _, kind := range slices.Sorted(maps.Keys(jobKinds)) {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			outcomes := map[string]string{}
			for name, trouble := range troubles {
				outcomes[name] = runJobInTrouble(t, jobKinds[kind], trouble)
			}
			assert.Equal(t, jobOutcomes[kind], outcomes)
		})
	}
}

const (
	tableFeatures = "gpus,image,notices,steps,unprivileged"
	tableHost     = " slots=4 devices=0,1,2,3 features=" + tableFeatures
)

// jobRun is a script with one job.
type jobRun struct {
	*script
	t                 *testing.T
	world             string   // the first world of the job
	hosts             []string // those that report
	outlastsRetention bool
	// pulls replaces the command "obey" if the job has an image.
	pulls *pulls
}

// newJobRun returns a cluster with host a.
func newJobRun(t *testing.T) *jobRun {
	s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}}
	s.Manual, s.saved = true, map[string]*file{}
	r := &jobRun{script: s, t: t}
	r.do("term aaaa", "set min-run:0s as=root", "invite ann user team=red lasting as=root", "team red default-time=10h as=root")
	r.join("a")
	return r
}

// runJobInTrouble returns a cell of jobOutcomes.
func runJobInTrouble(t *testing.T, submit []string, trouble func(*jobRun)) string {
	r := newJobRun(t)
	r.do(submit...)
	r.pass(time.Second)
	r.world = r.worldOnFirstGPU()

	trouble(r)
	r.pass(5 * time.Second)
	r.pass(time.Minute)
	r.join("b")
	r.pass(time.Minute)
	cell := r.describeFirstWorld()

	r.completeAll()
	if strings.Contains(r.summary().Reason, " tasks failed") && strings.HasPrefix(r.summary().Reason, "gave up") {
		cell = strings.Replace(cell, "free", "gave up", 1)
	}
	if r.outlastsRetention {
		r.pass(25 * time.Hour)
		r.pass(time.Second)
		require.True(t, r.summary().OnlyHistory)
	}
	require.NoError(t, r.roundTrip())
	return fmt.Sprintf("%s, exit %d", cell, r.summary().ExitCode)
}

// do plays lines of a script, and fails at a refusal.
func (r *jobRun) do(lines ...string) {
	for _, line := range lines {
		_, err := r.line("quiet " + strings.ReplaceAll(line, "W/", r.world+"/"))
		require.NoError(r.t, err, line)
	}
}

func (r *jobRun) planDrain(options string) {
	if r.pulls == nil {
		r.do("progress W/0 step=1 saved=0s as=root")
	}
	r.do("drain a in=1h as=root " + options)
	r.pass(2 * time.Hour)
}

func (r *jobRun) join(host string) {
	r.do("join host:" + host + " as=root" + tableHost)
	r.hosts = append(r.hosts, host)
}

// pass lets time pass, at the end of which the hosts report and follow their orders.
func (r *jobRun) pass(d time.Duration) {
	r.ClockNs += int64(d)
	for _, host := range r.hosts {
		r.do("report host:" + host)
	}
	r.do("tick", "due all")
	if r.pulls != nil {
		r.obeyWithPulls()
	} else {
		r.do("obey")
	}
}

func (r *jobRun) worldOnFirstGPU() string {
	pool, _ := r.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
	for _, p := range pool.Hosts[0].Places {
		if slices.Contains(p.Devices, "0") {
			return p.World
		}
	}
	require.Fail(r.t, "the job has not started")
	return ""
}

func (r *jobRun) summary() *musterv1.JobSummary {
	found, refusal := r.State.FindJob(fsm.AllRights(), &musterv1.FindJobRequest{Name: "j"})
	require.Nil(r.t, refusal)
	return found.Job
}

// describeFirstWorld returns the attempts, the charge and the fault.
func (r *jobRun) describeFirstWorld() string {
	generations := r.State.History(fsm.AllRights(), r.world).Generations
	var cause *musterv1.Cause
	for _, g := range generations {
		for _, c := range append(slices.Clone(g.World.EarlierCauses), g.World.FirstCause) {
			if c.GetNumber() > cause.GetNumber() {
				cause = c
			}
		}
	}
	fault := strings.ToLower(strings.TrimPrefix(cause.GetFault().String(), "FAULT_"))
	if cause == nil {
		fault = "no cause"
	} else if cause.Fault == musterv1.Cause_FAULT_UNSPECIFIED {
		fault = "program"
	}

	latest := generations[len(generations)-1].World
	restarts := latest.Restarts
	for _, j := range r.State.Jobs(fsm.AllRights(), &musterv1.JobsRequest{Job: "j"}).Jobs {
		for _, role := range j.Roles {
			restarts += role.Restarts
		}
	}
	charge := "free"
	if restarts > 0 {
		charge = fmt.Sprintf("pays %d", restarts)
	}
	return fmt.Sprintf("attempt %d, %s, %s", latest.Attempt, charge, fault)
}

// completeAll lets each program that runs complete after a minute, until the job has ended.
func (r *jobRun) completeAll() {
	for range 10 {
		if r.summary().EndedUnixMs != 0 {
			return
		}
		r.pass(time.Minute)
		view, _ := r.State.View(&musterv1.ViewRequest{})
		for _, w := range view.Worlds {
			if w.Condition.Status != musterv1.Status_STATUS_LIVE {
				continue
			}
			for rank := range fsm.Size(w.Spec) {
				r.do(fmt.Sprintf("exited %s/%d as=root", w.World, rank))
			}
		}
	}
	require.Fail(r.t, "the job does not end", "%v", r.summary())
}

func TestRestart_LeavesNoStopBehind(t *testing.T) {
	r := newJobRun(t)
	r.do(jobKinds["plain"]...)
	r.do("obey", "exited j/0 code=3 as=root")
	view, _ := r.State.View(&musterv1.ViewRequest{})
	stop := &musterv1.ViewStopRequest{Operation: view.Worlds[0].Stop}
	require.NotNil(t, r.State.ViewStop(fsm.AllRights(), stop))
	r.do("obey")
	r.pass(time.Hour)
	require.Nil(t, r.State.ViewStop(fsm.AllRights(), stop))
}

func TestListJobs_TheNumberOfATaskNeverMeansItsNextRun(t *testing.T) {
	r := newJobRun(t)
	r.do("submit j array=0-1 atonce=1 as=ann + task")
	numbers := &musterv1.ListJobsRequest{EndedWithinNs: int64(time.Hour)}
	for _, task := range []string{"j-0", "j-1"} {
		r.do("obey", "exited "+task+"/0 code=3 as=root")
		numbers.Generations = append(numbers.Generations, r.State.History(fsm.AllRights(), task).Generations[0].World.Generation)
	}
	tasks := func() []*musterv1.ListJobsResponse_Task {
		l, refusal := fsm.NewJobList(numbers, 0)
		require.Nil(t, refusal)
		require.False(t, r.State.ListJobs(fsm.AllRights(), l), "one step suffices")
		return l.Answer().Tasks
	}
	require.Len(t, tasks(), 2)
	r.do("job retry j as=ann")
	require.Empty(t, tasks())
}
