package parse

import (
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// OnFailure parses --on-failure. An empty text means the default.
func OnFailure(text string) (musterv1.FailurePolicy, error) {
	switch text {
	case "":
		return musterv1.FailurePolicy_FAILURE_POLICY_UNSPECIFIED, nil
	case "stop":
		return musterv1.FailurePolicy_FAILURE_POLICY_STOP, nil
	case "keep":
		return musterv1.FailurePolicy_FAILURE_POLICY_KEEP, nil
	}
	return 0, Usagef("--on-failure %q: give stop or keep", text)
}

// Until parses --for.
func Until(text string) (client.Until, error) {
	for _, until := range []client.Until{client.UntilLive, client.UntilCompleted, client.UntilEnded} {
		if text == until.String() {
			return until, nil
		}
	}
	return 0, Usagef("--for %q: give live, completed or ended", text)
}
