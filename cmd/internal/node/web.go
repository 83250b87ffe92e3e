package node

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/console"
	"muster/cmd/internal/node/diagnostics"
	"muster/cmd/internal/node/metrics"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/server"
)

const (
	webHeaderTimeout = 5 * time.Second
	webTimeout       = 15 * time.Second // for a request and its response
	webIdleTimeout   = 2 * time.Minute  // Prometheus reuses its connections
	maxWebHeader     = 8 << 10
)

// newWeb returns the HTTP server for the console, the API, metrics, profiles and health checks.
func (n *Node) newWeb() *http.Server {
	routes, pages := http.NewServeMux(), http.NewServeMux()
	pages.Handle("GET /", console.Handler())
	n.server.Routes(pages)
	routes.Handle("/", n.guardPlain(pages))
	routes.Handle("GET /debug/", n.forAdmins(diagnostics.Handler()))
	routes.Handle("GET /metrics", n.forReaders(n.server.InTurn("GET /metrics", n.metrics.Handler())))
	routes.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok\n")) })
	routes.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if !n.ready.Load() {
			http.Error(w, "not ready: see muster status", http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write([]byte("ok\n"))
	})
	return &http.Server{
		ConnContext:       server.ConnContext,
		Handler:           sameOrigin(routes),
		ReadHeaderTimeout: webHeaderTimeout,
		ReadTimeout:       webTimeout,
		WriteTimeout:      webTimeout,
		IdleTimeout:       webIdleTimeout,
		MaxHeaderBytes:    maxWebHeader,
		ErrorLog:          n.log.Named("http").StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}),
	}
}

const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; " +
	"base-uri 'none'; form-action 'self'; frame-ancestors 'none'"

// guardPlain restricts requests without TLS. A secured cluster redirects GET / to HTTPS, and
// answers any other GET with 404. An open cluster refuses host names other than localhost, since
// any site could point its own name at this node and then act as an operator.
func (n *Node) guardPlain(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		address := url.URL{Scheme: "https", Host: r.Host, Path: r.URL.Path}
		from := server.RemoteOf(r) // Accepts allows a plain connection only in an open cluster.
		host := address.Hostname()
		switch {
		case from.Plain() && !n.Accepts(from.Peer) && r.Method == http.MethodGet && r.URL.Path == "/":
			http.Redirect(w, r, address.String(), http.StatusTemporaryRedirect)
		case from.Plain() && !n.Accepts(from.Peer) && r.Method == http.MethodGet:
			http.NotFound(w, r)
		case from.Plain() && n.Accepts(from.Peer) && host != "localhost" && net.ParseIP(host) == nil:
			http.Error(w, "this cluster is open, so it refuses host names: use its IP address or localhost", http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// sameOrigin keeps pages of other sites from sending changes and from showing answers in a frame.
func sameOrigin(next http.Handler) http.Handler {
	protected := http.NewCrossOriginProtection().Handler(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", contentPolicy)
		w.Header().Set("X-Content-Type-Options", "nosniff")
		protected.ServeHTTP(w, r)
	})
}

// forReaders admits only callers that may read all worlds, unless OpenMetrics is set.
func (n *Node) forReaders(next http.Handler) http.Handler {
	if n.cfg.OpenMetrics {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refusal := n.server.AuthorizeMetrics(r.Context(), server.RemoteOf(r), r.Header.Get("Authorization"))
		switch {
		case refusal == nil:
			next.ServeHTTP(w, r)
		case refusal.Reason == musterv1.Reason_REASON_NOT_ALLOWED:
			http.Error(w, refusal.Message, http.StatusForbidden)
		case refusal.Reason == musterv1.Reason_REASON_NO_LEADER: // the token may be valid
			w.Header().Set("Connection", "close")
			http.Error(w, refusal.Message, http.StatusServiceUnavailable)
		default:
			w.Header().Set("WWW-Authenticate", "Bearer")
			w.Header().Set("Connection", "close")
			http.Error(w, "metrics need HTTPS and a valid token from 'muster access add NAME --role reader --lasting', or a server with --open-metrics",
				http.StatusUnauthorized)
		}
	})
}

// stopWeb stops the HTTP server. Responses may finish until ctx ends.
func (n *Node) stopWeb(ctx context.Context) {
	if n.web.Shutdown(ctx) != nil {
		_ = n.web.Close()
	}
}

// sample reads the values for one scrape.
func (n *Node) sample() *metrics.Sample {
	s := &metrics.Sample{Raft: n.raft.Status(), Log: n.raft.Stats(), Leader: n.system.Stats(), Saves: n.saver.Stats()}
	var alarms []*musterv1.Alarm
	s.Node, s.State, alarms = n.Status()
	s.Alarms = len(alarms)
	s.WaitingCalls, s.Waited = n.server.Waiting()
	s.Uploads = n.archives.Stats()
	if s.Node.GetTermPublished() { // This node leads.
		s.Worlds = n.sampleWorlds()
		s.Hosts = n.sampleHosts(&musterv1.HostsRequest{})
		s.Teams = n.sampleTeams()
		s.Usage = n.sampleUsage(s.Worlds)
		s.Troubled = n.sampleHosts(&musterv1.HostsRequest{InTrouble: true})
		s.Idle = n.system.IdleJobs()
		s.ActiveJobs, s.TroubledJobs = n.sampleJobs()
	}
	if notAfter, _ := n.cfg.Own.Status(); !notAfter.IsZero() {
		s.CertificateEnd = notAfter.Unix()
	}
	n.Read(func(at StateAt) { s.OrdersDue, s.Jobs = at.State.PendingOrders(), at.State.JobsByStatus() })
	n.Read(func(at StateAt) { s.GPUsOut = at.State.GPUsOut() })
	s.Watched = fsm.WatchedWorlds(reader{n}.Read)
	s.Stragglers = n.sampleStragglers()
	return s
}

// sampleStragglers returns the slow ranks of all worlds. It locks the state for one page at a time.
func (n *Node) sampleStragglers() (all []fsm.Straggler) {
	from := ""
	for {
		n.Read(func(at StateAt) {
			var found []fsm.Straggler
			found, from = at.State.Stragglers(from)
			all = append(all, found...)
		})
		if from == "" {
			return all
		}
	}
}
