package cli

import (
	"github.com/spf13/cobra"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldHistory(c *cli) *cobra.Command {
	var stale bool
	cmd := &cobra.Command{
		Use:   "history WORLD",
		Short: "Show past events of a world, for each of its generations",
		Example: `  muster world history eval
  muster world history train -o json`,
		Args: oneWorld,
		RunE: func(cmd *cobra.Command, args []string) error {
			return request(c, cmd, (*client.Cluster).History, &musterv1.HistoryRequest{World: args[0], Stale: stale}, writeHistory)
		},
	}
	cmd.Flags().BoolVar(&stale, "stale", false, staleUsage)
	return cmd
}

func writeHistory(t *textBuffer, answer *musterv1.HistoryResponse) {
	if age := stalenessText(answer.GetStaleness()); age != "" {
		t.line("(%s)", age)
	}
	const layout = "2006-01-02 15:04:05"
	for i, g := range answer.GetGenerations() {
		if i > 0 {
			t.line("")
		}
		w := g.GetWorld()
		why := ""
		if reason := w.GetCondition().GetReason(); reason != "" {
			why = ": " + oneLine(reason)
		}
		t.line("generation %d: %s%s", w.GetGeneration(), statusText(w), why)
		for _, cause := range w.GetEarlierCauses() {
			t.line("  %s resolved problem: %s", utcText(cause.GetAtUnixMs(), layout), oneLine(cause.GetText()))
		}
		for _, e := range g.GetEvents() {
			t.line("  %s %s", utcText(e.GetWallMs(), layout), eventText(e))
		}
	}
}
