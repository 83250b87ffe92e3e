package fsm

const (
	// Before, a crash ended its world at once, so a late Xid could only correct the record.
	crashesAwaitXids = version5
	// Before, a refund returned the latest restart, even that of another rank.
	refundsMatchTheirCrash = version5
	// Before, a batch job that canceled itself had crashed, and could run again.
	batchJobsCancelThemselves = version5
	// Before, nothing bounded the sum of the stored scripts and environments.
	environmentsAreBounded = version5
)
