package cli

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func newWorldDump(c *cli) *cobra.Command {
	return &cobra.Command{
		Use:   "dump WORLD[/RANK]",
		Short: "Show what the programs of a world are doing",
		Long: `Show the processes of running ranks: their states, processor time, open files and stacks, and when each
rank last wrote output. Python stacks need py-spy on the host. Kernel stacks need an agent that runs as root.`,
		Example: "  muster world dump train/1",
		Args:    exactArgs("a world or WORLD/RANK"),
		RunE: func(cmd *cobra.Command, args []string) error {
			world, rank, err := parseWorldOrProc(args[0])
			if err != nil {
				return err
			}
			return request(c, cmd, (*client.Cluster).Dump, &musterv1.DumpRequest{World: world, Rank: rank}, dumpText)
		},
	}
}

func dumpText(t *textBuffer, dump *musterv1.DumpResponse) {
	for _, r := range dump.GetRanks() {
		wrote := "no output in its log"
		if at := r.GetLastOutputUnixMs(); at != 0 {
			wrote = "last output at " + utcText(at, time.DateTime) + " UTC"
		}
		t.line("Rank %d on %s, %s", r.GetRank(), oneLine(r.GetMachine()), wrote)
		for _, p := range r.GetProcesses() {
			t.line("  process %d (%s): %s, processor time %v", p.GetPid(), oneLine(p.GetCommand()), oneLine(p.GetState()), time.Duration(p.GetCpuNs()))
			t.line("    files: %s", oneLine(strings.Join(p.GetFiles(), ", ")))
			for line := range strings.Lines(p.GetStack()) {
				t.line("    | %s", strings.TrimRight(oneLine(line), " "))
			}
		}
	}
	for _, note := range dump.GetNotes() {
		t.line("Note: %s", oneLine(note))
	}
}
