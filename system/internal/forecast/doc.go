// Package forecast tells when waiting jobs will start.
//
// It states no rule of scheduling. It copies the pool, assumes when each job ends, and runs the
// real state machine and the real scheduler forward:
//
//	state ── Take ──> Snapshot ── Run ──> Forecast
//	                               │
//	                 fsm.Rehearsal ⇄ scheduler.Replan
//
// So quotas, preemption, arrays, roles, dependencies, holds and drains act as in the cluster. Only
// Take needs the state's lock. Run is a function of the Snapshot, without a clock or randomness.
//
// A forecast has two runs, and both assume that no job arrives and that nothing fails:
//
//	expected   each job runs as long as similar jobs have (fsm/view_run_times.go), but not beyond
//	           its limit; without similar jobs it uses its whole limit
//	late       each job uses its whole limit, and all its requeues
//
// In both, a job completes when its time is over, and a job without an assumed end runs for ever.
// A job that is canceled, preempted or requeued keeps its hosts until its grace ends.
//
// A start stays unknown if the run does not reach it: behind a job that runs for ever, behind a
// hold, beyond the Horizon, or after the run has used its budget. Time only moves forward, so the
// budget goes to the jobs that start first. A run also ends soon after each job and each existing
// world has its start, so that a long array does not delay the forecasts of all others.
//
// # Files
//
//	forecast.go   snapshots, results, and the rule for the score
//	run.go        one run: its rehearsal, its plans and its budget
//	agenda.go     the ends and timers ahead, and when the scheduler plans
//	stays.go      which world has which hosts, and until when
//	trial.go      the forecast for a job that has not been submitted
package forecast
