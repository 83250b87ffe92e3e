package heal

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/bench/load"
	musterv1 "muster/proto/muster/v1"
)

const (
	// KillInterval is the length of a round in which the share of useful steps is measured.
	KillInterval = 15 * time.Second
	// calibration is how long a training runs undisturbed, to find the time of a step.
	calibration = 3 * time.Second
)

// Useful kills a rank of a training once in each KillInterval. Besides the times of Training, it
// returns the steps that were made, as a share of those without kills.
func Useful(ctx context.Context, muster string, rounds int) (Result, error) {
	spec := restarted(trainer)
	spec.Exec.Program = python
	return usefulUnderMuster(ctx, muster, rounds, spec)
}

// UsefulStandby does the same as Useful with --standby. After the first kill, no kill waits for a
// parked process.
func UsefulStandby(ctx context.Context, muster string, rounds int) (Result, error) {
	return usefulUnderMuster(ctx, muster, rounds, withStandby())
}

func usefulUnderMuster(ctx context.Context, muster string, rounds int, spec *musterv1.WorldSpec) (r Result, err error) {
	return r, onCluster(ctx, muster, 1, 0, trainers, spec, func(ctx context.Context, j *job) (err error) {
		if spec.Exec.Standby {
			if err := j.awaitParked(ctx); err != nil {
				return err
			}
		}
		t := tally{}
		if err := t.calibrate(ctx, &j.ranks); err != nil {
			return err
		}
		r, err = measure(rounds, func() (time.Duration, error) { return t.round(ctx, &j.ranks) })
		r.Useful = t.percent(r.Rounds)
		return err
	})
}

// UsefulTorchrun does the same as Useful under torchrun. A job that has not made a step by the next
// kill counts as hung. A new job replaces it, whose start is not counted.
func UsefulTorchrun(ctx context.Context, _ string, rounds int) (Result, error) {
	t, outcomes := tally{}, []time.Duration{} // 0 stands for a hang
	for len(outcomes) < rounds {
		err := underTorchrun(ctx, 1, trainers, python, trainer, func(ctx context.Context, job *ranks) error {
			err := t.calibrate(ctx, job)
			for err == nil && len(outcomes) < rounds {
				var took time.Duration
				took, err = t.round(ctx, job)
				outcomes = append(outcomes, took)
			}
			if errors.Is(err, errHung) {
				return nil
			}
			return err
		})
		if err != nil {
			return Result{}, err
		}
	}
	r, err := measure(rounds, func() (took time.Duration, err error) {
		if took, outcomes = outcomes[0], outcomes[1:]; took == 0 {
			return 0, errHung
		}
		return took, nil
	})
	r.Useful = t.percent(rounds)
	return r, err
}

// tally counts the steps of a training.
type tally struct {
	step  time.Duration // without kills
	steps int
}

func (t *tally) percent(rounds int) float64 {
	return 100 * float64(t.steps) * t.step.Seconds() / (float64(rounds) * KillInterval.Seconds())
}

func (t *tally) calibrate(ctx context.Context, job *ranks) error {
	before := len(stepsOf(job))
	if err := load.Sleep(ctx, calibration); err != nil {
		return err
	}
	steps := stepsOf(job)[before:]
	if len(steps) < 2 {
		return fmt.Errorf("the training has made %d steps in %v", len(steps), calibration)
	}
	t.step = (steps[len(steps)-1] - steps[0]) / time.Duration(len(steps)-1)
	return nil
}

// round kills a rank, and counts the steps of the KillInterval that follows. It returns how soon
// all ranks had made one.
func (t *tally) round(ctx context.Context, job *ranks) (time.Duration, error) {
	before, begun := len(stepsOf(job)), time.Now()
	end := begun.Add(KillInterval)
	if err := job.killOne(); err != nil {
		return 0, err
	}
	waiting, cancel := context.WithDeadlineCause(ctx, end, errHung)
	defer cancel()
	last, err := job.await(waiting)
	if err == nil {
		err = errors.Join(load.Sleep(ctx, time.Until(end)), job.check())
	}
	if err != nil {
		return 0, err
	}
	t.steps += len(stepsOf(job)) - before
	return last.Sub(begun), nil
}

// stepsOf returns when rank 0 has completed each step, on the monotonic clock of Python.
func stepsOf(job *ranks) (steps []time.Duration) {
	text, _ := os.ReadFile(job.path + ".steps") // calibrate reports the lack of steps
	for word := range strings.FieldsSeq(string(text)) {
		ns, _ := strconv.ParseInt(word, 10, 64)
		steps = append(steps, time.Duration(ns))
	}
	return steps
}
