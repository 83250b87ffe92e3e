package server

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/grpc"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/form"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

// hideSecrets removes from a request what the log must not contain, on the node that receives it.
func (s *Server) hideSecrets(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (_ any, err error) {
	switch q := req.(type) {
	case *musterv1.UpsertWorldRequest:
		err = seal(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, q.GetSpec().GetWorld(), q.GetSpec().GetExec())
		err = cmp.Or(err, sealEnvironment(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, callerOf(ctx), q.GetSpec()))
	case *musterv1.SubmitJobRequest:
		err = sealJob(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, callerOf(ctx), q.GetSpec())
	case *musterv1.RestartRequest:
		err = seal(s.cfg.Keys.Current(), connOf(ctx).remote.Peer, q.GetWorld(), q.GetExec())
	case *musterv1.JoinRequest:
		if token, err := tlsconf.ParseToken(q.Pass); err == nil {
			run, _ := token.Run()
			q.Pass = run.Proof
		}
	}
	if err != nil {
		return nil, err
	}
	return handle(ctx, req)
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

func sealed(secret *tlsconf.Secret, world, name string, value []byte) *musterv1.SecretVariable {
	return &musterv1.SecretVariable{Name: name, Sealed: secret.Seal(world, name, value), Fingerprint: secret.Fingerprint()}
}

// environmentName takes the place of a variable's name in the ciphertext. No variable has it.
const environmentName = "submitted environment"

// sealEnvironment encrypts the variables of a submitter. Their id depends on the caller, so nobody
// can test a guess against the world of another.
func sealEnvironment(secret *tlsconf.Secret, from tlsconf.Peer, caller *musterv1.Caller, spec *musterv1.WorldSpec) error {
	switch e := spec.GetEnvironment(); {
	case e == nil:
	case from.Plain():
		return rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "%s", fsm.OpenHasNoEnvironment)
	case len(e.Variables) > 0:
		id := secret.Seal(fsm.CallerName(caller), "id of a "+environmentName, e.Variables)[:fsm.EnvironmentIDBytes]
		spec.Environment = sealedEnvironment(secret, slices.Clone(id), e.Variables)
	case from.Name.Node() == "":
		return form.Invalid("spec.environment", "has no variables; only nodes may send ciphertext")
	}
	return nil
}

func sealedEnvironment(secret *tlsconf.Secret, id, variables []byte) *musterv1.Environment {
	return &musterv1.Environment{Id: id, Sealed: secret.Seal(string(id), environmentName, variables), Fingerprint: secret.Fingerprint()}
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
			r.After.SealedFor = r.Before.SealedFor
			changes = append(changes, r)
		}
	}
	for _, e := range environments {
		if variables, ok := from.Open(string(e.Id), environmentName, e.Sealed); ok {
			changes = append(changes, &musterv1.Reseal{Environment: sealedEnvironment(to, e.Id, variables)})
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
	if secret := k.Find(e.Fingerprint); secret != nil {
		variables, _ = secret.Open(string(e.Id), environmentName, e.Sealed)
	}
	return variables
}
