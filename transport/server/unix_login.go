package server

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/share"
	"muster/transport/mux"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

// The token of a Unix login is its Caller, signed with the cluster's secret. So every node verifies
// it, and the log needs no entry for it. The state checks the rights of that caller at each request
// (fsm/rules_access_unix_logins.go). Only the expiry is checked here: a call may outlast its token.
//
// A stream lasts as long as the newest token that its node has seen of the same identity from the
// same host. The leader sees each token when it makes it, so a client that keeps renewing keeps its
// execs and sessions. Any other stream ends with a refusal after which the client opens it again.
//
// For example, ann opens a shell at 12:00, and her client renews its token every minute. She leaves
// her group at 12:30, so the last token is from 12:29, and the shell is cut off at 12:34.

const (
	// Agents ask whether they may vouch at least this far apart, and all together at most once in
	// askAgainPerHost.
	minAskAgain, askAgainPerHost = 2 * time.Second, 10 * time.Millisecond
)

// loginExpired refuses a call whose token has expired. Correct clients get it, for example after an
// outage, so it does not count as a wrong credential.
var loginExpired = unknownCaller("the token of this Unix login has expired; get a new one from your host")

func (v *accessService) SetGroupRule(ctx context.Context, q *musterv1.SetGroupRuleRequest) (*musterv1.SetGroupRuleResponse, error) {
	c := &musterv1.Command{Body: &musterv1.Command_SetGroupRule{SetGroupRule: q}}
	r, err := apply(ctx, v.s, c, (*musterv1.Outcome).GetSetGroupRule)
	if err == nil {
		v.s.awaitNodes(ctx, func(n *musterv1.NodeStatus) bool { return n.Number >= r.Number })
	}
	return r, err
}

// Vouch makes the token of a Unix user. The refusal of a user is an ordinary error, which neither
// slows the connection of the host nor raises an alarm about it.
func (v *accessService) Vouch(ctx context.Context, q *musterv1.VouchRequest) (*musterv1.VouchResponse, error) {
	s := v.s
	user, lifetime, err := s.readLogin(ctx, q)
	if err == nil && user.Serial == 0 {
		if err := s.recordFirstLogin(ctx, q, user.UnixLogin.Group); err != nil {
			return nil, err
		}
		user, lifetime, err = s.readLogin(ctx, q)
	}
	if err != nil {
		return nil, err
	}
	if user.Serial == 0 {
		return nil, rpcstatus.New(musterv1.Reason_REASON_DROPPED, "the identity of %s has just changed: send the request again", q.UnixUser)
	}
	claims, _ := proto.Marshal(user) // its texts are UTF-8
	s.streams.prolong(user)
	return &musterv1.VouchResponse{
		Token: s.cfg.Keys.Current().UnixLogin(claims).Text(), LifetimeNs: int64(lifetime), Name: user.Name, Authority: s.authority(),
	}, nil
}

func (s *Server) readLogin(ctx context.Context, q *musterv1.VouchRequest) (user *musterv1.Caller, lifetime time.Duration, _ error) {
	var refusal *musterv1.Refusal
	_, err := s.read(ctx, q, func(st *fsm.State, host fsm.Rights) { user, lifetime, refusal = st.Vouch(host, q) })
	if err != nil {
		return nil, 0, err
	}
	return user, lifetime, rpcstatus.Error(refusal)
}

// recordFirstLogin writes a login to the log, with only the group that has admitted the user. The
// admission queue counts the call as a read, so a host gets only one such write at a time.
func (s *Server) recordFirstLogin(ctx context.Context, q *musterv1.VouchRequest, group string) error {
	first := proto.CloneOf(q)
	first.Groups = []string{group}
	sit := share.Stand(ctx)
	leave, err := s.firstLogins.Enter(ctx, s.flowOf(callerOf(ctx), "").Caller, 1, 1)
	if err != nil {
		return statusOf(err)
	}
	defer leave()
	c := &musterv1.Command{Body: &musterv1.Command_Vouch{Vouch: first}}
	if _, err := apply(ctx, s, c, (*musterv1.Outcome).GetBody); err != nil {
		return err
	}
	if err := sit(); err != nil {
		return statusOf(err)
	}
	return nil
}

// identifyUnixLogin is identify for the token of a Unix login.
func (s *Server) identifyUnixLogin(from *mux.Remote, token tlsconf.Token) (*musterv1.Caller, *musterv1.Refusal) {
	caller := &musterv1.Caller{}
	secret := s.cfg.Keys.Find(token.Fingerprint)
	if secret == nil || proto.Unmarshal(secret.Claims(token), caller) != nil || caller.UnixLogin == nil {
		return nil, unknownCaller(tlsconf.NoCredential)
	}
	caller.Address = from.Host()
	var refusal *musterv1.Refusal
	var isBehind, hasExpired bool
	_, _, leads := s.cfg.System.Serving() // before the state is read, which can only be newer
	s.local(func(st *fsm.State) {
		isBehind, hasExpired = st.Number() < caller.UnixLogin.Number, st.LoginHasExpired(caller.UnixLogin)
		_, refusal = st.RightsOf(caller)
	})
	switch {
	case isBehind && !leads:
		return nil, lagging
	case refusal.GetFinal():
		return caller, refusal
	case hasExpired:
		return caller, loginExpired
	case refusal == nil:
		s.noteUnixLogin(caller)
	}
	return caller, nil
}

// noteUnixLogin records the use of a valid token. It keeps the fingerprint of the last use, since a
// rotation must know which secret the identity's lasting token has.
func (s *Server) noteUnixLogin(caller *musterv1.Caller) {
	stored, _ := s.uses.Load(caller.Name)
	last, _ := stored.(use)
	s.uses.Store(caller.Name, use{time.Now(), caller.Address, last.fingerprint})
	s.streams.prolong(caller)
}

// tokenOf returns the login whose expiry applies to a caller; nil if there is none. The session of
// a browser has its own lifetime.
func tokenOf(caller *musterv1.Caller) *musterv1.UnixLogin {
	if len(caller.GetBrowser()) > 0 {
		return nil
	}
	return caller.GetUnixLogin()
}

// hasExpired reports whether a token has expired. login may be nil.
func (s *Server) hasExpired(login *musterv1.UnixLogin) (expired bool) {
	if login != nil {
		s.local(func(st *fsm.State) { expired = st.LoginHasExpired(login) })
	}
	return expired
}

// endsWithToken reports whether a stream needs a token that has not expired. A lease shows nothing,
// and must keep its job while the caller's agent is down. A transfer ends by itself, and could not
// continue where it was cut off.
func endsWithToken(request proto.Message) bool {
	switch request.(type) {
	case *musterv1.AttendRequest, *musterv1.UploadArchiveRequest, *musterv1.DownloadArchiveRequest:
		return false
	}
	return true
}

// prolong lets the streams of a Unix login last as long as a newer token from the same host.
func (all *openStreams) prolong(caller *musterv1.Caller) {
	newer := caller.UnixLogin
	all.mu.Lock()
	defer all.mu.Unlock()
	for o := range all.by[credentialOf(caller)] {
		token := o.token.Load()
		if token == nil {
			continue
		}
		isOfSameHost := token.Voucher == newer.Voucher && token.Machine == newer.Machine
		if isOfSameHost && token.UntilNs < newer.UntilNs {
			o.token.Store(newer)
		}
	}
}
