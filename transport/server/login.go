package server

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/mux"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

const (
	cookieName   = "__Host-muster"
	maxLogin     = 8 << 10 // bytes; an invitation lists all servers
	loginTimeout = 10 * time.Second
)

// OpenBrowser waits for the other nodes if it stores a ticket, which a browser may show to any.
func (v *accessService) OpenBrowser(ctx context.Context, q *musterv1.OpenBrowserRequest) (*musterv1.OpenBrowserResponse, error) {
	r, err := apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_OpenBrowser{OpenBrowser: q}},
		func(*musterv1.Outcome) *musterv1.OpenBrowserResponse { return &musterv1.OpenBrowserResponse{} })
	if err == nil && q.GetTicket() {
		var number uint64
		v.s.local(func(st *fsm.State) { number, r.Fingerprint = st.Number(), st.Security().GetFingerprint() })
		v.s.awaitNodes(ctx, func(n *musterv1.NodeStatus) bool { return n.Number >= number })
	}
	return r, err
}

func (v *accessService) CloseBrowser(ctx context.Context, q *musterv1.CloseBrowserRequest) (*musterv1.CloseBrowserResponse, error) {
	return apply(ctx, v.s, &musterv1.Command{Body: &musterv1.Command_CloseBrowser{CloseBrowser: q}},
		func(*musterv1.Outcome) *musterv1.CloseBrowserResponse { return &musterv1.CloseBrowserResponse{} })
}

// login exchanges {"token": …} for a cookie. It takes a token, a ticket of `muster ui`, or an
// invitation. For that it answers with the new {"name": …, "token": …}, which the user must keep.
// A page that draws that token itself, as "newToken", can repeat a request whose answer was lost.
func (s *Server) login(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	var body struct{ Token, NewToken string }
	_ = json.NewDecoder(http.MaxBytesReader(w, r.Body, maxLogin)).Decode(&body)
	text, _, _ := strings.Cut(strings.TrimSpace(body.Token), "@")
	shown, err := tlsconf.ParseToken(text)
	if err == nil && shown.Kind == tlsconf.KindGroupInvitation {
		err = errors.New("this invitation is for many machines; ask an operator for one of your own")
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusUnauthorized)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), loginTimeout)
	defer cancel()
	access, from := &accessService{s: s}, RemoteOf(r)
	own, session := shown, tlsconf.NewToken(tlsconf.KindBrowser, shown.Fingerprint)
	var taken *musterv1.TakeResponse
	if shown.IsInvitation() {
		if own, _ = tlsconf.ParseToken(body.NewToken); own.Kind != tlsconf.KindIdentity {
			own = tlsconf.NewToken(tlsconf.KindIdentity, shown.Fingerprint)
		}
		take := &musterv1.TakeRequest{TokenHash: own.Hash(), Machine: "browser"}
		if taken, err = callAs(ctx, s, from, shown, musterv1grpc.AccessService_Take_FullMethodName, access.Take, take); err != nil {
			refuseLogin(w, err)
			return
		}
		own.Fingerprint = taken.GetFingerprint()
		s.awaitCredential(ctx, from, own, true)
	}
	open := &musterv1.OpenBrowserRequest{Hash: session.Hash()}
	if _, err = callAs(ctx, s, from, own, musterv1grpc.AccessService_OpenBrowser_FullMethodName, access.OpenBrowser, open); err == nil {
		s.awaitCredential(ctx, from, session, true)
		setCookie(w, session.Text(), int(fsm.BrowserSessionTime.Seconds()))
	}
	switch {
	case taken != nil: // even without a session, since the invitation is used up
		writeJSON(w, http.StatusOK, map[string]string{"name": taken.GetName(), "token": own.Text()})
	case err != nil:
		refuseLogin(w, err)
	default:
		w.WriteHeader(http.StatusNoContent)
	}
}

// logout ends the session of the cookie on all nodes.
func (s *Server) logout(w http.ResponseWriter, r *http.Request) {
	if cookie, err := r.Cookie(cookieName); err == nil {
		ctx, cancel := context.WithTimeout(r.Context(), loginTimeout)
		defer cancel()
		session, _ := tlsconf.ParseToken(cookie.Value)
		_, err := callAs(ctx, s, RemoteOf(r), session, musterv1grpc.AccessService_CloseBrowser_FullMethodName,
			(&accessService{s: s}).CloseBrowser, &musterv1.CloseBrowserRequest{})
		if err != nil && rpcstatus.Refusal(err).GetReason() != musterv1.Reason_REASON_UNKNOWN_CALLER {
			refuseLogin(w, err)
			return
		}
		s.awaitCredential(ctx, RemoteOf(r), session, false)
	}
	setCookie(w, "", -1)
	w.WriteHeader(http.StatusNoContent)
}

// callAs calls a method on the leader with the rights of a token.
func callAs[Q, A any](
	ctx context.Context, s *Server, from *mux.Remote, token tlsconf.Token, method string, handle func(context.Context, Q) (A, error), request Q,
) (answer A, err error) {
	caller, refusal := s.identifyCurrent(ctx, from, token.Text())
	if refusal != nil {
		s.refused(cmp.Or(caller, &musterv1.Caller{Address: from.Host()}), fsm.Rights{}, refusal)
		return answer, rpcstatus.Error(refusal)
	}
	info := &grpc.UnaryServerInfo{FullMethod: method}
	out, err := s.forward(context.WithValue(ctx, callerContext{}, caller), request, info, func(ctx context.Context, _ any) (any, error) {
		return s.authorizeUnary(ctx, request, info, func(ctx context.Context, _ any) (any, error) { return handle(ctx, request) })
	})
	answer, _ = out.(A)
	return answer, err
}

// awaitCredential waits until this node has applied a change of a token that the leader confirmed.
func (s *Server) awaitCredential(ctx context.Context, from *mux.Remote, token tlsconf.Token, valid bool) {
	poll(ctx, func() bool {
		_, refusal := s.identify(from, token.Text())
		return (refusal == nil) == valid
	})
}

func refuseLogin(w http.ResponseWriter, err error) {
	code, text := http.StatusServiceUnavailable, status.Convert(err).Message()
	if reason := rpcstatus.Refusal(err).GetReason(); reason == musterv1.Reason_REASON_UNKNOWN_CALLER || reason == musterv1.Reason_REASON_NOT_ALLOWED {
		code = http.StatusUnauthorized
	}
	if text == tlsconf.NoCredential {
		text = "this token or link is not valid; run 'muster ui' again, or ask an operator for an invitation"
	}
	w.Header().Set("Connection", "close")
	http.Error(w, text, code)
}

func setCookie(w http.ResponseWriter, value string, seconds int) {
	http.SetCookie(w, &http.Cookie{Name: cookieName, Value: value, Path: "/", MaxAge: seconds, HttpOnly: true, Secure: true, SameSite: http.SameSiteStrictMode})
}
