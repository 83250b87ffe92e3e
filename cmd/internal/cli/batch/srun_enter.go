package batch

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/cli/attend"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/environ"
)

// This file lets srun enter a job from outside, through an exec: see batchnode/visit.go.

// runFromOutside runs the step in the job with an id.
func (k *call) runFromOutside(id string) error {
	return k.Wait(k.cmd, func(ctx, requestCtx context.Context, cluster *client.Cluster) error {
		row, err := findRunning(requestCtx, cluster, id)
		if err != nil {
			return fmt.Errorf("%w %.80s: %w", errNoAllocation, id, err)
		}
		k.lease, err = attend.Take(k.Globals, k.cmd, cluster)
		// A step also works without a lease. If the caller lacks a right, its exec says which.
		mayGoOn := client.RefusalOf(err) != nil && !errors.Is(err, context.DeadlineExceeded)
		if err != nil && !mayGoOn {
			return fmt.Errorf("%w %s: %w", errNoStep, id, err)
		}
		defer k.lease.Close()
		visit, err := k.enter(ctx, cluster, row.worlds[0].World)
		if err != nil {
			return fmt.Errorf("%w %s: %w", errNoStep, id, err)
		}
		defer visit.Close()
		if !visit.HasID(row.id()) { // an exec knows only the name, which a new job may have taken
			return fmt.Errorf("%w %s: %w", errNoStep, id, errJobOver)
		}
		if !visit.HasID(os.Getenv("SLURM_JOB_ID")) {
			forgetEnclosingJob()
		}
		return withExitCode(k.runStep(visit, os.Environ()))
	})
}

// These are the words of Slurm's srun.
const (
	errNoAllocation slurm.Message = "Unable to confirm allocation for job"
	errNoStep       slurm.Message = "Unable to create step for job"
	errJobOver      slurm.Message = "Job/step already completing or completed"
)

// findRunning returns the row of a job or an element that runs. It has one world.
func findRunning(ctx context.Context, cluster *client.Cluster, text string) (*jobRow, error) {
	id, err := parseJobID(text)
	if err != nil {
		return nil, err
	}
	query := jobQuery{ids: []jobID{id}, details: true, endedWithin: unlimited}
	rows, err := query.read(ctx, cluster)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, fmt.Errorf("%w; 'squeue --me' lists your jobs", slurm.ErrNoJob)
	}
	switch row := rows[0]; {
	case len(rows) > 1 || len(row.indexes) > 1:
		return nil, fmt.Errorf("it is an array; name one element, as %d_INDEX", row.job.Generation)
	case row.state == statePending:
		return nil, fmt.Errorf("%w; see 'muster explain %s'", slurm.ErrPending, row.job.Job)
	case row.state.hasEnded() || len(row.worlds) == 0:
		return nil, errJobOver
	case len(row.worlds) > 1:
		return nil, fmt.Errorf("only a job of sbatch, salloc or srun has steps; use 'muster exec %s'", row.worlds[0].World)
	default:
		return row, nil
	}
}

// enter begins a visit to a world that has hosts. It waits while the nodes start, and while the
// caller has as many execs as it may. ctx bounds only that.
func (k *call) enter(ctx context.Context, cluster *client.Cluster, world string) (*batchnode.Visit, error) {
	const firstPause, maxPause = 2 * time.Millisecond, time.Second
	start := &musterv1.ExecStart{World: world, Command: [][]byte{[]byte(batchnode.VisitCommand)}, Lease: k.lease.ID()}
	mayNote := !k.given.Has("quiet")
	began := time.Now()
	for {
		requestCtx, cancel := context.WithTimeout(ctx, k.Timeout)
		running, err := cluster.Exec(requestCtx, start)
		cancel()
		if err == nil {
			return batchnode.BeginVisit(ctx, &execTunnel{exec: running, cluster: cluster, start: start})
		}
		refusal := client.RefusalOf(err)
		isStarting := refusal.GetDetail().GetCode() == musterv1.Detail_CODE_RANK_NOT_STARTED
		// An exec that was lost with its leader may be repeated, since a visit alone runs nothing.
		mayBeElection := client.OutcomeUnknown(err) && time.Since(began) < k.Timeout
		pause := min(firstPause+time.Since(began)/10, maxPause)
		switch {
		case refusal.GetReason() == musterv1.Reason_REASON_FULL:
			pause = maxPause
		case refusal.GetReason() == musterv1.Reason_REASON_NOT_ALLOWED:
			return nil, fmt.Errorf("%w: %w", slurm.ErrDenied, err)
		case !isStarting && !mayBeElection:
			return nil, err
		}
		if pause == maxPause && mayNote {
			mayNote = false
			k.notef("step creation temporarily disabled, retrying (%v)", err)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, err
		}
	}
}

// variablesToBring returns the variables that a step from outside takes along: those that sbatch
// would export, and those that --export names. The caller's credentials are never among them.
func variablesToBring(env []string, export string) (brought []string) {
	portable := client.Exportable(env)
	named := slurm.ParseExport(export, lookUpIn(env)).Named
	for _, pair := range env {
		name, _, _ := strings.Cut(pair, "=")
		value, isPortable := portable[name]
		_, isNamed := named[name]
		switch {
		case environ.Credentials.Has(name):
		case isPortable:
			brought = append(brought, name+"="+value)
		case isNamed, passedOn.Has(name), name == "HOME", name == "TMPDIR":
			brought = append(brought, pair)
		}
	}
	return brought
}
