package heal

import (
	"context"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// TrainingStandby does the same as Training with --standby. It kills when both ranks have a parked
// process, and all rounds share one job.
func TrainingStandby(ctx context.Context, muster string, rounds int) (r Result, err error) {
	spec := restarted(trainer)
	spec.Exec.Program, spec.Exec.Standby = python, true
	return r, onCluster(ctx, muster, 1, 0, trainers, spec, func(ctx context.Context, j *job) (err error) {
		r, err = Measure(rounds, func() (time.Duration, error) {
			if err := j.awaitParked(ctx); err != nil {
				return 0, err
			}
			return j.heal(ctx, 1, j.killOne)
		})
		return err
	})
}

// awaitParked waits until the host has reported a parked process for each rank. That process
// follows the imports of the rank, so a report from before the first step would prove nothing.
func (j *job) awaitParked(ctx context.Context) error {
	const reportAge = 3 * time.Second
	earliest := time.Now().Add(reportAge)
	return j.Await(ctx, "parked processes", func(ctx context.Context) (bool, error) {
		answer, err := j.Client.Cluster().View(ctx, &musterv1.ViewRequest{Worlds: []string{world}})
		if err != nil || len(answer.GetWorlds()) == 0 || time.Now().Before(earliest) {
			return false, err
		}
		return !slices.ContainsFunc(answer.Worlds[0].GetProcs(), func(p *musterv1.ProcView) bool {
			return p.GetUsage().GetStandby().GetState() != musterv1.Standby_STATE_PARKED
		}), nil
	})
}
