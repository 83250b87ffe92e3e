package fsm

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// MaxSecrets bounds the secret variables of a program.
const MaxSecrets = 64

// MergeExec returns a program with the changes of a request that has the field merge. It drops the
// secret variables of have for which canKeep is false, and returns their names. An error continues
// a sentence whose subject is the world.
func MergeExec(
	have *musterv1.Exec, q *musterv1.RestartRequest, canKeep func(*musterv1.SecretVariable) bool,
) (merged *musterv1.Exec, dropped []string, err error) {
	had := variableNames(have)
	for _, name := range q.GetUnsetVariables() {
		if !had[name] {
			return nil, nil, fmt.Errorf("has no variable %.80q to remove: check its name", name)
		}
	}
	changes := proto.CloneOf(q.GetExec())
	gone := variableNames(changes) // also of the other kind, so that no secret value hides a new plain one
	for _, name := range q.GetUnsetVariables() {
		gone[name] = true
	}
	merged = proto.CloneOf(have)
	merged.Variables = slices.DeleteFunc(merged.Variables, func(v *musterv1.Label) bool { return gone[v.GetKey()] })
	merged.Secrets = slices.DeleteFunc(merged.Secrets, func(v *musterv1.SecretVariable) bool {
		lost := !gone[v.GetName()] && !canKeep(v)
		if lost {
			dropped = append(dropped, v.GetName())
		}
		return lost || gone[v.GetName()]
	})
	if changes.GetProgram() != "" || len(changes.GetArgs()) > 0 {
		merged.Args = nil
	}
	// The descriptor names the fields, so that a later field of Exec needs no line here.
	fields := merged.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); slices.Contains(q.GetResetFields(), string(f.Name())) {
			merged.ProtoReflect().Clear(f)
		}
	}
	proto.Merge(merged, changes)
	slices.SortStableFunc(merged.Variables, func(a, b *musterv1.Label) int { return strings.Compare(a.GetKey(), b.GetKey()) })
	slices.SortStableFunc(merged.Secrets, func(a, b *musterv1.SecretVariable) int { return strings.Compare(a.GetName(), b.GetName()) })
	switch {
	case merged.Program == "":
		return nil, nil, errors.New("would have no program: name one")
	case len(merged.Secrets) > MaxSecrets:
		return nil, nil, fmt.Errorf("would have %d secret variables: at most %d", len(merged.Secrets), MaxSecrets)
	}
	return merged, dropped, nil
}

// variableNames returns the names of the plain and the secret variables of a program.
func variableNames(exec *musterv1.Exec) map[string]bool {
	names := map[string]bool{}
	for _, v := range exec.GetVariables() {
		names[v.GetKey()] = true
	}
	for _, v := range exec.GetSecrets() {
		names[v.GetName()] = true
	}
	return names
}

// canDecrypt reports whether the leader can give hosts the value of a secret variable.
func (s *State) canDecrypt(v *musterv1.SecretVariable) bool { return s.hasSecret(v.Fingerprint) }

// hasSecret reports whether the nodes of a secured cluster have the secret with a fingerprint.
func (s *State) hasSecret(fingerprint string) bool {
	sec := s.core.Security
	return sec.GetSecured() && fingerprint != "" && (fingerprint == sec.Fingerprint || fingerprint == sec.Previous)
}
