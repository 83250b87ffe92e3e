package agent

import (
	"path/filepath"
	"strconv"
	"time"

	"muster/cmd/internal/child/batchnode"
)

// Only a node knows whether any of its programs should be reporting: see batchnode/duty.go.

// duty is what a node has last said of that. A node of an older release says nothing.
type duty struct {
	shift   batchnode.Shift
	isKnown bool
}

func dutyFileOf(progress string) string { return filepath.Join(filepath.Dir(progress), "duty") }

// followDuty reads the shift of a batch node. Its silence counts from the start of that shift.
// monitor.mu must be held.
func (r *run) followDuty(now time.Time) {
	if !isBatchNode(r.rank.Order) || r.rank.Order.GetHang() == nil {
		return
	}
	const maxDigits = 20
	file, _ := r.machine().Peek(r.credential(), dutyFileOf(r.progress.path), maxDigits) // empty after an error
	number, err := strconv.ParseUint(string(file.End), 10, 64)
	present := duty{shift: batchnode.Shift(number), isKnown: true}
	if err != nil || present == r.duty {
		return
	}
	r.duty = present
	r.progress.since = now
	r.progress.storage.lastSign = now
}

// owesProgress follows the node, which however does not see collectives. An older node is judged if
// it is rank 0, or once a task has reported.
func (k batchKind) owesProgress(r *run) bool {
	if r.duty.isKnown {
		return r.duty.shift.IsOnDuty() || r.progress.signs.IsActive
	}
	hasReported := r.progress.wrote || r.progress.signs.haveCome()
	return hasReported || !k.isPlaceholder(r.rank.Order)
}
