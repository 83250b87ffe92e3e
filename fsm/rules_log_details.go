package fsm

import (
	musterv1 "muster/proto/muster/v1"
)

// A sentence is for people: a release may reword it, and it may quote a user. So a fact on which a
// rule or a client acts has a Detail beside its sentence, which is a code with arguments.
//
// Details enter the digest, so older rules must neither store nor answer one:
//
//	in a                 the rule calls            under older rules
//	condition or cause   State.detail              that returns nil
//	refusal              withDetail, refuseWith    Apply removes the detail; a read keeps it
//
// Records from before the gate have only their sentences, which rules_log_stored_texts.go reads.

// detail returns a detail to store, or nil under older rules.
func (s *State) detail(code musterv1.Detail_Code) *musterv1.Detail {
	if !s.follows(factsHaveCodes) {
		return nil
	}
	return &musterv1.Detail{Code: code}
}

// withDetail adds a detail to a new refusal. The arguments must not reveal more than its message.
func withDetail(refusal *musterv1.Refusal, code musterv1.Detail_Code, args ...string) *musterv1.Refusal {
	refusal.Detail = &musterv1.Detail{Code: code}
	for _, arg := range args {
		refusal.Detail.Args = append(refusal.Detail.Args, clip(arg))
	}
	return refusal
}

// refuseWith is withDetail for an outcome that is a refusal.
func refuseWith(out *musterv1.Outcome, code musterv1.Detail_Code, args ...string) *musterv1.Outcome {
	withDetail(out.GetRefusal(), code, args...)
	return out
}

// withoutEarlyDetail removes the detail of a refusal under older rules.
func (s *State) withoutEarlyDetail(out *musterv1.Outcome) *musterv1.Outcome {
	if out.GetRefusal().GetDetail() != nil && !s.follows(factsHaveCodes) {
		out.GetRefusal().Detail = nil
	}
	return out
}

// reportsLackOfMemory reports whether a host has marked an exit so, and the rules accept the mark.
func (s *State) reportsLackOfMemory(reported *musterv1.Exit) bool {
	return reported.GetOutOfMemory() && s.follows(factsHaveCodes)
}
