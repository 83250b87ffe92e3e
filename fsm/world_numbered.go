package fsm

import (
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

const (
	// MaxPrefixRunes leaves room in the name of a world for "-" and any number.
	MaxPrefixRunes = 42
	// maxNameTries bounds the search for a short name.
	maxNameTries = 16
)

// requestedName returns the name of the world that a request is about. A numbered world gets its
// generation as its number, unless somebody has chosen that name by hand.
func (s *State) requestedName(u *musterv1.UpsertWorldRequest) string {
	prefix := u.GetSpec().GetWorld()
	if !u.GetNumbered() || u.Again || u.LabelsOnly || !s.follows(numbersWorlds) {
		return prefix
	}
	var after *string
	if s.follows(numbersGoAnywhere) {
		after = u.AfterNumber
	}
	for i := range uint64(maxNameTries) {
		name := NumberedName(prefix, fmt.Sprint(s.core.Generation+1+i), after)
		if _, taken := s.ownerOf(name); !taken && s.worlds[name] == nil {
			return name
		}
	}
	return NumberedName(prefix, fmt.Sprint(s.core.Number), after)
}

// NumberedName returns the name for a numbered request, whose AfterNumber may be nil.
func NumberedName(prefix, number string, after *string) string {
	if after == nil {
		return prefix + "-" + number
	}
	return prefix + number + *after
}

// createNumbered is upsert under a name that no world has.
func (s *State) createNumbered(u *musterv1.UpsertWorldRequest) *musterv1.Outcome {
	prefix, name := u.GetSpec().GetWorld(), s.requestedName(u)
	if _, taken := s.ownerOf(name); taken || s.worlds[name] != nil || u.Spec == nil {
		return refuseField(musterv1.Reason_REASON_ALREADY_EXISTS, "spec.world", "found no free name that begins with %.80q: name the world", prefix)
	}
	u = proto.CloneOf(u)
	u.Spec.World = name
	for _, v := range u.Spec.GetExec().GetSecrets() {
		v.SealedFor = prefix
	}
	out := s.upsert(u)
	if created := out.GetUpsertWorld(); created != nil {
		created.World = name
	}
	return out
}
