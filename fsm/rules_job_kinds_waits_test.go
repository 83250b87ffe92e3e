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
	musterv1 "muster/proto/muster/v1"
)

// The table of rules_job_kinds_test.go again, but each trouble strikes before the job has started.
// The job has an image. Either host a still pulls it, or a has it, and its rank waits for a peer on
// host p. No outcome depends on the restart policy.

// troublesOfPrograms cannot strike a rank that waits. wait_silent_host.txt and wait_patience.txt
// let them strike its peers.
var troublesOfPrograms = []string{"crash", "hang", "end of retention"}

// troublesOfStarts do not disturb a job that runs.
var troublesOfStarts = map[string]func(r *jobRun){
	"cordon":       func(r *jobRun) { r.do("cordon a as=root") },
	"cordoned GPU": func(r *jobRun) { r.do("cordon a gpus=0 as=root") },
	"GPU off the bus": func(r *jobRun) {
		fault := r.gpuCommand(strings.Fields("gpu a 3 79"))
		fault.Caller = root
		r.Append(r.Seal(fault))
	},
}

// outcomeOfWait returns a cell, as in jobOutcomes.
func outcomeOfWait(kind, trouble string) string {
	takesHost := !slices.Contains([]string{"time limit", "restore", "changed team", "new defaults"}, trouble)
	switch {
	case trouble == "preemption" && !slices.Contains(allocationKinds, kind):
		return "attempt 2, free, preemption, exit 0"
	case kind == "elastic" && takesHost: // only a new attempt can have another size
		return "attempt 2, free, host, exit 0"
	}
	return "attempt 1, free, no cause, exit 0"
}

func TestJobs_PayNothingWhileTheyWait(t *testing.T) {
	all := maps.Clone(troubles)
	maps.Copy(all, troublesOfStarts)
	for kind, submit := range jobKinds {
		for name, trouble := range all {
			if slices.Contains(troublesOfPrograms, name) {
				continue
			}
			for _, awaited := range []string{"image", "peer"} {
				t.Run(fmt.Sprintf("%s/%s/%s", kind, name, awaited), func(t *testing.T) {
					t.Parallel()
					outcome := runWaitingJobInTrouble(t, submit, trouble, awaited == "peer")
					assert.Equal(t, outcomeOfWait(kind, name), outcome)
				})
			}
		}
	}
}

// pulls has what the hosts of a jobRun know of the runs with an image.
type pulls struct {
	isSlow  func(host string) bool
	waiting []*pullingRun
	started int
}

type pullingRun struct {
	host     string
	order    *musterv1.Order
	hasImage bool
}

func runWaitingJobInTrouble(t *testing.T, submit []string, trouble func(*jobRun), awaitsPeer bool) string {
	r := newJobRun(t)
	r.pulls = &pulls{isSlow: func(host string) bool { return !awaitsPeer || host != "a" }}
	options := oneGPU + " image=train"
	if awaitsPeer {
		r.join("p")
		options += " shape=2 per=1 distinct"
	}
	for _, line := range submit {
		r.do(strings.ReplaceAll(line, oneGPU, options))
	}
	r.pass(time.Second)
	r.world = r.worldOnFirstGPU()
	require.NotEmpty(t, r.pulls.waiting)
	require.Zero(t, r.pulls.started)

	trouble(r)
	r.pass(5 * time.Second)
	r.pulls.isSlow = func(string) bool { return false }
	r.pass(time.Second)
	r.join("b")
	r.pass(time.Second)
	cell := r.describeFirstWorld()
	r.completeAll()
	require.NoError(t, r.roundTrip())
	return fmt.Sprintf("%s, exit %d", cell, r.summary().ExitCode)
}

// obeyWithPulls lets the hosts follow their orders, until they have nothing more to say.
func (r *jobRun) obeyWithPulls() {
	for {
		var answers []*musterv1.Answer
		pool, _ := r.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
		for _, h := range pool.Hosts {
			if slices.Contains(r.hosts, h.Name) {
				answers = slices.Concat(answers, r.advancePulls(h), r.acceptOrders(h))
			}
		}
		if len(answers) == 0 {
			return
		}
		c := r.Answers(answers...)
		c.Caller = root
		r.scheduled(r.Append(r.Seal(c)))
	}
}

func (r *jobRun) acceptOrders(h *musterv1.HostView) (answers []*musterv1.Answer) {
	for _, o := range r.State.Orders(h.Proc) {
		answers = append(answers, &musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: confirmed(o)}})
		switch stop := o.GetStopRank(); {
		case stop != nil:
			answers = append(answers, exited(stop.Proc, stop.SpawnedBy, &musterv1.Exit{Signal: 15}))
		case o.GetSpawn().Exec.GetImage() != nil:
			r.pulls.waiting = append(r.pulls.waiting, &pullingRun{host: h.Name, order: o})
		default:
			answers = append(answers, startOf(o))
		}
	}
	return answers
}

// advancePulls ends the pulls of h unless it is slow, and starts the runs that are released.
func (r *jobRun) advancePulls(h *musterv1.HostView) (answers []*musterv1.Answer) {
	released := r.State.Notices(h.Proc).GetReleased()
	r.pulls.waiting = slices.DeleteFunc(r.pulls.waiting, func(run *pullingRun) (hasStarted bool) {
		spawn := run.order.GetSpawn()
		switch {
		case run.host != h.Name || r.pulls.isSlow(h.Name):
		case !run.hasImage:
			run.hasImage = true
			answers = append(answers, fetched(h.Proc, spawn.Proc, run.order.Id))
		case slices.Contains(released, run.order.Id):
			r.requireFitToStart(h, spawn)
			r.pulls.started++
			answers = append(answers, startOf(run.order))
			return true
		}
		return false
	})
	return answers
}

func (r *jobRun) requireFitToStart(h *musterv1.HostView, spawn *musterv1.SpawnOrder) {
	require.Zero(r.t, h.Scheduling.GetState(), "a rank starts on the closed host %s", h.Name)
	for _, g := range h.Gpus {
		if g.ClosesHost || slices.Contains(spawn.Devices, g.Gpu.Device) {
			require.Empty(r.t, g.WhyOut, "a rank starts on a GPU of %s that is out", h.Name)
		}
	}
}

func startOf(o *musterv1.Order) *musterv1.Answer {
	started := &musterv1.Started{Proc: o.GetSpawn().Proc, Order: o.Id}
	return &musterv1.Answer{Body: &musterv1.Answer_Started{Started: started}}
}
