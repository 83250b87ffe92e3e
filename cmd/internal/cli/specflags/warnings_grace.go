package specflags

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/parse"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// warnOfLongGrace warns if --grace exceeds the cluster's max-grace. It skips a world that runs only
// on hosts reserved for it, and ignores a failed query.
func warnOfLongGrace(ctx context.Context, cmd *cobra.Command, cluster *client.Cluster, spec *musterv1.WorldSpec) {
	grace := spec.GetTimeouts().GetProcTimeoutNs()
	if grace == 0 || fsm.OnlyReserved(spec) {
		return
	}
	status, _ := cluster.Status(ctx, &musterv1.StatusRequest{Local: true})
	if maxGrace, ok := fsm.MaxGrace(status.GetState().GetSettings()); ok && grace > maxGrace {
		parse.Warn(cmd.ErrOrStderr(), fmt.Sprintf("--grace %v is capped at the cluster's max-grace of %v when the job is stopped by a "+
			"time limit, a preemption or a drain",
			time.Duration(grace), time.Duration(maxGrace)))
	}
}
