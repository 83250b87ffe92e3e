package fsm

import musterv1 "muster/proto/muster/v1"

// A server that has lost its data forms a new, empty cluster. If that admitted the hosts of the old
// one, it would end all their ranks as unknown. So the leader refuses a stranger: a host with ranks
// from another cluster, or the program of such a rank. The stranger keeps trying, until the server
// has its data back, a backup is restored, or an operator declares that the cluster is new.
//
// The numbers of a cluster begin at the microsecond of its creation, and grow more slowly than the
// clock. So a number outside of that range is from another cluster. After a restore all lower
// numbers count as the cluster's own: the operator has chosen that history, with the loss of the
// ranks that it lacks.
//
// The refusal is no rule, since the attempts of the strangers would fill the log.

// IsStranger reports whether the leader must refuse a join with CODE_NEVER_KNOWN.
func (s *State) IsStranger(j *musterv1.JoinRequest) bool {
	isUnknownHost := j.GetRole() == musterv1.Role_ROLE_HOST && s.pool.byKey[j.Key] == nil
	return (isUnknownHost || j.GetPass() != "") && s.isOfOtherCluster(j.GetEpoch())
}

// isOfOtherCluster reports whether another cluster has drawn a number, and may yet return.
func (s *State) isOfOtherCluster(number uint64) bool {
	if number == 0 || s.core.IsDeclaredNew || !s.follows(strangersKeepRanks) {
		return false
	}
	isBeforeCreation := s.core.RestoreEpoch == 0 && number < s.core.Epoch
	return isBeforeCreation || number > s.core.Number
}

// declareNew lets the cluster admit strangers from now on. It then ends their ranks.
func (s *State) declareNew() *musterv1.Outcome {
	s.core.IsDeclaredNew = true
	s.emit(&musterv1.Event{Kind: musterv1.Event_KIND_PHASE, Text: "the cluster was declared new: it ends the ranks of other clusters"})
	answer := &musterv1.ReleaseAlarmResponse{Brake: s.core.Brake, Number: s.core.Number}
	return &musterv1.Outcome{Body: &musterv1.Outcome_ReleaseAlarm{ReleaseAlarm: answer}}
}
