package launch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// waitingSoon is how long the job may wait for something before the user is told.
const waitingSoon = 3 * time.Second

// reportWaiting prints what the job waits for, once a wait has lasted for waitingSoon. It closes
// j.silent and returns if no server has answered for longer than j.maxSilence.
func (j *job) reportWaiting(ctx context.Context) {
	const interval = 500 * time.Millisecond
	var reported, current string
	currentSince := time.Now()
	var failingSince time.Time // It is zero while a server answers.
	ticker := time.NewTicker(interval)
	for {
		select {
		case <-ctx.Done():
			ticker.Stop()
			return
		case <-ticker.C:
		}
		text, err := j.waitsFor(ctx)
		switch {
		case err == nil:
			failingSince = time.Time{}
		case failingSince.IsZero():
			failingSince = time.Now()
		case j.maxSilence > 0 && time.Since(failingSince) > j.maxSilence:
			close(j.silent)
			return
		}
		if err != nil {
			text = fmt.Sprintf("waiting for a server to answer: %v", err)
		}
		if text != current {
			current = text
			currentSince = time.Now()
		}
		if current != reported && time.Since(currentSince) >= waitingSoon {
			reported = current
			if current != "" {
				fmt.Fprintf(j.log, "muster: %s\n", current)
			}
		}
	}
}

// waitsFor describes what keeps the job from running, or returns "". It also updates j.absent.
func (j *job) waitsFor(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, j.timeout)
	defer cancel()
	why, err := j.cluster.Explain(ctx, &musterv1.ExplainRequest{World: j.spec.GetWorld()})
	if err != nil || why.GetWorld().GetGeneration() != j.generation {
		return "", err
	}
	condition := why.GetWorld().GetCondition()
	switch condition.GetStatus() {
	case musterv1.Status_STATUS_RESTARTING:
		switch {
		case why.GetWorld().GetPausedUntilNs() != 0 && why.GetWorld().GetStop() == 0:
			// The ranks have stopped, and the world pauses before its next attempt.
			return condition.GetReason(), nil
		case j.spec.GetRestart() == nil: // A user requested the restart; reportEvents may not print it.
			return "restarting: " + condition.GetReason(), nil
		}
		return "waiting for ranks to end before the restart (--grace)", nil
	case musterv1.Status_STATUS_PENDING, musterv1.Status_STATUS_STARTING, musterv1.Status_STATUS_UNHEALTHY, musterv1.Status_STATUS_LIVE:
		// The job may be waiting for nodes.
	default:
		return "", nil
	}
	present, err := j.presentNodes(ctx)
	if err != nil {
		return "", err
	}
	j.absent = max(j.hosts()-len(present), 0)
	switch {
	case why.GetWorld().GetFirstCause() != nil && condition.GetStatus() == musterv1.Status_STATUS_UNHEALTHY:
		if j.spec.GetTimeouts().GetEvictionNs() <= 0 { // never, or not while a rank runs
			return condition.GetReason(), nil
		}
		return condition.GetReason() + "; if this continues, all ranks will be stopped (--eviction, or --replace-after for a lost node)", nil
	case len(present) < j.leastHosts():
		return fmt.Sprintf("waiting for %d of %d nodes: %seach must run this command with --world %s%s%s",
			j.leastHosts()-len(present), j.leastHosts(), j.missingNodes(present), j.spec.GetWorld(),
			slurm.SrunHint(), refusals(why.GetWorld())), nil
	case j.absent > 0 && condition.GetStatus() == musterv1.Status_STATUS_PENDING:
		return fmt.Sprintf("%d of up to %d nodes have joined: waiting a moment for more", len(present), j.hosts()), nil
	}
	return "", nil
}

// presentNodes returns the names of the nodes that have joined and are alive.
func (j *job) presentNodes(ctx context.Context) (names []string, err error) {
	answer, err := j.cluster.Hosts(ctx, &musterv1.HostsRequest{World: j.spec.GetWorld()})
	for _, h := range answer.GetHosts() {
		if h.GetHealth() == musterv1.Health_HEALTH_ALIVE {
			names = append(names, h.GetName())
		}
	}
	return names, err
}

// missingNodes returns the absent nodes as "a, b: ", or "" if the job's node names are unknown.
func (j *job) missingNodes(present []string) string {
	if len(j.nodes) < j.leastHosts() || len(j.nodes) > j.hosts() {
		return ""
	}
	missing := slices.DeleteFunc(slices.Clone(j.nodes), func(node string) bool { return slices.Contains(present, node) })
	return strings.Join(missing, ", ") + ": "
}

// refusedLabel begins the key of a world's label that holds why a node was refused. The cluster
// keeps no record of a refused request, so the node stores the reason for the others to print.
const refusedLabel = "refused "

// refusals returns why nodes do not take part.
func refusals(world *musterv1.WorldView) (text string) {
	for _, label := range world.GetLabels() {
		if node, ok := strings.CutPrefix(label.GetKey(), refusedLabel); ok {
			text += fmt.Sprintf("; %s was refused: %s", node, label.GetValue())
		}
	}
	return text
}

// labelRefusal tells the nodes that wait for this one why it does not take part.
func (j *job) labelRefusal(ctx context.Context, why string) {
	if world, _ := j.world(ctx, &musterv1.ViewRequest{OmitProcs: true}); world != nil {
		_, _ = j.cluster.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
			Spec: world.GetSpec(), Labels: []*musterv1.Label{{Key: refusedLabel + j.machine, Value: why}},
		})
	}
}
