package form

import (
	"cmp"
	"strings"
	"unicode"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func deferRequest(q *musterv1.DeferRequest) error {
	if q.GetChange() == nil {
		return Invalid("change", "is missing: set hold, release, begin_unix_ms or drop_dependencies")
	}
	if q.GetReleaseRestored() != nil {
		if q.GetName() != "" || q.GetGeneration() != 0 || len(q.GetTasks()) > 0 {
			return Invalid("release_restored", "applies to all jobs: omit name, generation and tasks")
		}
		return write(q, q.GetMeta())
	}
	return cmp.Or(write(q, q.GetMeta()), world("name", q.GetName()), hold("hold", q.GetHold()))
}

// hold checks a hold in a request, which may be nil. Other people's terminals will show its reason.
func hold(field string, h *musterv1.Hold) error {
	if _, known := musterv1.Hold_Kind_name[int32(h.GetKind())]; !known {
		return Invalid(field+".kind", "%d: no such kind", h.GetKind())
	}
	if strings.ContainsFunc(h.GetReason(), unicode.IsControl) {
		return Invalid(field+".reason", "has a control character: give one line of plain text")
	}
	return text(field+".reason", h.GetReason(), fsm.MaxHoldReason)
}
