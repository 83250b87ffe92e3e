package system

import (
	"context"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/internal/forecast"
	"muster/system/share"
)

// A what-if run forecasts a job that has not been submitted. It runs in its caller's goroutine, and
// shares the CPU budget of the background runs. Only one runs at a time, which bounds their memory.
// Each account has at most one call in line for that turn, so a script with many calls delays
// another person's call by one run.

const (
	// whatIfPatience is how long a what-if run may wait and compute.
	whatIfPatience = 5 * time.Second
	// everyAccount is the lane in which accounts wait for each other. No account has this name.
	everyAccount = ""
)

// ForecastJob returns when a job would start if the caller submitted it now. The error is Refused
// if the submission would be. Call it after a linearizable read.
func (s *System) ForecastJob(
	ctx context.Context, caller *musterv1.Caller, q *musterv1.ForecastJobRequest,
) (*musterv1.ForecastJobResponse, error) {
	l, err := s.admitted()
	if err != nil {
		return nil, err
	}
	share.Stand(ctx) // the budget bounds the rest of the call
	ctx, cancel := context.WithTimeout(ctx, whatIfPatience)
	defer cancel()
	defer context.AfterFunc(l.term.Context(), cancel)()

	submit := &musterv1.Command{Caller: caller, Body: &musterv1.Command_UpsertWorld{UpsertWorld: q.GetWorld()}}
	if job := q.GetJob(); job != nil {
		submit.Body = &musterv1.Command_SubmitJob{SubmitJob: job}
	}
	trial, err := l.tryInTurn(ctx, submit)
	switch {
	case l.term.Context().Err() != nil:
		return nil, ErrNotLeading
	case trial == nil && ctx.Err() != nil:
		return &musterv1.ForecastJobResponse{Cut: true, NowUnixMs: l.wallMs()}, nil
	case err != nil:
		l.log.Error("the forecast for a dry run has failed; please report it", "error", err)
		return &musterv1.ForecastJobResponse{Cut: true, NowUnixMs: l.wallMs()}, nil
	case trial.Refusal != nil:
		return nil, Refused{trial.Refusal}
	}
	return l.lastForecast().answer(trial, q.GetAdvise()), nil
}

// tryInTurn makes a what-if run when its turn has come. The trial is nil if ctx has ended before.
func (l *leadership) tryInTurn(ctx context.Context, submit *musterv1.Command) (trial *forecast.Trial, err error) {
	var team, name string
	l.state.Read(func(st *fsm.State) { team, name = share.Account(st, submit.Caller) })
	for _, lane := range []string{team + "/" + name, everyAccount} {
		leave, err := l.forecaster.whatIfs.Enter(ctx, lane, 1, 1)
		if err != nil {
			return nil, err
		}
		defer leave()
	}
	l.counts.forecastBudget.run(ctx, func(pace func() error) {
		var snapshot *forecast.Snapshot
		l.state.Read(func(st *fsm.State) { snapshot = forecast.TakeWith(st, l.clock.NowNs(), submit) })
		trial, err = forecast.Try(snapshot.After(l.planner.latest()), pace)
	})
	return trial, err
}

// answer describes a what-if run.
func (f forecasts) answer(trial *forecast.Trial, withAdvice bool) *musterv1.ForecastJobResponse {
	answer := &musterv1.ForecastJobResponse{
		Forecast:  f.describe(trial.Times, trial.NowNs),
		StartsNow: trial.ExpectedNs != 0 && trial.ExpectedNs-trial.NowNs < int64(atOnce),
		Hosts:     strings.Join(trial.Hosts, ","),
		Cut:       trial.Cut,
		Note:      noteOnTrial(trial),
		NowUnixMs: f.wallMs,
	}
	if withAdvice {
		answer.ShorterLimitNs, answer.StartsIfPreemptible = trial.ShorterLimitNs, trial.StartsPreemptible
	}
	return answer
}

// noteOnTrial says why a job cannot run or has no forecast, with the reason that a submission would
// get. It is empty for other jobs.
func noteOnTrial(trial *forecast.Trial) string {
	if note := whyRolesCannotRun(trial.Plan, trial.Roles); note != "" {
		return note
	}
	isQueued := trial.Index >= 0
	if isQueued {
		if why, _ := trial.Plan.WhyImpossible(trial.Index); why != "" {
			return cannotRun + withoutReference(why)
		}
	}
	const waits = "would wait, and its start cannot be forecast: "
	switch {
	case trial.Times != forecast.Times{} || trial.Cut:
		return ""
	case trial.Ended != nil:
		return "would end before it starts: " + trial.Ended.Reason
	case isQueued:
		return waits + withoutReference(trial.Plan.Why(trial.Index))
	}
	return waits + "it " + trial.Job.GetReason()
}
