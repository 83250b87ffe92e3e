package server

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/form"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

// hideSecrets removes from a request what the log must not contain, on the node that receives it.
func (s *Server) hideSecrets(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if err := s.sealRequest(ctx, req); err != nil {
		return nil, err
	}
	return handle(ctx, req)
}

func (s *Server) sealRequest(ctx context.Context, req any) (err error) {
	switch q := req.(type) {
	case *musterv1.UpsertWorldRequest:
		err = seal(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, q.GetSpec().GetWorld(), q.GetSpec().GetExec())
		s.sealVariables(ctx, q.GetSpec().GetWorld(), q.GetSpec().GetExec())
		err = cmp.Or(err, sealEnvironment(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, callerOf(ctx), q.GetSpec(), s.rules()))
		err = cmp.Or(err, sealLogins(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, q.GetSpec().GetWorld(), q.GetImageLogins()))
	case *musterv1.ChangeJobRequest:
		err = sealLogins(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, q.GetJob(), q.GetImageLogins())
	case *musterv1.SubmitJobRequest:
		err = sealJob(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, callerOf(ctx), q.GetSpec(), s.rules())
		for _, role := range q.GetSpec().GetRoles() {
			s.sealVariables(ctx, q.Spec.Job, role.GetWorld().GetExec())
		}
	case *musterv1.RestartRequest:
		err = seal(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, q.GetWorld(), q.GetExec())
		s.sealVariables(ctx, q.GetWorld(), q.GetExec())
	case *musterv1.JoinRequest:
		if token, err := tlsconf.ParseToken(q.Pass); err == nil {
			run, _ := token.Run()
			q.Pass = run.Proof
		}
	}
	return err
}

// seal encrypts the secret variables of a program.
func seal(secret *tlsconf.Secret, from tlsconf.Peer, world string, exec *musterv1.Exec) error {
	for i, v := range exec.GetSecrets() {
		switch {
		case from.Plain():
			return rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "%s", fsm.OpenHasNoSecrets)
		case v.Value != nil:
			exec.Secrets[i] = sealed(secret, world, v.Name, v.Value)
		case from.Name.Node() == "":
			return form.Invalid("exec.secrets", "%s has no value; only nodes may send ciphertext", v.Name)
		}
	}
	return nil
}

// submitDirVariable is in nearly every program. It repeats the working directory, so it needs no
// ciphertext.
const submitDirVariable = "MUSTER_SUBMIT_DIR"

// sealVariables encrypts the ordinary variables of a program, if the cluster is secured. It must
// follow seal, which refuses the ciphertexts that a client has sent.
func (s *Server) sealVariables(ctx context.Context, name string, exec *musterv1.Exec) {
	staysPlain := func(v *musterv1.Label) bool {
		return v.GetValue() == "" || v.Key == submitDirVariable || fsm.MustStayPlain(v)
	}
	needsSeal := slices.ContainsFunc(exec.GetVariables(), func(v *musterv1.Label) bool { return !staysPlain(v) })
	if !needsSeal || connOf(ctx).remote.Peer.Plain() || s.rules() < fsm.VariablesAreSealed {
		return
	}
	s.local(func(st *fsm.State) { needsSeal = st.Security().GetSecured() && !st.StoresVariables(name, exec) })
	if !needsSeal {
		return
	}
	exec.Variables = slices.DeleteFunc(exec.Variables, func(v *musterv1.Label) bool {
		if staysPlain(v) {
			return false
		}
		at, isOverridden := slices.BinarySearchFunc(exec.Secrets, v.Key, func(secret *musterv1.SecretVariable, name string) int {
			return cmp.Compare(secret.GetName(), name)
		})
		if !isOverridden {
			exec.Secrets = slices.Insert(exec.Secrets, at, sealed(s.cfg.Keys.Current(), name, v.Key, []byte(v.Value)))
			exec.Secrets[at].IsPlain = true
		}
		return true
	})
}

// sealLogins encrypts logins as the secret variables that they are to become.
func sealLogins(secret *tlsconf.Secret, from tlsconf.Peer, name string, logins []*musterv1.ImageLogin) error {
	for _, login := range logins {
		if login.GetCredentials() == nil {
			continue
		}
		exec := &musterv1.Exec{Secrets: []*musterv1.SecretVariable{login.Credentials}}
		if err := seal(secret, from, name, exec); err != nil {
			return err
		}
		login.Credentials = exec.Secrets[0]
	}
	return nil
}

func sealed(secret *tlsconf.Secret, world, name string, value []byte) *musterv1.SecretVariable {
	return &musterv1.SecretVariable{Name: name, Sealed: secret.Seal(world, name, value), Fingerprint: secret.Fingerprint()}
}

// environmentName takes the place of a variable's name in the ciphertext. No variable has it.
const environmentName = "submitted environment"

// sealEnvironment encrypts the variables and the script of a submitter. Their id depends on the
// caller, so nobody can test a guess against the world of another.
func sealEnvironment(secret *tlsconf.Secret, from tlsconf.Peer, caller *musterv1.Caller, spec *musterv1.WorldSpec, rules uint32) error {
	switch e := spec.GetEnvironment(); {
	case e == nil:
	case from.Plain() && len(e.Script) > 0:
		return rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "%s", fsm.OpenHasNoScript)
	case from.Plain():
		return rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "%s", fsm.OpenHasNoEnvironment)
	case len(e.Variables) > 0 || len(e.Script) > 0:
		plaintext := plaintextOf(e)
		id := secret.Seal(fsm.CallerName(caller), "id of a "+environmentName, plaintext)[:fsm.EnvironmentIDBytes]
		if len(e.Script) > 0 && rules >= rulesWithSeeds {
			plaintext = withSeed(secret, id, plaintext)
		}
		spec.Environment = sealedEnvironment(secret, slices.Clone(id), plaintext)
	case from.Name.Node() == "":
		return form.Invalid("spec.environment", "has no variables; only nodes may send ciphertext")
	}
	return nil
}

func sealedEnvironment(secret *tlsconf.Secret, id, plaintext []byte) *musterv1.Environment {
	return &musterv1.Environment{Id: id, Sealed: secret.Seal(string(id), environmentName, plaintext), Fingerprint: secret.Fingerprint()}
}

// scriptMark begins the plaintext of an environment with a script. The encoded message follows. Any
// other plaintext has only the variables, which never begin with this byte.
const scriptMark = 0

// plaintextOf returns the bytes that are encrypted for an environment.
func plaintextOf(e *musterv1.Environment) []byte {
	if len(e.Script) == 0 {
		return e.Variables
	}
	// Omits Id, Sealed, Fingerprint.
	encoded, _ := proto.Marshal(&musterv1.Environment{Variables: e.Variables, Script: e.Script}) // it has only bytes
	return append([]byte{scriptMark}, encoded...)
}

// rulesWithSeeds is the first version of the rules whose leaders all use the seed of a script.
const rulesWithSeeds = 5

// withSeed adds a secret to the plaintext of a script, in the field Id of its message. The keys of
// a batch job derive from this seed. A rotation encrypts it again, so it does not change them.
func withSeed(secret *tlsconf.Secret, id, plaintext []byte) []byte {
	seed := secret.Seal(string(id), "seed of a "+environmentName, nil)
	field, _ := proto.Marshal(&musterv1.Environment{Id: seed}) // it has only bytes
	return slices.Concat(plaintext, field)
}

// environmentOf is the reverse of plaintextOf. It returns nil if the plaintext is damaged.
func environmentOf(plaintext []byte) *musterv1.Environment {
	if len(plaintext) == 0 || plaintext[0] != scriptMark {
		return &musterv1.Environment{Variables: plaintext}
	}
	e := &musterv1.Environment{}
	if proto.Unmarshal(plaintext[1:], e) != nil {
		return nil
	}
	return e
}

// reseal encrypts the variables that have the previous secret with the current one.
func (s *Server) reseal(ctx context.Context, security *musterv1.Security) error {
	from, to := s.cfg.Keys.Find(security.GetPrevious()), s.cfg.Keys.Find(security.GetFingerprint())
	if from == nil || to == nil {
		return nil
	}
	var found, changes []*musterv1.Reseal
	var environments []*musterv1.Environment
	s.local(func(st *fsm.State) { found, environments = st.SealedWith(security.Previous), st.Environments() })
	// If a ciphertext cannot be opened, its ranks report that.
	for _, r := range found {
		world := cmp.Or(r.Before.SealedFor, r.World)
		if value, ok := from.Open(world, r.Before.Name, r.Before.Sealed); ok {
			r.After = sealed(to, world, r.Before.Name, value)
			r.After.SealedFor, r.After.IsPlain = r.Before.SealedFor, r.Before.IsPlain
			changes = append(changes, r)
		}
	}
	for _, e := range environments {
		if plaintext, ok := from.Open(string(e.Id), environmentName, e.Sealed); ok {
			changes = append(changes, &musterv1.Reseal{Environment: sealedEnvironment(to, e.Id, plaintext)})
		}
	}
	for _, r := range changes {
		out, err := s.cfg.System.Propose(ctx, &musterv1.Command{Body: &musterv1.Command_Reseal{Reseal: r}})
		if _, err := result(out, err, (*musterv1.Outcome).GetBody); err != nil {
			return err
		}
	}
	return nil
}

// Keys implements system.Keys with a Keyring that has a secret.
type Keys struct{ *tlsconf.Keyring }

// Pass implements system.Keys.
func (k Keys) Pass(rank *musterv1.ProcRef, order uint64, proof string) string {
	return k.Current().Pass(tlsconf.Run{World: rank.World, Rank: rank.Rank, Order: order, Proof: proof}).Text()
}

// Open implements system.Keys.
func (k Keys) Open(world string, v *musterv1.SecretVariable) (value []byte) {
	if secret := k.Find(v.Fingerprint); secret != nil {
		value, _ = secret.Open(cmp.Or(v.SealedFor, world), v.Name, v.Sealed)
	}
	return value
}

// OpenEnvironment implements system.Keys.
func (k Keys) OpenEnvironment(e *musterv1.Environment) (variables []byte) {
	return k.decrypt(e).GetVariables()
}

// OpenScript is OpenEnvironment for the stored script; nil if there is none.
func (k Keys) OpenScript(e *musterv1.Environment) []byte { return k.decrypt(e).GetScript() }

// OpenSeed returns the secret that is stored with a script; nil if there is none.
func (k Keys) OpenSeed(e *musterv1.Environment) []byte { return k.decrypt(e).GetId() }

// decrypt returns neither variables nor a script if this node lacks the secret.
func (k Keys) decrypt(e *musterv1.Environment) *musterv1.Environment {
	secret := k.Find(e.Fingerprint)
	if secret == nil {
		return nil
	}
	plaintext, _ := secret.Open(string(e.Id), environmentName, e.Sealed)
	return environmentOf(plaintext)
}
