package sshd

import (
	"cmp"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"syscall"

	"golang.org/x/crypto/ssh"
)

const (
	// OpenSSH reports that its output is closed only to a server whose name begins like its own.
	// Without that, `ssh HOST yes | head` never ends.
	version = "SSH-2.0-OpenSSH_compatible_Muster"
	// maxChannels bounds the sessions and forwarded connections, each of which may buffer 2 MiB.
	maxChannels = 512
)

// SettingsVariable passes Settings to the server, as JSON. Unlike a flag, it does not stop the
// server of an older release.
const SettingsVariable = "MUSTER_SSH_SERVER"

// Settings are what a server learns from its agent.
type Settings struct {
	// Guard is the socket at which the host's agent checks forwards (guard.go); empty for no checks.
	Guard string
	// GuardPid identifies that agent, since its uid 0 cannot be recognized from inside a container.
	GuardPid int
	// NoAgent is the reason for refusing to forward the ssh-agent (-A); empty if that is allowed.
	NoAgent string
}

// Main serves the standard input and output of this process, with the shell in SHELL.
func Main() error {
	// A packet passes through several goroutines, which is cheaper on one thread. Threads also count
	// towards the rank's limit on processes. The live heap is tiny, so the GC can run less often.
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(400)
	if err := cmp.Or(syscall.SetNonblock(syscall.Stdin, true), syscall.SetNonblock(syscall.Stdout, true)); err != nil {
		return err
	}
	var settings Settings
	if err := json.Unmarshal([]byte(cmp.Or(os.Getenv(SettingsVariable), "{}")), &settings); err != nil {
		return fmt.Errorf("read %s: %w", SettingsVariable, err)
	}
	_ = os.Unsetenv(SettingsVariable)
	s := newServer(cmp.Or(os.Getenv("SHELL"), "/bin/sh"), os.Stderr, settings)
	s.closeAtSignal()
	return s.serve(Conn(os.NewFile(0, "input"), os.NewFile(1, "output")))
}

// server serves one client.
type server struct {
	shell string // runs the client's commands
	// log gets a line for each refused channel or -R. The log level that hides ssh's warning about the
	// unknown host key also hides ssh's own reports of refusals.
	log       io.Writer
	noAgent   string // as Settings.NoAgent
	guard     guard
	listeners listeners
	slots     chan struct{} // one element for each open channel
	client    ssh.Conn      // nil before the handshake
}

func newServer(shell string, log io.Writer, settings Settings) *server {
	s := &server{shell: shell, log: log, noAgent: settings.NoAgent, slots: make(chan struct{}, maxChannels)}
	s.listeners.forwards = map[endpoint][]net.Listener{}
	if settings.Guard != "" {
		s.guard.ask = func(q Question) (Answer, error) { return askAgent(settings, q) }
	}
	return s
}

// closeAtSignal removes the sockets of the server before SIGTERM ends it. Its keeper sends that
// signal when the client has gone, and then ends the processes that the server leaves.
func (s *server) closeAtSignal() {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	go func() {
		<-stop
		s.listeners.close()
		signal.Reset(syscall.SIGTERM)
		_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
	}()
}

// serve serves the client until it disconnects.
func (s *server) serve(conn net.Conn) error {
	cfg, err := newServerConfig()
	if err != nil {
		return err
	}
	client, channels, requests, err := ssh.NewServerConn(conn, cfg)
	if err != nil {
		return fmt.Errorf("the SSH handshake failed: %w", err)
	}
	s.client = client
	defer s.listeners.close()
	go s.serveRequests(requests)
	for request := range channels {
		err := s.goWithSlot(func() {
			if request.ChannelType() == "session" {
				s.serveSession(request)
			} else if err := s.serveConnection(request); err != nil {
				refuseChannel(request, ssh.ConnectionFailed, err, s.log)
			}
		})
		if err != nil {
			refuseChannel(request, ssh.ResourceShortage, err, s.log)
		}
	}
	return nil
}

// goWithSlot serves a channel in the background, unless maxChannels are open.
func (s *server) goWithSlot(serve func()) error {
	select {
	case s.slots <- struct{}{}:
	default:
		return fmt.Errorf("%d sessions and connections are open: close some", maxChannels)
	}
	go func() {
		defer func() { <-s.slots }()
		serve()
	}()
	return nil
}

// newServerConfig returns a configuration with a new host key. It accepts every method of
// authentication, since many libraries never try the method "none".
func newServerConfig() (*ssh.ServerConfig, error) {
	_, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	key, err := ssh.NewSignerFromKey(private)
	if err != nil {
		return nil, err
	}
	cfg := &ssh.ServerConfig{
		ServerVersion: version,
		NoClientAuth:  true,
		MaxAuthTries:  -1, // no limit: a client may first offer many keys that package ssh cannot read
		PublicKeyCallback: func(ssh.ConnMetadata, ssh.PublicKey) (*ssh.Permissions, error) {
			return nil, nil
		},
		PasswordCallback: func(ssh.ConnMetadata, []byte) (*ssh.Permissions, error) {
			return nil, nil
		},
		KeyboardInteractiveCallback: func(_ ssh.ConnMetadata, ask ssh.KeyboardInteractiveChallenge) (*ssh.Permissions, error) {
			_, err := ask("", "", nil, nil) // some clients reject a success without a challenge
			return nil, err
		},
	}
	cfg.AddHostKey(key)
	return cfg, nil
}

func refuseChannel(request ssh.NewChannel, reason ssh.RejectionReason, err error, log io.Writer) {
	printNote(log, err)
	_ = request.Reject(reason, err.Error())
}

// printNote prints a line with a carriage return, since the client's terminal may be raw.
func printNote(log io.Writer, note any) { fmt.Fprintf(log, "muster: %v\r\n", note) }
