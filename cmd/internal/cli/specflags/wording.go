package specflags

import (
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// RefusalText returns the message of a refusal without its field, which users do not know.
func RefusalText(refusal *musterv1.Refusal) string {
	return strings.TrimPrefix(refusal.GetMessage(), refusal.GetField()+": ")
}
