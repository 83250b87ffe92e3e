package client

import (
	"cmp"
	"context"
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// The calls of this file act on an answer of FindJob: a job of any kind, or one task or replica.
// They keep to its generation, so they never affect a later job with the same name.

// FoundName returns the full name of the job, task or replica that FindJob has found.
func FoundName(found *musterv1.FindJobResponse) string {
	return cmp.Or(found.GetPart().GetWorld(), found.GetJob().GetJob())
}

// FoundOutcome reports whether the job, task or replica that FindJob has found has ended for good.
// If so, the code is that of `muster wait`: 0 if it has completed.
func FoundOutcome(found *musterv1.FindJobResponse) (code uint32, ended bool) {
	status, code := found.GetJob().GetStatus(), found.GetJob().GetExitCode()
	if part := found.GetPart(); part != nil {
		status, code = part.Status, part.ExitCode
	}
	return code, hasEnded(&musterv1.WorldView{Condition: &musterv1.Condition{Status: status}})
}

func (c *Cluster) findAgain(ctx context.Context, found *musterv1.FindJobResponse) (*musterv1.FindJobResponse, error) {
	return c.FindJob(ctx, &musterv1.FindJobRequest{Name: FoundName(found), Generation: found.GetJob().GetGeneration()})
}

// WaitEnd waits until a job, task or replica has ended for good. Its failure is no error: see
// FoundOutcome. The result is the answer that was read last, also with an error.
func (c *Cluster) WaitEnd(ctx context.Context, found *musterv1.FindJobResponse) (*musterv1.FindJobResponse, error) {
	for pause := newWait(); ; {
		now, err := c.findAgain(ctx, found)
		if err == nil {
			found = now
			if _, ended := FoundOutcome(found); ended {
				return found, nil
			}
		} else if ctx.Err() == nil {
			return found, err
		}
		if ctx.Err() != nil || pause.wait(ctx) != nil {
			return found, waitError(fmt.Errorf("%s has not ended", FoundName(found)), contextError(ctx))
		}
	}
}

// CancelJob stops a job, task or replica, and reports false if that had ended before. A task that
// waits for its turn never runs. how may be nil. The call does not wait for the end: see WaitEnd.
func (c *Cluster) CancelJob(ctx context.Context, found *musterv1.FindJobResponse, how *musterv1.ChangeJobRequest_Stop) (bool, error) {
	found, err := c.findAgain(ctx, found)
	if _, ended := FoundOutcome(found); ended || err != nil {
		return false, err
	}
	job, name := found.GetJob(), FoundName(found)
	req := &musterv1.StopRequest{Worlds: []string{name}, Reason: how.GetReason(), ProcTimeoutNs: how.GetProcTimeoutNs()}
	if job.GetKind() == musterv1.JobSummary_KIND_WORLD {
		req.Generation = job.GetGeneration()
	} else if found.Part == nil {
		stop := &musterv1.ChangeJobRequest_Stop_{Stop: cmp.Or(how, &musterv1.ChangeJobRequest_Stop{})}
		_, err := c.ChangeJob(ctx, &musterv1.ChangeJobRequest{Job: name, Generation: job.GetGeneration(), Change: stop})
		return err == nil, err
	}
	answer, err := c.Stop(ctx, req)
	if err != nil {
		return false, err
	}
	for _, world := range answer.GetWorlds() {
		if world.Result == musterv1.WorldStop_RESULT_STOPPING || world.Result == musterv1.WorldStop_RESULT_ENDED {
			return true, nil
		}
	}
	found, err = c.findAgain(ctx, found)
	if _, ended := FoundOutcome(found); ended || err != nil {
		return false, err
	}
	return false, fmt.Errorf("cannot cancel %s: it is not running, and its job may still start it; cancel job %s", name, job.GetJob())
}

// Repeated is the result of RepeatJob.
type Repeated struct {
	// Generation is the generation of the job that runs now.
	Generation uint64
	// Tasks is the number of an array's tasks that run again. It may be 0.
	Tasks uint32
}

// RepeatJob submits an ended job once more, with its settings and its environment. Of an array, it
// runs the tasks again that have failed or were stopped, also while others still run.
func (c *Cluster) RepeatJob(ctx context.Context, found *musterv1.FindJobResponse) (Repeated, error) {
	return c.RepeatJobWithLogins(ctx, found, nil)
}

// RepeatJobWithLogins is RepeatJob with new logins for the registries of the job's images. They
// have no effect on the job of another owner.
func (c *Cluster) RepeatJobWithLogins(
	ctx context.Context, found *musterv1.FindJobResponse, logins []*musterv1.ImageLogin,
) (Repeated, error) {
	found, err := c.findAgain(ctx, found)
	if err != nil {
		return Repeated{}, err
	}
	job, why := found.GetJob(), ""
	switch _, ended := FoundOutcome(found); {
	case job.GetOnlyHistory():
		why = "only its record in the history is left, which lacks its settings; submit it anew"
	case found.Part != nil:
		why = "it is only a part of a job; name job " + job.GetJob()
	case job.GetKind() == musterv1.JobSummary_KIND_ARRAY:
		retry := &musterv1.ChangeJobRequest_Retry_{Retry: &musterv1.ChangeJobRequest_Retry{}}
		answer, err := c.ChangeJob(ctx, &musterv1.ChangeJobRequest{Job: job.Job, Generation: job.Generation, Change: retry, ImageLogins: logins})
		return Repeated{answer.GetGeneration(), answer.GetAffected()}, err
	case !ended:
		why = "it has not ended; wait for it, or cancel it"
	case job.GetKind() == musterv1.JobSummary_KIND_WORLD:
		req := &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: job.Job}, Again: true, EndedGeneration: job.Generation}
		req.ImageLogins = logins
		answer, err := write(ctx, c, "run again", &req.Meta, rpc(newSystem, systemService.UpsertWorld, req))
		return Repeated{Generation: answer.GetGeneration()}, err
	default:
		again := &musterv1.ChangeJobRequest_Again_{Again: &musterv1.ChangeJobRequest_Again{}}
		answer, err := c.ChangeJob(ctx, &musterv1.ChangeJobRequest{Job: job.Job, Generation: job.Generation, Change: again, ImageLogins: logins})
		return Repeated{Generation: answer.GetGeneration()}, err
	}
	return Repeated{}, fmt.Errorf("cannot run %s again: %s", FoundName(found), why)
}
