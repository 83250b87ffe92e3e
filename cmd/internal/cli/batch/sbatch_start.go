package batch

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"muster/cmd/internal/cli/specflags"
	"muster/cmd/internal/cli/submit"
	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	"muster/transport/client"
	"muster/transport/input"
)

// This file has the options that concern the time of a job's start: --begin and --test-only.

func (s *submission) readBegin() (err error) {
	setting, isGiven := s.given.Last("begin")
	if !isGiven {
		return nil
	}
	s.begin, err = parseBegin(setting.Value)
	if err != nil {
		return setting.Errorf("%w", err)
	}
	return nil
}

// parseBegin reads a begin time in whole seconds, as Slurm keeps it.
func parseBegin(text string) (time.Time, error) {
	begin, err := specflags.ParseBegin(text, time.Now())
	if err != nil {
		return begin, fmt.Errorf("%w; %w", slurm.ErrTime, err)
	}
	return begin.Truncate(time.Second), nil
}

// noteStart checks a request without creating its job, and notes the late start in Slurm's words.
// The job has the number 0, since any other number could come to mean a real job.
func (s *submission) noteStart(ctx context.Context, k *call, cluster *client.Cluster, r *request, placement slurm.Placement) error {
	if _, err := r.Finish(k.cmd.Context(), k.Globals, k.cmd, cluster, submit.TestOnly); err != nil {
		return err
	}
	answer, err := r.Forecast(ctx, cluster)
	if client.RefusalOf(err) != nil { // any other error only leaves the start unknown
		return err
	}
	start := lateStartOf(answer.GetForecast())
	switch {
	case start.IsZero():
		s.notef("the job is valid, and would run %d tasks on %d nodes; its start time is unknown", s.batch.Tasks, placement.Nodes)
		if why := answer.GetNote(); why != "" {
			s.notef("the job %s", render.OneLine(why))
		}
	case !s.given.Has("quiet"):
		cpus := s.size.ShareOn(placement.Nodes).CPUs * placement.Nodes
		s.notef("Job 0 to start at %s using %d processors on nodes %s in partition %s",
			formatStamp(start, ""), cpus, cmp.Or(slurm.FoldHosts(input.Entries(answer.Hosts)), null), cmp.Or(s.batch.Partition, slurm.DefaultPartition))
	}
	return nil
}
