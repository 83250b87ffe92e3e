package base

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/launch"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// The server computes the code of `wait`, and the client that of `run` and `submit --wait`.
func TestWithJobCode_AgreesWithTheServer(t *testing.T) {
	for _, status := range []musterv1.Status{musterv1.Status_STATUS_COMPLETED, musterv1.Status_STATUS_FAILED, musterv1.Status_STATUS_STOPPED} {
		for fault := range musterv1.Cause_Fault_name {
			for _, exit := range []*musterv1.Exit{nil, {}, {Code: 7}, {Signal: 9}} {
				cause := &musterv1.Cause{Fault: musterv1.Cause_Fault(fault), Exit: exit}
				world := &musterv1.WorldView{Condition: &musterv1.Condition{Status: status}, FirstCause: cause}
				require.EqualValues(t, ExitCode(WithJobCode(launch.Outcome(world))), fsm.ExitCodeOf(status, cause), "%v", world)
			}
		}
	}
}
