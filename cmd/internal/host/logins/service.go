package logins

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/loginsocket"
)

const (
	// pollTimeout bounds one question to the cluster, and retryPause follows one that has failed.
	pollTimeout, retryPause = 10 * time.Second, 2 * time.Second
	// refusedPause follows the refusal of the agent's own credential, which a restore may end.
	refusedPause = 15 * time.Second
)

// Config has the settings of a Service.
type Config struct {
	Client *client.Client
	// Machine is the name of this machine, for the audit events.
	Machine string
	// StateDir tells this agent from the others on its machine.
	StateDir string
	// Shared is the id of the --user. Anybody's jobs may run as that account, so it cannot log in.
	Shared uint32
	// Lifetime of the tokens; 0 = the default of the servers.
	Lifetime time.Duration
	// IsLoginNode means that the agent has no other task, so it warns when it cannot serve.
	IsLoginNode bool
	Logger      hclog.Logger
}

// Service serves the socket while the cluster lets this agent vouch. The agent must be root.
type Service struct {
	cfg      Config
	callers  *callers
	greeting atomic.Pointer[loginsocket.Greeting]
	status   atomic.Value // a string

	// Only Run uses these.
	socket *socket // nil while this agent does not serve
	isOff  bool    // the cluster's last answer was no
}

// New returns a service that does nothing until Run.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg}
	s.callers = &callers{
		shared:   cfg.Shared,
		accounts: machine.Accounts{LookUp: machine.AccountOfID},
		vouch:    s.vouch,
		greeting: s.greeting.Load,
	}
	s.status.Store("starting")
	return s
}

// Status says in a few words whether users can log in.
func (s *Service) Status() string { return s.status.Load().(string) }

// Run follows the cluster's answers until ctx ends. While no server answers, the last answer holds,
// also through a restart of the agent.
func (s *Service) Run(ctx context.Context) {
	defer s.stopServing()
	if fingerprint := s.cfg.Client.Fingerprint(); fingerprint != "" && wasLeftBy(s.cfg.StateDir) {
		s.serve(ctx, fingerprint)
	}
	for {
		pause := s.poll(ctx)
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
	}
}

// poll asks the cluster, acts on its answer, and returns the time until the next question.
func (s *Service) poll(ctx context.Context) time.Duration {
	askCtx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	me, err := s.cfg.Client.Cluster().WhoAmI(askCtx, &musterv1.WhoAmIRequest{})
	switch {
	case client.Denied(err):
		s.switchOff("the cluster refuses this agent: " + client.RefusalOf(err).GetMessage())
		return refusedPause
	case err != nil:
		if s.cfg.IsLoginNode && ctx.Err() == nil { // a host logs that for its session
			s.report(hclog.Warn, "waiting for the servers", "error", err)
		}
		if client.Unrecognized(err) { // servers close the connection after a few such calls
			return refusedPause
		}
		return retryPause
	case me.GetMayVouch():
		s.serve(ctx, me.GetFingerprint())
	default:
		s.switchOff("that needs a rule from 'muster access group', and an identity with --logins")
	}
	return cmp.Or(time.Duration(me.GetAskAgainNs()), retryPause)
}

// serve takes the socket, unless this agent has it already.
func (s *Service) serve(ctx context.Context, fingerprint string) {
	s.greeting.Store(&loginsocket.Greeting{Servers: s.cfg.Client.Servers(), Fingerprint: fingerprint})
	s.isOff = false
	if s.socket == nil || !s.socket.isInPlace() {
		s.stopServing()
		taken, err := takeSocket(s.cfg.StateDir)
		if err != nil {
			s.report(hclog.Warn, "cannot serve Unix logins: "+err.Error())
			return
		}
		s.socket = taken
		go s.callers.accept(ctx, taken.listener)
	}
	s.report(hclog.Info, "serving Unix logins at "+loginsocket.Path)
}

// switchOff removes the socket, also one that an earlier agent has left.
func (s *Service) switchOff(why string) {
	level := hclog.Debug // most clusters never use Unix logins
	if s.socket != nil || s.cfg.IsLoginNode {
		level = hclog.Warn
	}
	if !s.isOff {
		s.stopServing()
		removeAbandonedSocket()
	}
	s.isOff = true
	s.report(level, "not serving Unix logins: "+why)
}

func (s *Service) stopServing() {
	if s.socket != nil {
		s.socket.close()
		s.socket = nil
	}
}

// report sets the status, and logs it if it has changed.
func (s *Service) report(level hclog.Level, status string, details ...any) {
	if s.status.Swap(status) != status {
		s.cfg.Logger.Log(level, status, details...)
	}
}

// vouch asks the leader for a token.
func (s *Service) vouch(ctx context.Context, u *machine.User) (*musterv1.VouchResponse, error) {
	// A request cannot contain a name that is not UTF-8, and neither can a rule.
	groups := slices.DeleteFunc(slices.Clone(u.GroupNames), func(name string) bool { return !utf8.ValidString(name) })
	return s.cfg.Client.Cluster().Vouch(ctx, &musterv1.VouchRequest{
		UnixUser: u.Name, Groups: groups, Machine: s.cfg.Machine, LifetimeNs: int64(s.cfg.Lifetime),
	})
}
