package node

import (
	"net/http"
	"strings"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/server"
	"muster/transport/tlsconf"
)

// forAdmins admits only the administrators of a secured cluster, and does not need a leader. An
// open cluster answers 404, since all of its callers are administrators.
//
// A page of another site must not be able to start a profile. So cookies do not count, and neither
// does a client certificate that a browser presents on behalf of such a page.
func (n *Node) forAdmins(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		w.Header().Set("Connection", "close") // each guess costs a handshake
		if server.RemoteOf(r).Plain() || !n.guard.rules.Load().Secured {
			http.Error(w, "profiles and logs need HTTPS and a secured cluster", http.StatusNotFound)
			return
		}
		site := r.Header.Get("Sec-Fetch-Site")
		if site == "cross-site" || site == "same-site" {
			http.Error(w, "cannot read profiles or logs from a page of another site; use 'muster debug'", http.StatusForbidden)
			return
		}
		refusal := n.authorizeAdmin(r)
		switch {
		case refusal == nil:
			next.ServeHTTP(w, r)
		case refusal.Reason == musterv1.Reason_REASON_NOT_ALLOWED:
			http.Error(w, "cannot read profiles or logs: they are for administrators; ask an operator without a team", http.StatusForbidden)
		case refusal.Reason == musterv1.Reason_REASON_NO_LEADER: // the token may be valid
			http.Error(w, refusal.Message, http.StatusServiceUnavailable)
		default:
			w.Header().Set("WWW-Authenticate", "Bearer")
			http.Error(w, refusal.Message, http.StatusUnauthorized)
		}
	})
}

// authorizeAdmin refuses a request unless its caller is root or an operator without a team.
func (n *Node) authorizeAdmin(r *http.Request) *musterv1.Refusal {
	from := server.RemoteOf(r)
	if from.Name.Root() != "" && n.Accepts(from.Peer) {
		return nil // without the lock of the state, so that root can examine a deadlock
	}
	// Every administrator may read metrics. That check validates the credential, and records
	// failures.
	header := r.Header.Get("Authorization")
	refusal := n.server.AuthorizeMetrics(r.Context(), from, header)
	if refusal != nil {
		return refusal
	}
	hash := fsm.CertificateHash(from.URI)
	if words := strings.Fields(header); len(words) > 0 {
		token, _ := tlsconf.ParseToken(words[len(words)-1])
		hash = token.Hash()
	}
	var rights fsm.Rights
	n.Read(func(at StateAt) {
		if caller := at.State.Identify(hash); caller != nil { // The session of a browser is not found.
			rights, refusal = at.State.RightsOf(caller)
		}
	})
	if refusal == nil && !rights.IsAdmin() {
		refusal = &musterv1.Refusal{Reason: musterv1.Reason_REASON_NOT_ALLOWED}
		n.metrics.Denied(fsm.RoleName(rights.Role), refusal.Reason)
	}
	return refusal
}
