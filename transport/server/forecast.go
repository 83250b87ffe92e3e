package server

import (
	"context"
	"slices"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// The leader computes forecasts only on demand. So these functions ask for them only if an answer
// has a job that waits.

func (v *jobService) ForecastJob(ctx context.Context, q *musterv1.ForecastJobRequest) (*musterv1.ForecastJobResponse, error) {
	if _, err := v.s.read(ctx, q, func(*fsm.State, fsm.Rights) {}); err != nil {
		return nil, err
	}
	resp, err := v.s.cfg.System.ForecastJob(ctx, callerOf(ctx), q)
	if err != nil {
		return nil, statusOf(err)
	}
	return resp, nil
}

// addForecasts adds its forecast to each job that waits, or has parts that do.
func (s *Server) addForecasts(ctx context.Context, pageToken string, jobs ...*musterv1.JobSummary) {
	forecastOf := s.cfg.System.Forecasts(ctx, pageToken)
	for _, job := range jobs {
		if job.GetStatus() == musterv1.Status_STATUS_PENDING || job.GetParts().GetWaiting() > 0 {
			job.Forecast = forecastOf(job.Generation, job.Job)
		}
	}
}

// addForecastsToViews is addForecasts for the views of arrays and jobs of roles.
func (s *Server) addForecastsToViews(ctx context.Context, pageToken string, jobs []*musterv1.JobView) {
	forecastOf := s.cfg.System.Forecasts(ctx, pageToken)
	waits := func(role *musterv1.RoleView) bool { return role.Waiting > 0 }
	for _, job := range jobs {
		if slices.ContainsFunc(job.Roles, waits) {
			job.Forecast = forecastOf(job.Generation, job.Job)
		}
	}
}
