package workload

import (
	"context"
	"fmt"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// This file runs one job after the other, most of them as sbatch submits them. Each meets one event
// (batch_events.go), as a rule while it waits for its image or for a node. No program fails by
// itself, and no job has a restart to spend. So a job that is charged for an event fails.

// The situations of RunBatchJobs.
const (
	BatchCompleted    Situation = "a batch job of several nodes completed"
	BatchRequeued     Situation = "a batch job completed in a later attempt"
	GPUOutDuringPull  Situation = "a GPU went out while its rank waited for an image"
	DrainedDuringPull Situation = "a host was drained while its rank waited for an image"
	RotatedAmidNodes  Situation = "the secret was rotated between the orders of two nodes"
)

const (
	// batchJobs is the number of jobs in a run. Each has one of the fatalXids for itself.
	batchJobs = 8
	// batchJobTime is how long a job may take after its event.
	batchJobTime = 3 * time.Minute
)

// Machines is what RunBatchJobs does to hosts.
type Machines struct {
	// ReportGPU returns when the cluster has committed the news of a host.
	ReportGPU func(host string, news *musterv1.GPUNews)
	// KillAgent leaves the programs of a host running.
	KillAgent func(host string) (restart func())
}

// batchUser is the one user of RunBatchJobs, who is also the operator.
type batchUser struct {
	dice
	cfg      *Config
	machines Machines
	admin    *client.Cluster
	lostGPUs []lostGPU
}

// batchJob is a single world, or an array of two such worlds.
type batchJob struct {
	name    string
	spec    *musterv1.WorldSpec
	isArray bool
	pull    time.Duration // the longest pull of its image; 0 without one
}

// RunBatchJobs needs five hosts of eight GPUs. The cluster must be secured, and all its machines
// must have a second secret.
func RunBatchJobs(cfg Config, machines Machines) {
	c := cfg.Connect("batch-admin")
	defer c.Close()
	u := &batchUser{dice: dice{cfg.random(5000)}, cfg: &cfg, machines: machines, admin: c.Cluster()}
	rotatesAt := u.IntN(batchJobs)
	for i, xid := range u.Perm(len(fatalXids))[:batchJobs] {
		began := time.Now()
		j := u.draw(i)
		switch {
		case i == rotatesAt:
			u.submitAcrossRotation(j)
		case j.pull > 0 && u.percent(20):
			u.submit(j)
			u.drainDuringPull(j)
		default:
			u.submit(j)
			u.takeGPUOut(j, fatalXids[xid])
		}
		u.checkEnd(j, began)
	}
	u.checkLostGPUs()
}

// draw returns a job. A few are plain ones, whose ranks wait for their image in the same way.
func (u *batchUser) draw(number int) batchJob {
	j := batchJob{name: fmt.Sprint("batch-", number), isArray: u.percent(25)}
	j.spec = &musterv1.WorldSpec{
		Shape: &musterv1.Shape{Dims: []uint32{u.between(1, 3)}}, ProcsPerHost: 1, DistinctHosts: true,
		Exec:      &musterv1.Exec{Steps: u.percent(75)},
		Resources: &musterv1.Resources{Gpus: new(drawOne[uint32](u.dice, 0, 1, 1, 1, 2, 2)), MilliCpus: 1000},
	}
	if u.percent(65) { // the default of sbatch
		j.spec.Requeue = true
		j.spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL}
	}
	if u.percent(70) {
		// The number makes it an image that no host has yet.
		j.pull = u.seconds(4, 8) + time.Duration(number)
		j.spec.Exec.Image = Image{Takes: j.pull}.pinned()
	}
	return j
}

// submit creates a job with a stored script. That is an argument and not the program, for which the
// agent would make a real system call.
func (u *batchUser) submit(j batchJob) {
	exec := j.spec.Exec
	exec.Script = "job.sh"
	exec.Program = u.cfg.Program[0]
	exec.Args = append(slices.Clone(u.cfg.Program[1:]), exec.Script)
	script := Script{Steps: 3, StepTime: time.Second}
	stored := &musterv1.Environment{Variables: []byte("LANG=C\x00"), Script: []byte(script.String())}
	if j.isArray {
		insist(u.cfg, j.name, u.admin.SubmitJob, &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
			Job: j.name, Environment: stored, Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 1}}},
			Roles: []*musterv1.RoleSpec{{Name: taskRole, World: j.spec}},
		}})
		return
	}
	j.spec.World, j.spec.Environment = j.name, stored
	insist(u.cfg, j.name, u.admin.UpsertWorld, &musterv1.UpsertWorldRequest{Spec: j.spec})
}

// checkEnd waits for a job, and demands that it completes. Only one that may not run again can end
// otherwise, and only after the fault of a machine.
func (u *batchUser) checkEnd(j batchJob, began time.Time) {
	ctx, cancel := context.WithTimeout(context.Background(), batchJobTime)
	defer cancel()
	record := u.cfg.Record
	found := insist(u.cfg, j.name, u.admin.FindJob, &musterv1.FindJobRequest{Name: j.name})
	found, err := u.admin.WaitEnd(ctx, found)
	life := widened(Span{began, time.Now()}, u.cfg.Lease, 0)
	metFault := slices.ContainsFunc(record.Outages(), func(o Outage) bool { return o.Overlaps(life) })
	switch {
	case err != nil:
		record.Failf(Progress, time.Now(), []string{j.name}, "%v; it is {%v}", err, found.GetJob())
	case found.GetJob().GetStatus() == musterv1.Status_STATUS_COMPLETED:
		u.countSituations(j)
	case j.spec.Requeue || !metFault:
		record.Failf(Outcome, time.Now(), []string{j.name}, "%s has not completed; it is {%v}", j.name, found.GetJob())
	}
}

// countSituations is called for a job that has completed.
func (u *batchUser) countSituations(j batchJob) {
	for _, run := range u.cfg.Record.Runs() {
		isOfJob := run.World == j.name || run.Job == j.name
		if !isOfJob || !j.spec.Exec.Steps || run.End != Completed {
			continue
		}
		if run.Size > 1 {
			u.cfg.Record.Reach(BatchCompleted, run.World)
		}
		if run.Attempt > 1 {
			u.cfg.Record.Reach(BatchRequeued, run.World)
		}
	}
}
