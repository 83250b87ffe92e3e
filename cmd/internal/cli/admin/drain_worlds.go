package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// This file describes what a drain does to the worlds of a host. The drain has succeeded by then,
// so a failed read does not fail the command.

// moveWait is how long the drain command waits for worlds to get other hosts. A world that finds
// free hosts passes through the queue too, but only for a moment.
const moveWait = 2 * time.Second

// readPatience is how long the drain command waits for a view of worlds or jobs.
const readPatience = 5 * time.Second

// describeDrainingWorlds describes the worlds of a drain that has just begun. It is not known yet
// whether those with a restart policy will find other hosts.
func describeDrainingWorlds(ctx context.Context, cluster *client.Cluster, names []string) string {
	worlds := readLatestWorlds(ctx, cluster, names)
	restarting := restartingJobs(ctx, cluster, worlds)
	var stopping, requeuing []string
	for _, name := range names {
		if w := worlds[name]; w.GetSpec().GetRestart() != nil || restarting[w.GetReplica().GetJob()] {
			requeuing = append(requeuing, name)
		} else {
			stopping = append(stopping, name)
		}
	}
	return listSentence("Stopping", stopping) + listSentence("Requeuing", requeuing)
}

// restartingJobs reports for the jobs of some worlds whether they restart as a whole when these
// worlds leave their host.
func restartingJobs(ctx context.Context, cluster *client.Cluster, worlds map[string]*musterv1.WorldView) map[string]bool {
	leavers := map[string][]*musterv1.WorldView{} // by job
	for _, w := range worlds {
		if w.Replica != nil && !w.Replica.IsTask && w.Spec.GetRestart() == nil {
			leavers[w.Replica.Job] = append(leavers[w.Replica.Job], w)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, readPatience)
	defer cancel()
	restarting := map[string]bool{}
	for job, worlds := range leavers {
		answer, _ := cluster.Jobs(ctx, &musterv1.JobsRequest{Job: job})
		for _, view := range answer.GetJobs() {
			restarting[job] = restartsWithout(view, worlds)
		}
	}
	return restarting
}

// restartsWithout reports whether a job restarts after the loss of some worlds. It does if some of
// its roles are left with too few replicas, and all of those ask for a restart.
func restartsWithout(job *musterv1.JobView, leavers []*musterv1.WorldView) (restarts bool) {
	for i, spec := range job.Spec.GetRoles()[:min(len(job.Spec.GetRoles()), len(job.Roles))] {
		role := job.Roles[i]
		lost := role.Failed + role.Stopped
		for _, w := range leavers {
			status := w.Condition.GetStatus()
			isCounted := status == musterv1.Status_STATUS_FAILED || status == musterv1.Status_STATUS_STOPPED
			if w.Replica.Role == role.Name && !isCounted {
				lost++
			}
		}
		hasEnough := lost == 0 || (spec.MinReplicas != nil && role.Replicas >= *spec.MinReplicas+lost)
		if hasEnough {
			continue
		}
		if spec.JobRestarts == 0 && spec.JobRestart == nil {
			return false
		}
		restarts = true
	}
	return restarts
}

// describeDrainedWorlds describes the worlds that have left a drained host. Until a deadline, it
// waits for those that have no other hosts yet.
func describeDrainedWorlds(ctx context.Context, cluster *client.Cluster, names []string, deadline time.Time) string {
	for {
		stopped, moved, requeued := splitDrained(names, readLatestWorlds(ctx, cluster, names))
		if len(requeued) == 0 || time.Now().After(deadline) {
			return listSentence("Stopped", stopped) + listSentence("Moved", moved) + listSentence("Requeued", requeued)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// splitDrained divides the worlds that have left a drained host by their present status.
func splitDrained(names []string, worlds map[string]*musterv1.WorldView) (stopped, moved, requeued []string) {
	for _, name := range names {
		switch worlds[name].GetCondition().GetStatus() {
		case musterv1.Status_STATUS_PENDING, musterv1.Status_STATUS_RESTARTING:
			requeued = append(requeued, name)
		case musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_LIVE, musterv1.Status_STATUS_UNHEALTHY,
			musterv1.Status_STATUS_COMPLETED: // only a later attempt can have completed
			moved = append(moved, name)
		default:
			stopped = append(stopped, name)
		}
	}
	return stopped, moved, requeued
}

// readLatestWorlds returns the latest world with each of the names.
func readLatestWorlds(ctx context.Context, cluster *client.Cluster, names []string) map[string]*musterv1.WorldView {
	if len(names) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readPatience)
	defer cancel()
	view, _ := cluster.View(ctx, &musterv1.ViewRequest{Worlds: names, OmitProcs: true, IncludeEnded: true})
	latest := map[string]*musterv1.WorldView{}
	for _, w := range view.GetWorlds() {
		if w.GetGeneration() > latest[w.GetWorld()].GetGeneration() {
			latest[w.GetWorld()] = w
		}
	}
	return latest
}

// describeDrainEffects names the worlds that lose their work by the planned drain of a host.
func describeDrainEffects(h *musterv1.HostView) string {
	worlds := map[musterv1.HostedPlace_DrainEffect][]string{}
	for _, p := range h.GetPlaces() {
		if !slices.Contains(worlds[p.DrainEffect], p.World) {
			worlds[p.DrainEffect] = append(worlds[p.DrainEffect], p.World)
		}
	}
	return listSentence("It will stop", worlds[musterv1.HostedPlace_DRAIN_EFFECT_STOP]) +
		listSentence("It will requeue without a checkpoint", worlds[musterv1.HostedPlace_DRAIN_EFFECT_RESTART])
}

// listSentence returns a further sentence such as " Stopped: a, b."; "" if there are no names.
func listSentence(lead string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf(" %s: %s.", lead, strings.Join(names, ", "))
}
