package system

import (
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// GrowsState reports whether a command adds something new to the state. Such commands are refused
// while the disk is nearly full. Reports, stops, drains, exits, leaves, deletions, joins of a
// member that already has its seat, and repeated requests are accepted. So are settings, since
// some make the state smaller.
func GrowsState(s *fsm.State, c *musterv1.Command) bool {
	switch b := c.GetBody().(type) {
	case *musterv1.Command_Join:
		return s.Holder(b.Join) == nil
	case *musterv1.Command_UpsertWorld:
		return !s.Answered(b.UpsertWorld.GetMeta())
	case *musterv1.Command_SubmitJob:
		return !s.Answered(b.SubmitJob.GetMeta())
	case *musterv1.Command_ChangeJob:
		q := b.ChangeJob
		return (q.GetScale() != nil || q.GetRetry() != nil || q.GetAgain() != nil) && !s.Answered(q.GetMeta())
	case *musterv1.Command_Restart:
		return !s.Answered(b.Restart.GetMeta())
	case *musterv1.Command_Start:
		return !s.Answered(b.Start.GetMeta())
	case *musterv1.Command_ScheduleHost:
		q := b.ScheduleHost
		return q.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED && !q.GetRemove() && !s.Answered(q.GetMeta())
	case *musterv1.Command_RestoreBegin:
		return !s.Answered(b.RestoreBegin.GetMeta())
	case *musterv1.Command_RestoreChunk:
		return true
	}
	return false
}
