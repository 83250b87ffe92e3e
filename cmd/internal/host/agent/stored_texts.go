package agent

import (
	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/child/keeper"
)

// saysHostFault stands in for Status.HostFault, which older keepers lack.
func saysHostFault(status keeper.Status) bool { return status.Failure == stoppedByAgent }

// saysCancelled stands in for Status.Cancelled, which older batch nodes do not report.
func saysCancelled(status keeper.Status) bool { return status.Failure == batchnode.CancelledByScript }
