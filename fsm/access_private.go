package fsm

import (
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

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
