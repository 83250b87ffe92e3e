package specflags

import (
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
)

// Elastic determines when a world with a range of sizes grows.
type Elastic struct {
	growAfter time.Duration

	given func(flag string) bool
}

func (f *Elastic) Register(cmd *cobra.Command) {
	f.given = cmd.Flags().Changed
	flagdef.Duration(cmd, &f.growAfter, "grow-after", 0,
		"time that an elastic job runs before it restarts with more ranks, if it does not report checkpoints (default: 10m)",
		sizeHelp.At(50), NotForShell.At(100))
}

// Apply adds a range of sizes to a spec that has its program and its restart policy. size is the
// value of flag, and counts groups of unit ranks: with 8 ranks a node, --nnodes 2:4 means 16 to 32.
func (f *Elastic) Apply(spec *musterv1.WorldSpec, flag string, size parse.CountRange, unit uint32) error {
	least, most := size.Min*unit, size.Max*unit
	perHost := spec.ProcsPerHost
	typed := flag + " " + size.String()
	switch {
	case !size.IsRange() && f.given("grow-after"):
		return parse.Usagef("--grow-after needs a range of sizes, such as %s 2:4", flag)
	case !size.IsRange():
		return nil
	case f.given("grow-after") && f.growAfter <= 0:
		return parse.Usagef("--grow-after %v: specify a duration above 0, such as 10m", f.growAfter)
	case spec.Exec == nil:
		return parse.Usagef("%s needs a program: specify it after --, "+
			"or use --open for any number of ranks that join by themselves", typed)
	case spec.Restart.GetRanks() != musterv1.RestartPolicy_RANKS_ALL:
		return parse.Usagef("%s needs --restart all, since all ranks start again when the size changes", typed)
	case perHost == 0 || least%perHost != 0 || most%perHost != 0:
		return parse.Usagef("%s needs a --procs-per-host that divides %d and %d, since the size changes by whole hosts", typed, least, most)
	}
	spec.Elastic = &musterv1.Elastic{MinProcs: least, MaxProcs: most, GrowAfterNs: int64(f.growAfter)}
	return nil
}
