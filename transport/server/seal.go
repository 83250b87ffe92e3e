package server

import (
	"context"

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

// reseal encrypts the variables that have the previous secret with the current one.
func (s *Server) reseal(ctx context.Context, security *musterv1.Security) error {
	from, to := s.cfg.Keys.Find(security.GetPrevious()), s.cfg.Keys.Find(security.GetFingerprint())
	if from == nil || to == nil {
		return nil
	}
	var found []*musterv1.Reseal
	s.local(func(st *fsm.State) { found = st.SealedWith(security.Previous) })
	for _, r := range found {
		value, ok := from.Open(r.World, r.Before.Name, r.Before.Sealed)
		if !ok {
			continue // its ranks report that
		}
		r.After = sealed(to, r.World, r.Before.Name, value)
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
		value, _ = secret.Open(world, v.Name, v.Sealed)
	}
	return value
}
