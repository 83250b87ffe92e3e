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

// Secrets: the secret of the cluster, and the parts of a world that not everyone may read.
//
// The state has no key. It stores the fingerprint of the secret that nodes must use, and
// ciphertexts that the leader makes and opens. A secured cluster requires a credential of each
// caller. An open cluster does not, so it accepts no new secret variable, environment or private
// world.
//
// The secret is replaced in three steps. Rotate makes a new secret the one in use. The leader
// encrypts each ciphertext again, and proposes Reseal for it. Retire then ends the previous secret.
//
// A world can hide three things:
//
//   - Secret variables. The spec has their ciphertexts, and views show only their names. Servers
//     store ordinary variables in the same form, with is_plain, and decrypt those for their
//     readers.
//   - The environment that it was submitted with. A sweep submits thousands of worlds from one
//     shell. So the spec has only the id of the environment. The ciphertext is stored once, until
//     no job and no living or ended world names it. It also contains a stored or pinned script.
//   - Its command and its program's words, if it is private. Sentences travel far: into events,
//     webhooks, the records of hosts and the reasons of other jobs. So no sentence quotes a private
//     world, for any reader. Its words stay in a few fields, which Conceal (view_private.go)
//     removes from answers.
//
// In testdata, access.txt shows rotations, and people_private.txt shows environments. The tests in
// rules_access_environment_space_test.go show how those are stored.

// adoptSecret takes the secret of a new leader if the state has none, or if all nodes have lost it.
// A new cluster is secured from then on. Any other cluster loses its identities and group rules.
func (s *State) adoptSecret(t *musterv1.TermStart, isNew bool) {
	if len(t.Fingerprints) == 0 {
		return
	}
	present := s.core.Security.GetFingerprint()
	isLost := t.NewSecret && !slices.Contains(t.Fingerprints, present)
	if present != "" && !isLost {
		return
	}
	fingerprint := clipTo(t.Fingerprints[len(t.Fingerprints)-1], maxAccessName)
	if isNew {
		s.core.Security = &musterv1.Security{Secured: true, Fingerprint: fingerprint, Number: s.core.Number}
		return
	}
	s.forgetAllAccess()
	text := fmt.Sprintf("the cluster has the new secret %.4s, and no identities", fingerprint)
	s.updateSecurity(text, func(sec *musterv1.Security) { sec.Fingerprint, sec.Previous = fingerprint, "" })
}

// applySecure secures the cluster, or opens it again.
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

// applyRotate makes another secret the one in use. Only one rotation can be under way.
func (s *State) applyRotate(q *musterv1.RotateRequest) *musterv1.Outcome {
	s.draw()
	present := s.core.Security
	switch {
	case present == nil:
		return refuseNoSecret()
	case q.Fingerprint == "" || len(q.Fingerprint) > maxAccessName:
		return refuseField(musterv1.Reason_REASON_INVALID, "fingerprint",
			"%d bytes: must be 1 to %d", len(q.Fingerprint), maxAccessName)
	case present.Fingerprint == q.Fingerprint: // as in a retry
		return &musterv1.Outcome{Body: &musterv1.Outcome_Security{Security: present}}
	case present.Previous != "":
		return refuse(musterv1.Reason_REASON_CONTRADICTS,
			"the secret %.4s is not retired yet; run 'muster secret retire' first", present.Previous)
	}
	text := fmt.Sprintf("the secret %.4s replaces %.4s", q.Fingerprint, present.Fingerprint)
	return s.updateSecurity(text, func(sec *musterv1.Security) {
		sec.Fingerprint, sec.Previous = q.Fingerprint, sec.Fingerprint
	})
}

// applyRetire ends the secret from before a rotation.
func (s *State) applyRetire() *musterv1.Outcome {
	s.draw()
	if s.core.Security == nil {
		return refuseNoSecret()
	}
	text := fmt.Sprintf("the secret %.4s is retired", s.core.Security.Previous)
	return s.updateSecurity(text, func(sec *musterv1.Security) { sec.Previous = "" })
}

// updateSecurity changes a copy of the cluster's Security, and returns it as an answer. If the copy
// differs, updateSecurity stores it and emits an event with the text.
func (s *State) updateSecurity(text string, change func(*musterv1.Security)) *musterv1.Outcome {
	next := proto.CloneOf(cmp.Or(s.core.Security, &musterv1.Security{}))
	change(next)
	if !proto.Equal(next, s.core.Security) {
		s.emitAccess("%s", text)
		next.Number = s.core.Number
		s.core.Security = next
	}
	return &musterv1.Outcome{Body: &musterv1.Outcome_Security{Security: next}}
}

func refuseNoSecret() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_CONTRADICTS,
		"the cluster has no secret yet; restart all nodes with one, and without --insecure")
}

// Secret variables.

// OpenHasNoSecrets is why an open cluster refuses secret variables.
const OpenHasNoSecrets = "an open cluster cannot keep secret variables; secure it, or use --env"

// checkSecrets refuses secret variables that are not encrypted with the secret in use.
func (s *State) checkSecrets(exec *musterv1.Exec) *musterv1.Outcome {
	for _, v := range exec.GetSecrets() {
		switch {
		case !s.core.Security.GetSecured():
			return refuse(musterv1.Reason_REASON_CONTRADICTS, "%s", OpenHasNoSecrets)
		case v.Value != nil:
			return refuseField(musterv1.Reason_REASON_INVALID, "exec.secrets", "a value is not encrypted")
		case v.Fingerprint != s.core.Security.Fingerprint:
			return refuseChangedSecret()
		}
	}
	return nil
}

// refuseChangedSecret drops a request that was encrypted just before a rotation.
func refuseChangedSecret() *musterv1.Outcome {
	return refuse(musterv1.Reason_REASON_DROPPED, "the secret of the cluster has just changed: send the request again")
}

// applyReseal replaces the ciphertext of an environment, or that of a secret variable in the job
// and the worlds of a name. A variable is replaced only if it is still as the leader has read it,
// and keeps its size.
func (s *State) applyReseal(q *musterv1.Reseal) *musterv1.Outcome {
	if q.Environment != nil {
		s.resealEnvironment(q.Environment)
		return &musterv1.Outcome{}
	}
	s.resealJob(q)
	isAsRead := func(v *musterv1.SecretVariable) bool { return proto.Equal(v, q.Before) }
	// The latest record may be nil. If it has ended, it is listed and written twice.
	for _, w := range append(slices.Clone(s.ended), s.latestRecord(q.World)) {
		if w.GetWorld() != q.World || proto.Size(q.After) != proto.Size(q.Before) {
			continue
		}
		if i := slices.IndexFunc(w.GetSpec().GetExec().GetSecrets(), isAsRead); i >= 0 {
			s.updateWorldRecord(w.Generation, func(rec *musterv1.WorldRecord) { rec.Spec.Exec.Secrets[i] = q.After })
		}
	}
	return &musterv1.Outcome{}
}

// CountSecrets returns the number of variables that count toward MaxSecrets.
func CountSecrets(variables []*musterv1.SecretVariable) (n int) {
	for _, v := range variables {
		if !v.GetIsPlain() {
			n++
		}
	}
	return n
}

// HasCiphertexts reports whether a spec has secret variables or an environment, which views omit.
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
		// Omits Value, Sealed, Fingerprint, SealedFor: only the name is not secret.
		spec.Exec.Secrets[i] = &musterv1.SecretVariable{Name: v.Name, IsPlain: v.IsPlain}
	}
	return spec
}

// Environments.

const (
	// MaxEnvironment bounds the variables and the script of an environment together, in bytes. It
	// leaves room in MaxRequest.
	MaxEnvironment = 100 << 10
	// EnvironmentIDBytes is the length of Environment.Id.
	EnvironmentIDBytes = 16
	// OpenHasNoEnvironment is why an open cluster refuses an environment.
	OpenHasNoEnvironment = "an open cluster cannot encrypt your environment; secure it, or give --export NONE and use --env"
	// OpenHasNoScript is why an open cluster refuses a stored script.
	OpenHasNoScript = "an open cluster cannot encrypt your script; secure it, or submit a file that the hosts have"

	featureEnvironment = "environment" // the agent knows SpawnOrder.Environment
)

// checkEnvironment refuses an environment that is not encrypted with the secret in use.
func (s *State) checkEnvironment(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const field = "spec.environment"
	switch e := spec.GetEnvironment(); {
	case e == nil:
		return nil
	case spec.Exec == nil:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, "only a world with a program has variables")
	case !s.core.Security.GetSecured() && spec.Exec.Script != "":
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, "%s", OpenHasNoScript)
	case !s.core.Security.GetSecured():
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, "%s", OpenHasNoEnvironment)
	case !isSealed(e):
		return refuseField(musterv1.Reason_REASON_INVALID, field, "it is not encrypted")
	case e.Fingerprint != s.core.Security.Fingerprint:
		return refuseChangedSecret()
	}
	return nil
}

// isSealed reports whether e can be stored: it has an id and a bounded ciphertext, but no plain
// text.
func isSealed(e *musterv1.Environment) bool {
	isEncrypted := len(e.Variables) == 0 && len(e.Script) == 0 && len(e.Sealed) > 0
	return isEncrypted && len(e.Id) == EnvironmentIDBytes && fits(e, MaxEnvironment+MaxName)
}

// specAsStored returns a spec as the record of a world has it: with only the id of its environment.
func specAsStored(spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	if len(spec.GetEnvironment().GetSealed()) == 0 {
		return spec
	}
	spec = proto.CloneOf(spec)
	// Omits Variables, Sealed, Fingerprint, Script.
	spec.Environment = &musterv1.Environment{Id: spec.Environment.Id}
	return spec
}

// resealEnvironment replaces the ciphertext of a stored environment, if the new one was made with
// the secret in use.
func (s *State) resealEnvironment(after *musterv1.Environment) {
	e, known := s.environments.Get(string(after.GetId()))
	if known && isSealed(after) && after.Fingerprint == s.core.Security.GetFingerprint() {
		s.putEnvironment(environment{after, e.references}, true)
	}
}

// loadEnvironment checks and adds a record of a file. The worlds precede the environments in the
// file, so the loader counts their references once. Jobs follow, and loadJob adds theirs.
func (l *loader) loadEnvironment(rec *musterv1.Environment) error {
	if !isSealed(rec) {
		return fmt.Errorf("%w: an environment: %w", ErrStateFile, errBounds)
	}
	if l.omitsCiphertexts {
		rec.Sealed = nil
	}
	if l.environmentUses == nil {
		l.environmentUses = l.s.countEnvironments()
	}
	l.s.environments.Set(string(rec.Id), environment{rec, l.environmentUses[string(rec.Id)]})
	return nil
}

// checkEnvironments checks that the state has exactly the environments that its worlds and jobs
// name, and counts their references correctly.
func (s *State) checkEnvironments() error {
	references := s.countEnvironments()
	agrees := len(references) == s.environments.Len()
	for _, e := range s.environments.Values() {
		agrees = agrees && e.references > 0 && e.references == references[string(e.rec.Id)]
	}
	if !agrees {
		return errors.New("an environment is missing, or no world names it")
	}
	return nil
}

// countEnvironments returns how many worlds and jobs name each environment, by its id.
func (s *State) countEnvironments() map[string]int {
	references := map[string]int{}
	for _, w := range s.worldsFrom("") {
		if w.rec.Spec.GetEnvironment() != nil {
			references[environmentID(w.rec.Spec)]++
		}
	}
	for _, rec := range s.ended {
		if id := environmentID(rec.Spec); id != "" { // an ended world with a successor has forgotten the id
			references[id]++
		}
	}
	for _, j := range s.jobs.byName.Values() {
		if e := j.rec.Spec.Environment; e != nil {
			references[string(e.Id)]++
		}
	}
	return references
}

// Private worlds.

const (
	featurePrivate = "private" // the agent knows SpawnOrder.Private
	// privateReason replaces an error of a private world, which may name its files.
	privateReason = "the reason is private"
	// privateText replaces the program, the command line and the log file of a private world.
	privateText = "(private)"
)

func (w *world) isPrivate() bool { return w.rec.Spec.GetPrivate() }

// isPrivate reads only the first role, since checkPrivateRoles makes all roles agree.
func (j *job) isPrivate() bool { return j.rec.Spec.Roles[0].World.GetPrivate() }

// checkPrivate refuses a new private world that the cluster could not protect.
func (s *State) checkPrivate(spec *musterv1.WorldSpec) *musterv1.Outcome {
	const field = "spec.private"
	switch {
	case !spec.GetPrivate():
		return nil
	case !s.follows(worldsMayBePrivate):
		return refuseField(musterv1.Reason_REASON_UNSUPPORTED, field,
			"a private job needs newer rules; see 'muster cluster upgrade-check'")
	case spec.Exec == nil:
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field, "only a world with a program can be private")
	case !s.core.Security.GetSecured():
		return refuseField(musterv1.Reason_REASON_CONTRADICTS, field,
			"an open cluster cannot keep a job private, since every caller is an administrator; "+
				"secure it, or omit --private")
	}
	return nil
}

// checkPrivateRoles refuses a job of which only some roles are private, since the roles of a job
// share causes and passes.
func checkPrivateRoles(spec *musterv1.JobSpec) *musterv1.Refusal {
	for i, role := range spec.Roles {
		if first := spec.Roles[0]; role.World.GetPrivate() != first.World.GetPrivate() {
			return invalidJob(roleField(i, "world.private"),
				"only one of the roles %s and %s is private: make the whole job private", first.Name, role.Name)
		}
	}
	return nil
}

// PermitPrivate refuses a caller that sees a private world, and is not its owner, an administrator
// or a rank of its job. The owner needs the same proof as in permitActAs. rec may be nil.
func (r Rights) PermitPrivate(verb string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	const cannot = "cannot %s world %s: it is private"
	if !rec.GetSpec().GetPrivate() || r.IsAdmin() {
		return nil
	}
	switch {
	case r.isRankOf(rec):
		return nil
	case !r.ownsWorld(rec):
		return notAllowed(cannot+"; ask its owner %s", verb, rec.World, rec.Owner)
	case !r.provesOwnership(rec):
		return notAllowed(cannot+" to an earlier token or Unix user of %s; ask an administrator", verb, rec.World, rec.Owner)
	}
	return nil
}

func privateNameTaken(action string, rec *musterv1.WorldRecord) *musterv1.Refusal {
	refusal := notAllowed("cannot %s %s: the name belongs to a private job of %s; choose another name",
		action, rec.World, rec.Owner)
	return withDetail(refusal, musterv1.Detail_CODE_NAME_OF_OTHER_OWNER, rec.World)
}

// withoutPrivateFailure returns the exit of a rank as the rules take it. In a private world, the
// text of a failure moves to the last lines, which Conceal removes. A text that only describes the
// host stays. A lack of memory is as public as an exit code, but its details are not.
func (s *State) withoutPrivateFailure(w *musterv1.WorldRecord, exit *musterv1.Exit) *musterv1.Exit {
	if !w.Spec.GetPrivate() || exit.Failure == "" {
		return exit
	}
	failedHostCheck := exit.Unfit && !exit.Unwell
	if exit.NoUser || failedHostCheck {
		return exit
	}
	exit = proto.CloneOf(exit)
	exit.LastLines = strings.TrimPrefix(strings.TrimRight(exit.LastLines, "\n")+"\nmuster: "+exit.Failure, "\n")
	lackedMemory := s.reportsLackOfMemory(exit) || saysOutOfMemory(exit.Failure)
	if s.follows(lackOfMemoryIsPublic) && lackedMemory {
		exit.Failure = outOfMemory + "the details are private"
	} else {
		exit.Failure = privateReason
	}
	return exit
}

// quotableExit returns the part of an exit that a sentence may quote. For a private world, that
// part has no last lines. exit may be nil.
func quotableExit(w *musterv1.WorldRecord, exit *musterv1.Exit) *musterv1.Exit {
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
