package fsm

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// A sweep submits thousands of worlds from one shell. So the spec of a world has only the id of its
// environment, and the ciphertext is stored once, until no living or ended world names it.

const (
	// MaxEnvironment bounds the variables of an environment, in bytes. It leaves room in MaxRequest.
	MaxEnvironment = 100 << 10
	// EnvironmentIDBytes is the length of Environment.Id.
	EnvironmentIDBytes = 16
	// OpenHasNoEnvironment is why an open cluster refuses an environment.
	OpenHasNoEnvironment = "an open cluster cannot encrypt your environment; secure it, or give --export NONE and use --env"

	featureEnvironment = "environment" // it knows SpawnOrder.Environment
)

// environment is a ciphertext, and the number of worlds that name it.
type environment struct {
	rec  *musterv1.Environment
	uses int // derived
}

func environmentID(spec *musterv1.WorldSpec) string { return string(spec.GetEnvironment().GetId()) }

// isSealed reports whether e can be stored.
func isSealed(e *musterv1.Environment) bool {
	return len(e.Variables) == 0 && len(e.Id) == EnvironmentIDBytes && len(e.Sealed) > 0 && fits(e, MaxEnvironment+MaxName)
}

// checkEnvironment refuses an environment that is not encrypted with the secret in use.
func (s *State) checkEnvironment(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const field = "spec.environment"
	switch e := spec.GetEnvironment(); {
	case e == nil:
		return nil
	case spec.Exec == nil:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, "only a world with a program has variables")
	case !s.core.Security.GetSecured():
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, "%s", OpenHasNoEnvironment)
	case !isSealed(e):
		return refuseField(musterv1.Reason_REASON_INVALID, field, "it is not encrypted")
	case e.Fingerprint != s.core.Security.Fingerprint:
		return refuse(musterv1.Reason_REASON_DROPPED, "the secret of the cluster has just changed: send the request again")
	}
	return nil
}

// asStored returns a spec as the record of a world has it.
func asStored(spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	if len(spec.GetEnvironment().GetSealed()) == 0 {
		return spec
	}
	spec = proto.CloneOf(spec)
	spec.Environment = &musterv1.Environment{Id: spec.Environment.Id}
	return spec
}

// holdEnvironment counts a new world among the users of its environment, which may be new.
func (s *State) holdEnvironment(spec *musterv1.WorldSpec) {
	if spec.GetEnvironment() == nil {
		return
	}
	e, known := s.environments.Get(environmentID(spec))
	if !known {
		e.rec = spec.Environment
	}
	e.uses++
	s.putEnvironment(e, !known)
}

// releaseEnvironment undoes holdEnvironment.
func (s *State) releaseEnvironment(spec *musterv1.WorldSpec) {
	e, known := s.environments.Get(environmentID(spec))
	if !known {
		return
	}
	e.uses--
	if e.uses > 0 {
		s.putEnvironment(e, false)
		return
	}
	s.environments.Delete(environmentID(spec))
	s.entry.digest.dropped("environment", spec.Environment)
}

func (s *State) putEnvironment(e environment, changed bool) {
	s.environments.Set(string(e.rec.Id), e)
	if changed {
		s.entry.digest.message(&musterv1.Record{Body: &musterv1.Record_Environment{Environment: e.rec}})
	}
}

// environmentOf returns the ciphertext of a world's environment; nil if it has none.
func (s *State) environmentOf(spec *musterv1.WorldSpec) *musterv1.Environment {
	e, _ := s.environments.Get(environmentID(spec))
	return e.rec
}

// Environments returns the ciphertexts of all environments, by id.
func (s *State) Environments() (all []*musterv1.Environment) {
	for _, e := range s.environments.Values() {
		all = append(all, e.rec)
	}
	return all
}

// resealEnvironment replaces a ciphertext by one under the secret in use.
func (s *State) resealEnvironment(after *musterv1.Environment) {
	e, known := s.environments.Get(string(after.GetId()))
	if known && isSealed(after) && after.Fingerprint == s.core.Security.GetFingerprint() {
		s.putEnvironment(environment{after, e.uses}, true)
	}
}

// loadEnvironment adds a record of a file. The loader has counted the worlds, which precede it.
func (l *loader) loadEnvironment(rec *musterv1.Environment) error {
	if !isSealed(rec) {
		return fmt.Errorf("%w: an environment: %w", ErrStateFile, errBounds)
	}
	if l.environmentUses == nil {
		l.environmentUses = l.s.countEnvironments()
	}
	l.s.environments.Set(string(rec.Id), environment{rec, l.environmentUses[string(rec.Id)]})
	return nil
}

// countEnvironments returns how many worlds and jobs name each environment.
func (s *State) countEnvironments() map[string]int {
	uses := map[string]int{}
	for _, w := range s.worldsFrom("") {
		if w.rec.Spec.GetEnvironment() != nil {
			uses[environmentID(w.rec.Spec)]++
		}
	}
	for _, rec := range s.ended {
		if id := environmentID(rec.Spec); id != "" { // one with a successor has forgotten it
			uses[id]++
		}
	}
	for _, j := range s.jobs.byName.Values() {
		if e := j.rec.Spec.Environment; e != nil {
			uses[string(e.Id)]++
		}
	}
	return uses
}

// checkEnvironments checks that the state has exactly the environments that its worlds name.
func (s *State) checkEnvironments() error {
	uses := s.countEnvironments()
	agrees := len(uses) == s.environments.Len()
	for _, e := range s.environments.Values() {
		agrees = agrees && e.uses > 0 && e.uses == uses[string(e.rec.Id)]
	}
	if !agrees {
		return errors.New("an environment is missing, or no world names it")
	}
	return nil
}
