package inspect

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/lookup"
	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func NewExplain(c *base.Globals) *cobra.Command {
	var stale bool
	cmd := &cobra.Command{
		Use:   "explain JOB[/RANK]",
		Short: "Explain the status of a job or rank, and what happens next",
		Long: `Explain the status of a job or rank, and what happens next. For a job that ended long ago, show its
record from the job history.

` + lookup.TargetHelp,
		Example: `  muster explain train
  muster explain train/3 -o json`,
		Args: base.ExactArgs("one job, or JOB/RANK"),
		RunE: func(cmd *cobra.Command, args []string) error {
			world, rank, err := lookup.ParseTarget(args[0])
			if err != nil {
				return err
			}
			req := &musterv1.ExplainRequest{World: world, OneRank: rank != nil, Stale: stale, Forecast: !stale}
			if rank != nil {
				req.Rank = *rank
			}
			return c.Cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				return explainWorldOrJob(ctx, c.Printer(cmd), cluster, req)
			})
		},
	}
	flagdef.Bool(cmd, &stale, "stale", false, base.StaleUsage)
	return cmd
}

// explainWorldOrJob explains the world that a request names, or else the job with that name.
func explainWorldOrJob(ctx context.Context, p render.Printer, cluster *client.Cluster, req *musterv1.ExplainRequest) (err error) {
	arg := req.World
	req.World, err = lookup.NameToRead(ctx, cluster, arg, req.Stale)
	if err != nil && !req.Stale {
		return withEarlierResults(ctx, cluster, arg, err)
	} else if err != nil {
		return err
	}
	explain := func() error { return explainWorld(ctx, p, cluster, req) }
	err = explain()
	found := lookup.JobInstead(ctx, cluster, err, &musterv1.JobsRequest{Job: req.World, Stale: req.Stale, Forecast: req.Forecast})
	switch {
	case found == nil && req.Stale: // OrAbsent would wait for a leader
		return err
	case found == nil:
		// OrAbsent detects a known name without a world, and retries if a task has just got its world.
		return explainAbsent(ctx, p, cluster, req.World, lookup.OrAbsent(ctx, cluster, err, req.World, 0, explain))
	case !req.OneRank:
		return explainJob(ctx, p, cluster, found, req.Stale)
	}
	req.World, err = lookup.OnlyWorld(found.Jobs[0])
	if err != nil {
		return err
	}
	return explain()
}

// explainAbsent prints a job's record if err means that only the history has the job, and otherwise
// returns err. Explain misses such a job if another team has taken its name.
func explainAbsent(ctx context.Context, p render.Printer, cluster *client.Cluster, name string, err error) error {
	absent, isAbsent := errors.AsType[*lookup.Absent](err)
	if !isAbsent && !lookup.IsNotFound(err) {
		return err
	}
	notes := resultNotes(ctx, cluster, name, 0) // also for a task of an array in the history
	if isAbsent && absent.Found.Job.GetOnlyHistory() {
		return p.Message(absent.Found, func(t *render.Buffer) {
			render.HistoryRecord(t, absent.Found.Job)
			writeNotes(t, notes)
		})
	}
	if len(notes) > 0 {
		return p.Message(&musterv1.ExplainResponse{Notes: notes}, func(t *render.Buffer) { writeNotes(t, notes) })
	}
	return err
}

func explainWorld(ctx context.Context, p render.Printer, cluster *client.Cluster, req *musterv1.ExplainRequest) error {
	answer, err := cluster.Explain(ctx, req)
	if err != nil {
		return err
	}
	w := answer.GetWorld()
	mayBeOnlyHistory := w.GetSpec() == nil && render.HasEnded(w)
	var results []string
	if (w.GetSpec().GetUpload() != nil || mayBeOnlyHistory) && render.HasEnded(w) && !req.Stale {
		results = resultNotes(ctx, cluster, req.World, 0)
		answer.Notes = append(answer.Notes, results...)
	}
	if mayBeOnlyHistory && !req.Stale { // The record in the history has more details.
		found, _ := cluster.FindJob(ctx, &musterv1.FindJobRequest{Name: req.World, Generation: w.Generation})
		if found.GetJob().GetOnlyHistory() {
			return p.Message(answer, func(t *render.Buffer) {
				render.HistoryRecord(t, found.Job)
				writeNotes(t, results)
			})
		}
	}
	return p.Message(answer, func(t *render.Buffer) { render.Explanation(t, req, answer) })
}

// explainJob explains the only job in answer, and the most troubled world of each role. The world
// of a job that has only one is always explained.
func explainJob(ctx context.Context, p render.Printer, cluster *client.Cluster, answer *musterv1.JobsResponse, stale bool) error {
	job := answer.Jobs[0]
	var worlds []*musterv1.ExplainResponse
	for _, role := range job.GetRoles() {
		replica := cmp.Or(worldOfTrouble(role, job.Trouble), mostTroubled(role.GetWorlds()))
		if replica == nil && lookup.HasOneWorld(job) && len(role.GetWorlds()) > 0 {
			replica = role.Worlds[0]
		}
		if replica == nil {
			continue
		}
		req := &musterv1.ExplainRequest{World: replica.GetWorld(), Stale: stale, OmitEvents: !lookup.HasOneWorld(job)}
		world, err := cluster.Explain(ctx, req)
		if err == nil {
			worlds = append(worlds, world)
		} else if !lookup.IsNotFound(err) { // an ended world may have been dropped
			return err
		}
	}
	var results []string
	hasUpload := func(role *musterv1.RoleSpec) bool { return role.GetWorld().GetUpload() != nil }
	if slices.ContainsFunc(job.GetSpec().GetRoles(), hasUpload) && render.JobHasEnded(job) && !stale {
		results = resultNotes(ctx, cluster, job.Job, 0)
	}
	both := struct {
		Job    render.API   `json:"job"`
		Worlds []render.API `json:"worlds"`
		Notes  []string     `json:"notes,omitempty"`
	}{render.API{Message: job}, []render.API{}, results}
	for _, world := range worlds {
		both.Worlds = append(both.Worlds, render.API{Message: world})
	}
	return p.Value(both, func(t *render.Buffer) {
		render.JobExplanation(t, answer, worlds)
		writeNotes(t, results)
	})
}

// worldOfTrouble returns the world that the trouble of a job is about, if a role has it.
func worldOfTrouble(role *musterv1.RoleView, trouble *musterv1.Trouble) *musterv1.ReplicaView {
	for _, w := range role.GetWorlds() {
		if w.World == trouble.GetWorld() {
			return w
		}
	}
	return nil
}

// mostTroubled returns the world that most needs an explanation: by the order of the statuses
// below, or else a world with a stuck or slow rank. It returns nil if there is no such world.
func mostTroubled(worlds []*musterv1.ReplicaView) *musterv1.ReplicaView {
	for _, status := range []musterv1.Status{
		musterv1.Status_STATUS_UNHEALTHY, musterv1.Status_STATUS_RESTARTING, musterv1.Status_STATUS_STOPPING,
		musterv1.Status_STATUS_PENDING, musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_FAILED,
	} {
		if i := slices.IndexFunc(worlds, func(w *musterv1.ReplicaView) bool { return w.GetStatus() == status }); i >= 0 {
			return worlds[i]
		}
	}
	if i := slices.IndexFunc(worlds, (*musterv1.ReplicaView).GetIsHeldUp); i >= 0 {
		return worlds[i]
	}
	return nil
}
