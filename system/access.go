package system

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Keys make what the state cannot, since it has no secret. Safe for concurrent use.
type Keys interface {
	// Pass returns the credential of a run whose pass in the state is proof.
	Pass(rank *musterv1.ProcRef, order uint64, proof string) string
	// Open decrypts a secret variable of a world; nil if it cannot.
	Open(world string, v *musterv1.SecretVariable) []byte
	// OpenEnvironment does the same for the variables of a submitter.
	OpenEnvironment(e *musterv1.Environment) []byte
	// OpenScript decrypts the script in an environment.
	OpenScript(e *musterv1.Environment) []byte
	// OpenSeed decrypts the secret seed that is stored with a script.
	OpenSeed(e *musterv1.Environment) []byte
}

// UseKeys sets the keys of this node. Without them, orders are sent as the state has them. Call it
// before Lead.
func (s *System) UseKeys(k Keys) { s.keys = k }

// complete adds the pass and the values of encrypted variables to a spawn order, which may be nil.
func (l *leadership) complete(o *musterv1.SpawnOrder, order uint64, secured bool) {
	if o == nil || l.keys == nil {
		return
	}
	o.Pass = l.keys.Pass(o.Proc, order, o.Pass)
	if o.Exec.GetSteps() && secured {
		o.AttemptKey = l.attemptKey(o)
	}
	if sealed := o.Environment; sealed != nil {
		o.Environment = &musterv1.Environment{}
		if secured {
			o.Environment = l.openEnvironment(sealed, o.Exec)
		}
	}
	if len(o.Exec.GetSecrets()) == 0 {
		return
	}
	o.Exec = proto.CloneOf(o.Exec)
	fsm.OpenPlainVariables(o.Exec, func(v *musterv1.SecretVariable) []byte { return l.keys.Open(o.Proc.World, v) })
	for i, v := range o.Exec.Secrets {
		// Omits Value, Sealed, Fingerprint, SealedFor, IsPlain: a host gets only the plain value.
		o.Exec.Secrets[i] = &musterv1.SecretVariable{Name: v.Name}
		if secured {
			o.Exec.Secrets[i].Value = l.keys.Open(o.Proc.World, v)
		}
	}
}

// openEnvironment returns SpawnOrder.Environment for a program, which gets the script only if it
// names one. An empty result tells the host that the decryption has failed. So the result is nil if
// there is nothing but a script that the program does not use.
func (l *leadership) openEnvironment(sealed *musterv1.Environment, exec *musterv1.Exec) *musterv1.Environment {
	opened := &musterv1.Environment{Variables: l.keys.OpenEnvironment(sealed)}
	switch {
	case exec.GetScript() != "" || exec.GetPinnedScript() != nil:
		opened.Script = l.keys.OpenScript(sealed)
	case len(opened.Variables) == 0 && len(l.keys.OpenScript(sealed)) > 0:
		return nil
	}
	return opened
}

// attemptKey returns SpawnOrder.AttemptKey, for an order whose environment is still encrypted. It
// is derived from the seed of the script, so each leader finds the same, also after a rotation.
//
// A job of older rules has no seed. Its key derives from a pass that no run has, since no spawn
// order has the number 0, and changes with the secret.
func (l *leadership) attemptKey(o *musterv1.SpawnOrder) []byte {
	attempt := fmt.Sprintf("%x-%d-%d-%d", o.ClusterId, o.Generation, o.Created, o.Attempt)
	var seed []byte
	if o.Environment != nil {
		seed = l.keys.OpenSeed(o.Environment)
	}
	if len(seed) == 0 {
		// Omits Role, Rank, Incarnation.
		key := sha256.Sum256([]byte(l.keys.Pass(&musterv1.ProcRef{World: o.Proc.World}, 0, attempt)))
		return key[:]
	}
	mac := hmac.New(sha256.New, seed)
	mac.Write([]byte(attempt))
	return mac.Sum(nil)
}

// Refused is the error of a request that the state does not authorize.
type Refused struct{ *musterv1.Refusal }

func (r Refused) Error() string { return r.Message }

// reaches reports whether a caller may post to a worker and learn its address.
func reaches(s *fsm.State, caller *musterv1.Caller, worker *musterv1.ProcRef) bool {
	_, refusal := s.Authorize(caller, &musterv1.Endpoint{Proc: worker})
	return refusal == nil
}

// Rights returns those of the session's caller.
func (s *Session) Rights() (r fsm.Rights) {
	s.l.state.Read(func(st *fsm.State) { r, _ = st.SessionRightsOf(s.caller) })
	return r
}

// Pass returns the present pass if the session speaks only for the program of a rank. So programs
// outlast a change of the secret.
func (s *Session) Pass(speaksFor []*musterv1.HelloMember) string {
	kind := s.caller.GetKind()
	if len(speaksFor) != 1 || s.l.keys == nil || kind != musterv1.Caller_KIND_PASS && kind != musterv1.Caller_KIND_UNSPECIFIED {
		return ""
	}
	var order uint64
	var proof string
	if s.l.state.Read(func(st *fsm.State) { order, proof = st.RunOf(speaksFor[0].Proc) }); order == 0 {
		return ""
	}
	return s.l.keys.Pass(speaksFor[0].Proc, order, proof)
}
