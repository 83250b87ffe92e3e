package batch

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newSeff(c *base.Globals) *cobra.Command {
	options := func() slurm.Options { return slurm.Works("h|help v|version d|debug") }
	return newCommand(c, &cobra.Command{
		Use:   "seff JOB",
		Short: "Show a job's CPU, memory and GPU efficiency",
		Long: `Show the efficiency of a job in the format of Slurm's seff, with additional lines for GPUs. For an
array, the command shows each task that has run. To see a single task, specify it, as in 7_3.

The job is measured against the CPUs and memory that it was granted. CPU time covers the attempts since
the last requeue, except those that lost a host. Memory is the highest peak usage of any node or rank.
The GPU figures come from the job's hosts, which keep them for as long as they keep the job's output.`,
		Example: "  muster seff 7\n  muster seff 26 | tail +4",
	}, syntax{options: options}, runSeff)
}

func runSeff(k *call) error {
	if len(k.args) != 1 {
		return errors.New("give one job, as in: seff 7")
	}
	jobs, _ := withoutSteps(k.args)
	ids, err := parseJobIDs(jobs)
	if err != nil || ids == nil {
		return errors.Join(err, fmt.Errorf("%.80q is not the id of a job: specify one that 'sacct' lists, such as 7 or 7_3", k.args[0]))
	}
	q := &jobQuery{ids: ids, endedWithin: unlimited, details: true}
	return k.connectForJobs(ids, func(ctx context.Context, cluster *client.Cluster) error {
		rows, err := q.read(ctx, cluster)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			return fmt.Errorf("there is no job %.80s; see 'sacct'", k.args[0])
		}
		t := &render.Buffer{}
		for i, r := range rows {
			if i > 0 {
				t.Line("")
			}
			r.printEfficiency(ctx, t, cluster)
		}
		_, err = fmt.Fprint(k.cmd.OutOrStdout(), t.String())
		return err
	})
}

// printEfficiency writes the report on one job or task.
func (r *jobRow) printEfficiency(ctx context.Context, t *render.Buffer, cluster *client.Cluster) {
	t.Line("Job ID: %s", r.id())
	t.Line("Cluster: %s", clusterName)
	t.Line("User/Group: %s/%s", render.OneLine(r.user), render.OneLine(r.group()))
	state := r.state.name
	if r.state.hasEnded() {
		state += fmt.Sprintf(" (exit code %d)", r.code%signalCodeBase)
	}
	t.Line("State: %s", state)
	t.Line("Nodes: %d", r.nodes)
	t.Line("Cores: %d", r.cpus())
	if !r.hasStarted() {
		t.Line("Efficiency is not available for a job that has not started.")
		return
	}
	r.printCPUEfficiency(t)
	t.Line("Job Wall-clock time: %s", formatClock(r.elapsed))
	r.printMemoryEfficiency(t)
	if r.gpus() > 0 {
		t.Line("GPUs: %d", r.gpus())
		r.printGPUEfficiency(ctx, t, cluster)
	}
	if !r.state.hasEnded() {
		t.Line("WARNING: the job still runs, so these figures may change.")
	}
}

func (r *jobRow) printCPUEfficiency(t *render.Buffer) {
	if len(r.worlds) == 0 && !r.isBilled() {
		t.Line("CPU Efficiency: not available, since the history has no CPU times of this job")
		return
	}
	used, held := r.measuredCPU()
	t.Line("CPU Utilized: %s", formatClock(used))
	t.Line("CPU Efficiency: %.2f%% of %s core-walltime", percent(used.Seconds(), held.Seconds()), formatClock(held))
}

func (r *jobRow) printMemoryEfficiency(t *render.Buffer) {
	if r.peakMemory == 0 {
		t.Line("Memory Efficiency: not available, since no host has measured it")
		return
	}
	t.Line("Memory Utilized: %s", decimalSize(float64(r.peakMemory)))
	limit := float64(r.memoryOfPeakRank())
	if limit == 0 {
		t.Line("Memory Efficiency: not available, since the job did not request memory")
		return
	}
	t.Line("Memory Efficiency: %.2f%% of %s", percent(float64(r.peakMemory), limit), decimalSize(limit))
}

// printGPUEfficiency prints the means over time of the median rank, from the curves of the hosts.
func (r *jobRow) printGPUEfficiency(ctx context.Context, t *render.Buffer, cluster *client.Cluster) {
	var busySum, points, peakBytes float64
	for _, w := range r.worlds {
		// A failed query adds no samples. Without any, the output says "not available".
		stats, _ := cluster.Stats(ctx, &musterv1.StatsRequest{World: w.World, Generation: w.Generation})
		for _, curve := range stats.GetCurves() {
			for i, median := range curve.Median {
				switch {
				case median < 0 || i >= len(curve.High): // no value at this time
				case curve.Kind == musterv1.Curve_KIND_GPU:
					busySum += median
					points++
				case curve.Kind == musterv1.Curve_KIND_GPU_MEMORY:
					peakBytes = max(peakBytes, curve.High[i])
				}
			}
		}
	}
	if points == 0 {
		t.Line("GPU Efficiency: not available, since no host has samples of the job's GPUs")
		return
	}
	t.Line("GPU Efficiency: %.2f%% of the sampled time busy", busySum/points)
	if peakBytes > 0 {
		t.Line("GPU Memory Utilized: %s", decimalSize(peakBytes))
	}
}

func percent(part, whole float64) float64 {
	if whole == 0 {
		return 0
	}
	return 100 * part / whole
}

// decimalSize formats bytes with two decimals, as seff does.
func decimalSize(bytes float64) string {
	size, unit := bytes/megabyte, "MB"
	for _, larger := range []string{"GB", "TB"} {
		if size >= 1024 {
			size, unit = size/1024, larger
		}
	}
	return fmt.Sprintf("%.2f %s", size, unit)
}
