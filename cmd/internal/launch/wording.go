package launch

import (
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// restartsFor reports whether the event e begins a restart whose cause is the given stall. The
// texts are then equal, or e ends with what follows the first colon in the stall's text.
func restartsFor(e, stall *musterv1.Event) bool {
	_, how, found := strings.Cut(stall.GetText(), ": ")
	endsAlike := found && strings.HasSuffix(e.GetText(), how)
	isRepeated := e.GetText() == stall.GetText() || endsAlike
	return isRepeated && e.GetStatus() == musterv1.Status_STATUS_RESTARTING
}
