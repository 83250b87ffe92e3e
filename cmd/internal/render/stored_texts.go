package render

import musterv1 "muster/proto/muster/v1"

// saysStalled stands in for CODE_STALLED in a cause that older rules have stored without a detail.
func saysStalled(cause *musterv1.Cause) bool { return cause.GetExit().GetFailure() == "no progress" }
