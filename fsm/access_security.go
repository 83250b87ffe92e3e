package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// The state has no key. It stores the fingerprint of the secret that nodes must use, and
// ciphertexts that the leader makes and opens.

// Security returns how the cluster protects its connections; nil if it never had a secret. The
// caller must not change it.
func (s *State) Security() *musterv1.Security { return s.core.Security }

// updateSecurity stores a changed copy of the cluster's Security, and emits an event if it differs.
func (s *State) updateSecurity(text string, change func(*musterv1.Security)) *musterv1.Outcome {
	next := proto.CloneOf(cmp.Or(s.core.Security, &musterv1.Security{}))
	if change(next); !proto.Equal(next, s.core.Security) {
		s.emitAccess("%s", text)
		next.Number, s.core.Security = s.core.Number, next
	}
	return &musterv1.Outcome{Body: &musterv1.Outcome_Security{Security: next}}
}

// adoptSecret takes the secret of a new leader if the state has none, or if all nodes have lost it.
// A new cluster is secured from then on.
func (s *State) adoptSecret(t *musterv1.TermStart, isNew bool) {
	present := s.core.Security.GetFingerprint()
	if len(t.Fingerprints) == 0 || present != "" && (!t.NewSecret || slices.Contains(t.Fingerprints, present)) {
		return
	}
	fingerprint := clipTo(t.Fingerprints[len(t.Fingerprints)-1], maxAccessName)
	if isNew {
		s.core.Security = &musterv1.Security{Secured: true, Fingerprint: fingerprint, Number: s.core.Number}
		return
	}
	s.access = newAccessTable()
	s.updateSecurity(fmt.Sprintf("the cluster has the new secret %.4s, and no identities", fingerprint), func(sec *musterv1.Security) {
		sec.Fingerprint, sec.Previous = fingerprint, ""
	})
}

func refuseNoSecret() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_CONTRADICTS, "the cluster has no secret yet; restart all nodes with one, and without --insecure")
}

func (s *State) applySecure(q *musterv1.SecureRequest) *musterv1.Outcome {
	s.draw()
	if s.core.Security == nil {
		return refuseNoSecret()
	}
	text := "the cluster is secured"
	if q.GetOff() {
		text = "the cluster is open"
	}
	return s.updateSecurity(text, func(sec *musterv1.Security) { sec.Secured, sec.Reopened = !q.GetOff(), q.GetOff() })
}

func (s *State) applyRotate(q *musterv1.RotateRequest) *musterv1.Outcome {
	s.draw()
	switch now := s.core.Security; {
	case now == nil:
		return refuseNoSecret()
	case q.Fingerprint == "" || len(q.Fingerprint) > maxAccessName:
		return refuseField(musterv1.Reason_REASON_INVALID, "fingerprint", "%d bytes: must be 1 to %d", len(q.Fingerprint), maxAccessName)
	case now.Fingerprint == q.Fingerprint:
		return &musterv1.Outcome{Body: &musterv1.Outcome_Security{Security: now}}
	case now.Previous != "":
		return refuse(musterv1.Reason_REASON_CONTRADICTS, "the secret %.4s is not retired yet; run 'muster secret retire' first", now.Previous)
	}
	return s.updateSecurity(fmt.Sprintf("the secret %.4s replaces %.4s", q.Fingerprint, s.core.Security.Fingerprint), func(sec *musterv1.Security) {
		sec.Fingerprint, sec.Previous = q.Fingerprint, sec.Fingerprint
	})
}

func (s *State) applyRetire() *musterv1.Outcome {
	s.draw()
	if s.core.Security == nil {
		return refuseNoSecret()
	}
	return s.updateSecurity(fmt.Sprintf("the secret %.4s is retired", s.core.Security.Previous), func(sec *musterv1.Security) { sec.Previous = "" })
}

// checkSecrets refuses secret variables that are not encrypted with the secret in use.
func (s *State) checkSecrets(exec *musterv1.Exec) *musterv1.Outcome {
	for _, v := range exec.GetSecrets() {
		switch {
		case !s.core.Security.GetSecured():
			return refuse(musterv1.Reason_REASON_CONTRADICTS, "%s", OpenHasNoSecrets)
		case v.Value != nil:
			return refuseField(musterv1.Reason_REASON_INVALID, "exec.secrets", "a value is not encrypted")
		case v.Fingerprint != s.core.Security.Fingerprint:
			return refuse(musterv1.Reason_REASON_DROPPED, "the secret of the cluster has just changed: send the request again")
		}
	}
	return nil
}

// OpenHasNoSecrets is why an open cluster refuses secret variables.
const OpenHasNoSecrets = "an open cluster cannot keep secret variables; secure it, or use --env"

// SealedWith returns the secret variables that a secret has encrypted, without their field `after`.
func (s *State) SealedWith(fingerprint string) (found []*musterv1.Reseal) {
	recs := append(slices.Collect(s.roleTemplates()), s.ended...)
	for _, w := range s.worldsFrom("") {
		recs = append(recs, w.rec)
	}
	for _, rec := range recs {
		for _, v := range rec.Spec.GetExec().GetSecrets() {
			if v.Fingerprint == fingerprint {
				found = append(found, &musterv1.Reseal{World: rec.World, Before: v})
			}
		}
	}
	return found
}

func (s *State) applyReseal(q *musterv1.Reseal) *musterv1.Outcome {
	if q.Environment != nil {
		s.resealEnvironment(q.Environment)
		return &musterv1.Outcome{}
	}
	s.resealJob(q)
	for _, w := range append(slices.Clone(s.ended), s.latestRecord(q.World)) {
		if w.GetWorld() != q.World || proto.Size(q.After) != proto.Size(q.Before) {
			continue
		}
		if i := slices.IndexFunc(w.GetSpec().GetExec().GetSecrets(), func(v *musterv1.SecretVariable) bool { return proto.Equal(v, q.Before) }); i >= 0 {
			s.updateRecord(w.Generation, func(rec *musterv1.WorldRecord) { rec.Spec.Exec.Secrets[i] = q.After })
		}
	}
	return &musterv1.Outcome{}
}

// HasCiphertexts reports whether a spec has parts that views omit.
func HasCiphertexts(spec *musterv1.WorldSpec) bool {
	return len(spec.GetExec().GetSecrets()) > 0 || spec.GetEnvironment() != nil
}

// withoutSecrets returns a spec whose secret variables have only names, and whose environment is
// empty.
func withoutSecrets(spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	if !HasCiphertexts(spec) {
		return spec
	}
	spec = proto.CloneOf(spec)
	if spec.Environment != nil {
		spec.Environment = &musterv1.Environment{}
	}
	for i, v := range spec.GetExec().GetSecrets() {
		spec.Exec.Secrets[i] = &musterv1.SecretVariable{Name: v.Name}
	}
	return spec
}

// AnonymousHosts returns the living hosts that have joined without a credential.
func (s *State) AnonymousHosts() (names []string) {
	for _, h := range unsorted(nil, s.pool.hosts) {
		if h.rec.Owner == "" && s.hostRecord(h).isAlive() {
			names = append(names, h.name)
		}
	}
	slices.Sort(names)
	return names
}

// RunOf returns the spawn order and the pass of a member that a host runs; order is 0 for other
// members.
func (s *State) RunOf(p *musterv1.ProcRef) (order uint64, pass string) {
	if rec := s.joinedAs(p); rec.isRunning() {
		return rec.order, s.passOf(s.worlds[rec.world()], rec)
	}
	return 0, ""
}
