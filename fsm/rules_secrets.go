package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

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

// A private world keeps its command and its program's words from its team. Sentences travel far:
// into events, webhooks, the records of hosts and the reasons of other jobs. So no sentence quotes
// such a world, for any reader. Its words stay in a few fields, which Conceal removes from answers.

const (
	featurePrivate = "private" // it knows SpawnOrder.Private
	// privateReason replaces an error of a private world, which may name its files.
	privateReason = "the reason is private"
)

func (w *world) isPrivate() bool { return w.rec.Spec.GetPrivate() }

func (j *job) isPrivate() bool { return j.rec.Spec.Roles[0].World.GetPrivate() }

// checkPrivate refuses a new private world that the cluster could not protect.
func (s *State) checkPrivate(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const field, contradicts = "spec.private", musterv1.Reason_REASON_CONTRADICTS
	switch {
	case !spec.GetPrivate():
	case !s.follows(worldsMayBePrivate):
		return refuseField(musterv1.Reason_REASON_UNSUPPORTED, field, "a private job needs newer rules; see 'muster cluster upgrade-check'")
	case spec.Exec == nil:
		return refuseField(contradicts, field, "only a world with a program can be private")
	case !s.core.Security.GetSecured():
		return refuseField(contradicts, field, "an open cluster cannot keep a job private, since every caller is an administrator; "+
			"secure it, or omit --private")
	}
	return nil
}

// checkPrivateRoles refuses a job that is private in part. Its roles share causes and passes.
func checkPrivateRoles(spec *musterv1.JobSpec) *musterv1.Refusal {
	for i, role := range spec.Roles {
		if first := spec.Roles[0]; role.World.GetPrivate() != first.World.GetPrivate() {
			return invalidJob(roleField(i, "world.private"), "only one of the roles %s and %s is private: make the whole job private",
				first.Name, role.Name)
		}
	}
	return nil
}

// PermitPrivate refuses a caller that sees a private world, and is not its owner, an administrator
// or a rank of its job. The owner needs the same proof as in permitActAs. rec may be nil.
func (r Rights) PermitPrivate(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	const cannot = "cannot %s world %s: it is private"
	switch {
	case !rec.GetSpec().GetPrivate(), r.IsAdmin():
	case r.is(musterv1.Caller_KIND_PASS) && r.generation == rec.Generation, r.job != 0 && r.job == rec.Replica.GetGeneration():
	case !r.ownsWorld(rec):
		return notAllowed(cannot+"; ask its owner %s", verb, rec.World, rec.Owner)
	case rec.UnixUser != "" && rec.UnixUser != r.UnixUser, rec.UnixUser == "" && rec.OwnerSerial != r.record.GetCredential().GetSerial():
		return notAllowed(cannot+" to an earlier token or Unix user of %s; ask an administrator", verb, rec.World, rec.Owner)
	}
	return nil
}

func privateName(action string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	return notAllowed("cannot %s %s: the name belongs to a private job of %s; choose another name", action, rec.World, rec.Owner)
}

// asReported returns the exit of a rank as the rules take it. The failure of a private world
// becomes its last line, unless it only describes the host.
func asReported(w *musterv1.WorldRecord, exit *musterv1.Exit) *musterv1.Exit {
	if !w.Spec.GetPrivate() || exit.Failure == "" || exit.NoUser || exit.Unfit && !exit.Unwell {
		return exit
	}
	exit = proto.CloneOf(exit)
	exit.LastLines = strings.TrimPrefix(strings.TrimRight(exit.LastLines, "\n")+"\nmuster: "+exit.Failure, "\n")
	exit.Failure = privateReason
	return exit
}

// quotable returns the part of an exit, which may be nil, that a sentence may quote.
func quotable(w *musterv1.WorldRecord, exit *musterv1.Exit) *musterv1.Exit {
	if w.Spec.GetPrivate() {
		return exitKeyOf(exit).message()
	}
	return exit
}

// quoteReason returns what a sentence may quote of a reason that the program of w has given.
func (w *world) quoteReason(reason string) string {
	if w.isPrivate() && reason != "" {
		return privateReason
	}
	return reason
}

// privateText replaces the program, the command line and the log file of a private world.
const privateText = "(private)"
