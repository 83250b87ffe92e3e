package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldGet(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:     "get WORLD",
		Short:   "Show the details of a world",
		Example: "  muster world get train",
		Args:    oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return c.cluster(cmd, func(ctx context.Context, cluster *client.Cluster) error {
				view, world, err := getWorld(ctx, cluster, args[0])
				if err != nil {
					return err
				}
				return c.printer(cmd).message(world, func(t *textBuffer) { worldDetails(t, view, world) })
			})
		},
	}
}

// getWorld returns the newest generation of a world, ended or not, with the members that have some
// ranks, or else with all. The view contains only that world.
func getWorld(ctx context.Context, cluster *client.Cluster, name string, ranks ...uint32) (*musterv1.ViewResponse, *musterv1.WorldView, error) {
	_, head, err := newestWorld(ctx, cluster, &musterv1.ViewRequest{Worlds: []string{name}, IncludeEnded: true, OmitProcs: true})
	if err != nil {
		return nil, nil, err
	}
	return newestWorld(ctx, cluster, &musterv1.ViewRequest{Worlds: []string{name}, Generation: head.GetGeneration(), Ranks: ranks})
}

// newestWorld is getWorld for a request that names one world.
func newestWorld(ctx context.Context, cluster *client.Cluster, req *musterv1.ViewRequest) (*musterv1.ViewResponse, *musterv1.WorldView, error) {
	view, err := cluster.ViewAll(ctx, req)
	if err != nil {
		return nil, nil, err
	}
	var latest *musterv1.WorldView
	for _, world := range view.GetWorlds() {
		if latest == nil || world.GetGeneration() > latest.GetGeneration() {
			latest = world
		}
	}
	if latest == nil {
		return nil, nil, fmt.Errorf("there is no world %s; 'muster world list --ended' lists all", req.Worlds[0])
	}
	view.Worlds = []*musterv1.WorldView{latest}
	return view, latest, nil
}

func worldDetails(t *textBuffer, view *musterv1.ViewResponse, world *musterv1.WorldView) {
	spec, condition, timeouts := world.GetSpec(), world.GetCondition(), world.GetTimeouts()
	since := fmt.Sprintf("%s ago", sinceText(view, condition))
	if condition.GetSinceUnixMs() > 0 {
		since += utcText(condition.GetSinceUnixMs(), " (2006-01-02 15:04:05 UTC)")
	}
	perHost, onFailure := "", ""
	if spec != nil {
		perHost = strconv.FormatUint(uint64(spec.GetProcsPerHost()), 10)
		onFailure = onFailureText(spec)
	}
	pairs := [][2]string{
		{"World", world.GetWorld()},
		{"Generation", strconv.FormatUint(world.GetGeneration(), 10)},
		{"Status", statusText(world)},
		{"Since", since},
		{"Reason", condition.GetReason()},
	}
	if world.GetTeam() != "" {
		pairs = append(pairs, [2]string{"Team", world.GetTeam()})
	}
	if world.GetStoppedBy() != "" {
		pairs = append(pairs, [2]string{"Stopped by", world.GetStoppedBy()})
	}
	if world.GetLostNs() > 0 {
		pairs = append(pairs, [2]string{"Lost to failures", ageText(world.GetLostNs())})
	}
	if world.GetFirstCause() != nil {
		pairs = append(pairs, [2]string{"First cause", causeSentence(world.GetFirstCause())})
	}
	pairs = append(pairs,
		[2]string{"Shape", shapeText(spec)},
		[2]string{"Address", spec.GetAddress()},
		[2]string{"Procs per host", perHost},
		[2]string{"On failure", onFailure},
	)
	pairs = append(pairs, programPairs(world)...)
	if needs := spec.GetNeeds(); len(needs) > 0 {
		pairs = append(pairs, [2]string{"Needs", strings.Join(needs, ", ")})
	}
	for _, v := range spec.GetExec().GetSecrets() {
		pairs = append(pairs, [2]string{"Secret variable", v.GetName()})
	}
	pairs = append(pairs,
		[2]string{"Joined", outOf(world.GetJoined(), world.GetWanted())},
		[2]string{"Healthy", outOf(world.GetHealthy(), world.GetWanted())},
		[2]string{"Missing", strings.Join(missingRanks(world), ", ")},
		[2]string{"Labels", labelsText(world.GetLabels())},
		[2]string{"Label revision", strconv.FormatUint(world.GetLabelRevision(), 10)},
		[2]string{"Report interval", timeoutText(timeouts.GetReportIntervalNs())},
		[2]string{"Lease", timeoutText(timeouts.GetLeaseNs())},
		[2]string{"Start timeout", timeoutText(timeouts.GetStartNs())},
		[2]string{"Eviction", timeoutText(timeouts.GetEvictionNs())},
		[2]string{"Delivery timeout", timeoutText(timeouts.GetDeliveryNs())},
		[2]string{"Proc timeout", timeoutText(timeouts.GetProcTimeoutNs())},
	)
	t.pairs(pairs...)
	if lines := lastLines(world.GetFirstCause().GetExit()); lines != "" {
		t.line("\nLast output of rank %d:\n%s", world.GetFirstCause().GetRank(), strings.TrimSuffix(lines, "\n"))
	}
}

// programPairs describes the program that hosts run, if there is one.
func programPairs(world *musterv1.WorldView) [][2]string {
	exec := world.GetSpec().GetExec()
	if exec == nil {
		return nil
	}
	ready := "when started"
	if exec.GetReadyJoin() {
		ready = "when joined"
	}
	master := ""
	if world.GetMasterAddress() != "" {
		master = fmt.Sprintf("%s, port %d", world.GetMasterAddress(), world.GetMasterPort())
	}
	return [][2]string{
		{"Program", commandText(exec)},
		{"Variables", labelsText(exec.GetVariables())},
		{"Directory", exec.GetWorkingDirectory()},
		{"Ready", ready},
		{"Restart", restartText(world)},
		{"Devices per proc", strconv.FormatUint(uint64(exec.GetDevicesPerProc()), 10)},
		{"On", labelsText(world.GetSpec().GetOn())},
		{"Same", world.GetSpec().GetSame()},
		{"Priority", strconv.Itoa(int(world.GetSpec().GetPriority()))},
		{"Master", master},
	}
}

// commandText returns a command line, with arguments quoted where a shell would split or expand
// them.
func commandText(exec *musterv1.Exec) string {
	words := append([]string{exec.GetProgram()}, exec.GetArgs()...)
	for i, word := range words {
		if word == "" || strings.ContainsAny(word, " \t\n\"'\\$`*?") {
			words[i] = strconv.Quote(word)
		}
	}
	return strings.Join(words, " ")
}
