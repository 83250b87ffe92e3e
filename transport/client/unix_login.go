package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/loginsocket"
	"muster/transport/rpcstatus"
	"muster/transport/tlsconf"
)

// A Unix login is a series of short tokens from the agent of this machine. They exist only in
// memory. The first is requested when a server has proved that it belongs to the agent's cluster,
// so a client of another cluster logs nobody in.
//
// A token of five minutes is renewed after one, in the background. So a command notices nothing of
// an agent that is down for up to four minutes. Without a valid token, a call waits as it does for
// a leader. A refused renewal takes effect when the present token expires.

const (
	// A token is renewed after its lifetime divided by renewalsPerLife.
	renewalsPerLife = 5
	// agentPatience is how long New waits for the agent. systemd restarts one after two seconds.
	agentPatience = 5 * time.Second
	// agentPause separates the calls to an agent that does not answer.
	agentPause = 200 * time.Millisecond
	// renewalTimeout bounds one request for a token, which may wait for a directory and a leader.
	renewalTimeout = 30 * time.Second
)

// unixLogin has the present token of a Unix login. Safe for concurrent use.
type unixLogin struct {
	call     func(context.Context, func(loginsocket.Greeting) bool) (loginsocket.Answer, error)
	renewals singleflight.Group

	mu        sync.Mutex
	cluster   loginsocket.Greeting // the latest
	token     string
	expires   time.Time
	renewAt   time.Time
	isDoubted bool // a server has not recognized the token
}

// greet waits for the first greeting. It returns loginsocket.ErrOff if there is no socket.
func (l *unixLogin) greet() error {
	ctx, cancel := context.WithTimeout(context.Background(), agentPatience)
	defer cancel()
	for {
		_, err := l.call(ctx, func(g loginsocket.Greeting) bool {
			l.cluster = g
			return false
		})
		if err == nil || errors.Is(err, loginsocket.ErrOff) {
			return err
		}
		if sleep(ctx, agentPause) != nil {
			return errors.New(agentIsSilent(err))
		}
	}
}

func agentIsSilent(cause error) string {
	return fmt.Sprintf("cannot log in: the agent of this machine does not answer at %s (%v); "+
		"try again, or ask an administrator to check 'systemctl status muster-host'", loginsocket.Path, cause)
}

// follow stores a later greeting, unless the agent of another cluster has taken over the socket.
// The servers and the fingerprint both change over time, but not at once.
func (l *unixLogin) follow(g loginsocket.Greeting) (isSameCluster bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	isKnown := func(server string) bool { return slices.Contains(l.cluster.Servers, server) }
	if g.Fingerprint != l.cluster.Fingerprint && !slices.ContainsFunc(g.Servers, isKnown) {
		return false
	}
	l.cluster = g
	return true
}

// presentFingerprint asks the agent for the cluster's fingerprint, which a rotation changes.
func (l *unixLogin) presentFingerprint(ctx context.Context) tlsconf.Fingerprint {
	_, _ = l.call(ctx, func(g loginsocket.Greeting) bool { // after an error, the last one holds
		l.follow(g)
		return false
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.cluster.Fingerprint
}

// get returns a valid token. Its error is a refusal, since no request has been sent.
func (l *unixLogin) get(ctx context.Context) (string, error) {
	token, isDoubted := l.valid()
	if token != "" && !isDoubted {
		return token, nil
	}
	err := l.renew(ctx)
	token, _ = l.valid()
	switch {
	case token == "" && err == nil:
		return "", outage("cannot log in: the token expired before it was used")
	case token == "":
		return "", err
	case isDoubted && err != nil:
		// A refusal says more than the server's. An outage is awaited, because a token can expire on
		// the servers a moment earlier than here.
		return "", err
	}
	return token, nil
}

// valid returns the token, or "" if it has expired.
func (l *unixLogin) valid() (token string, isDoubted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !time.Now().Before(l.expires) {
		return "", false
	}
	return l.token, l.isDoubted
}

// doubt makes the next call ask for another token first.
func (l *unixLogin) doubt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isDoubted = true
}

// keepFresh renews the token until ctx ends. The servers then keep the client's streams open.
func (l *unixLogin) keepFresh(ctx context.Context) {
	for sleep(ctx, time.Second) == nil {
		l.mu.Lock()
		isDue := l.token != "" && !time.Now().Before(l.renewAt)
		l.mu.Unlock()
		if isDue {
			_ = l.renew(ctx) // calls report the error once the token has expired
		}
	}
}

// renew asks for a token, or joins a request in progress. That request outlasts ctx, because one
// attempt of a call may be shorter than a lookup in the directory.
func (l *unixLogin) renew(ctx context.Context) error {
	select {
	case result := <-l.renewals.DoChan("", func() (any, error) { return nil, l.ask() }):
		return result.Err
	case <-ctx.Done():
		return outage("cannot log in: the agent of this machine is still waiting for the user directory or for a leader")
	}
}

// ask requests a token, and stores it.
func (l *unixLogin) ask() error {
	ctx, cancel := context.WithTimeout(context.Background(), renewalTimeout)
	defer cancel()
	present, isDoubted := l.valid()
	answer, err := l.call(ctx, l.follow)
	isRepeated := isDoubted && answer.Token == present
	if isRepeated && sleep(ctx, loginsocket.AnswerValid) == nil { // then the agent asks the leader again
		answer, err = l.call(ctx, l.follow)
	}
	err = errorOf(answer, err)
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil:
		lifetime := time.Duration(answer.Seconds * float64(time.Second))
		l.token, l.isDoubted = answer.Token, false
		l.expires = now.Add(lifetime)
		l.renewAt = now.Add(lifetime / renewalsPerLife)
	case Denied(err):
		l.renewAt = now.Add(renewalTimeout) // a refusal rarely changes, and costs the leader a call
	}
	return err
}

// errorOf returns the refusal for a request that has brought no token.
func errorOf(answer loginsocket.Answer, err error) error {
	switch {
	case errors.Is(err, loginsocket.ErrOff):
		return refusedLogin("cannot log in: this machine no longer offers Unix logins; ask an administrator")
	case err != nil:
		return outage(agentIsSilent(err))
	case answer.Retry:
		return outage(answer.Error)
	case answer.Error != "":
		return refusedLogin(answer.Error)
	case answer.Token == "":
		return outage("cannot log in: the agent of another cluster now serves " + loginsocket.Path)
	}
	return nil
}

func outage(message string) error {
	return rpcstatus.Error(&musterv1.Refusal{Reason: musterv1.Reason_REASON_NOT_SERVING, Message: message})
}

func refusedLogin(message string) error {
	return rpcstatus.Error(&musterv1.Refusal{Reason: musterv1.Reason_REASON_UNKNOWN_CALLER, Final: true, Message: message})
}

// useUnixLogin makes the agent's socket the credential.
func (i *identity) useUnixLogin() error {
	login := &unixLogin{call: loginsocket.Call}
	if err := login.greet(); err != nil {
		return err
	}
	i.unix, i.servers = login, login.cluster.Servers
	i.tls = tlsconf.Client{Protocol: tlsconf.ProtocolGRPC, Pin: login.cluster.Fingerprint}
	return nil
}

// useUnixLoginIfAny is useUnixLogin for a client that has found no credential. Configured servers
// may have any name, so only the first handshake shows whether they are of the agent's cluster.
//
// An agent that is down does not keep a client from the servers that it names, or from one that has
// created the user's secret meanwhile.
func (i *identity) useUnixLoginIfAny(cfg Config) error {
	without := i.tls
	err := i.useUnixLogin()
	namesServers := len(cfg.Servers) > 0
	switch {
	case err == nil && namesServers:
		i.withoutUnix = &without
	case err == nil, errors.Is(err, loginsocket.ErrOff), namesServers:
	case without.Keys.Reload() != nil, without.Keys.Current() == nil:
		return err
	}
	return nil
}

// afterRejection adapts a Unix login to a server that has failed a handshake, and reports whether
// another handshake may succeed.
func (i *identity) afterRejection(ctx context.Context, failed tlsconf.Client) bool {
	login := i.unixLogin()
	if login == nil {
		return failed.Pin != "" && i.handshake().Pin == "" // another dial has just ignored the socket
	}
	pin := login.presentFingerprint(ctx)
	i.mu.Lock()
	defer i.mu.Unlock()
	switch {
	case i.unix == nil: // likewise
	case pin != failed.Pin:
		i.tls.Pin = pin
	case i.withoutUnix != nil:
		i.unix, i.tls = nil, *i.withoutUnix
	default:
		return false
	}
	return true
}

// unixLogin returns nil if the client has another credential, or none.
func (i *identity) unixLogin() *unixLogin {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.unix
}

// doubtUnixLogin reports whether err means that a server has not recognized the token of a Unix
// login. If so, the next call gets another token.
func (i *identity) doubtUnixLogin(err error) bool {
	login := i.unixLogin()
	if login == nil || !Unrecognized(err) {
		return false
	}
	login.doubt()
	return true
}
