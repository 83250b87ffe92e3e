package fsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file decides which reasons a closed host keeps.
//
// Maintenance often covers many hosts, of which some are broken. Their operator must still see that
// afterwards, or would open them with the others. So a host has up to two reasons, each with its
// author: that of its cordon, and that of its drain. A request replaces only the reason of its own
// kind, and only if it gives one. An uncordon clears both.
//
//	request                                reason of the drain  reason of the cordon
//	cordon --reason "bad cable"            -                    bad cable
//	drain --by 48h --reason "new driver"   new driver           bad cable
//	drain                                  new driver           bad cable
//	cordon                                 -                    bad cable
//
// Scheduling.reason belongs to the drain if there is one, and Scheduling.cordon then has the other
// reason. The worlds that a drain stops get only the drain's reason, since a rule may have written
// that of the cordon, and named any world in it.
//
// Script: drain_lists.txt.

// keepReasons adds the present reasons of h to the scheduling that a request is about to give it.
func (s *State) keepReasons(h *host, next *musterv1.Scheduling) {
	if !s.follows(cordonsKeepTheirReason) || next.State == musterv1.Scheduling_STATE_UNSPECIFIED {
		return
	}
	ofDrain, ofCordon := reasonsOf(h.rec.Scheduling)
	kept := cmp.Or(ofCordon, ofDrain)
	if hasDrain(next) {
		kept, next.Cordon = ofDrain, ofCordon
	}
	if next.Reason == "" && kept != nil {
		next.Reason, next.Caller = kept.Reason, kept.Caller
	}
}

// reasonsOf returns the reasons for which a host is closed. Each is nil if there is none.
func reasonsOf(c *musterv1.Scheduling) (ofDrain, ofCordon *musterv1.Scheduling_Cordon) {
	if c.GetState() == musterv1.Scheduling_STATE_UNSPECIFIED || c.Reason == "" {
		return nil, c.GetCordon()
	}
	own := &musterv1.Scheduling_Cordon{Reason: c.Reason, Caller: c.Caller}
	if hasDrain(c) {
		return own, c.Cordon
	}
	return nil, own
}

// hasDrain reports whether a drain is planned or has begun.
func hasDrain(c *musterv1.Scheduling) bool {
	return c.State == musterv1.Scheduling_STATE_DRAINING || c.DrainByNs != 0
}

// shownScheduling returns a scheduling as callers get it. If a drain has no other reason than that
// of the cordon, callers find it in the usual field. c may be nil.
func shownScheduling(c *musterv1.Scheduling) *musterv1.Scheduling {
	cordon := c.GetCordon()
	if cordon == nil || (c.Reason != "" && c.Reason != cordon.Reason) {
		return c
	}
	shown := proto.CloneOf(c)
	shown.Reason, shown.Caller, shown.Cordon = cordon.Reason, cordon.Caller, nil
	return shown
}
