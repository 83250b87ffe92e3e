package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cli/base"
	musterv1 "muster/proto/muster/v1"
)

func TestElastic_Flags(t *testing.T) {
	t.Parallel()
	f := &fake{}
	create := "--servers " + f.serve(t) + " world create w "
	for flags, want := range map[string]*musterv1.Elastic{
		"--procs 16:64":                 {MinProcs: 16, MaxProcs: 64},
		"--procs 16:64 --grow-after 1h": {MinProcs: 16, MaxProcs: 64, GrowAfterNs: int64(time.Hour)},
		"--procs 16:16":                 nil,
	} {
		code, _, errs := muster(t, strings.Fields(create+flags+" --procs-per-host 8 --restart all -- p")...)
		require.Equal(t, base.ExitDone, code, errs)
		require.True(t, proto.Equal(want, f.upserted.Spec.Elastic), "%s: %v", flags, f.upserted)
		require.Equal(t, []uint32{16}, f.upserted.Spec.Shape.Dims)
	}
	for command, want := range map[string]string{
		create + "--procs 4:2 -- p":                                  "use 2:4",
		create + "--procs 2: -- p":                                   "MIN:MAX",
		create + "--procs 1:2:3 -- p":                                "MIN:MAX",
		create + "--procs 0:2 -- p":                                  "at least 1",
		create + "--procs 2:4":                                       "needs a program",
		create + "--procs 2:4 --restart rank -- p":                   "needs --restart all",
		create + "--procs 2:4 --restart all -- p":                    "--procs-per-host that divides 2 and 4",
		create + "--procs 2:5 --procs-per-host 2 --restart all -- p": "--procs-per-host that divides 2 and 5",
		create + "--procs 2 --grow-after 1m -- p":                    "needs a range",
		create + "--procs 2:4 --grow-after 0s -- p":                  "above 0",
		"run --nnodes 1:2 --restart all -- p":                        "--nnodes 1:2 requires --head",
		"run --nnodes 2:4 --head a -- p":                             "--nnodes 2:4 needs --restart all",
	} {
		code, _, errs := muster(t, strings.Fields(command)...)
		require.Equal(t, base.ExitUsage, code, "%s: %s", command, errs)
		require.Contains(t, errs, want, command)
	}
}
