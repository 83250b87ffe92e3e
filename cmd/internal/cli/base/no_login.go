package base

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"muster/transport/client"
	"muster/transport/loginsocket"
	"muster/transport/tlsconf"
)

// A caller without servers and without a login gets DefaultServer. If nothing listens there, that
// is either a newcomer, or a script that has just started `muster dev`. So the command waits for
// all of --timeout, but tells the newcomer what to do after loginHintDelay, and in its error.

const (
	loginHint      = "you have no login: ask an operator for an invitation, and run 'muster login' with it"
	loginHintDelay = time.Second
)

// dialDefaultServer returns a dialer that prints loginHint once, if its failures last.
func (c *Globals) dialDefaultServer() func(context.Context, string) (net.Conn, error) {
	began := time.Now()
	hint := sync.OnceFunc(func() {
		if !c.hasSecret() && !c.Access.Insecure {
			c.Warn("no server answers at " + DefaultServer + " yet, and " + loginHint)
		}
	})
	return func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
		if err != nil && ctx.Err() == nil && time.Since(began) >= loginHintDelay {
			hint()
		}
		return conn, err
	}
}

// withLoginHint adds loginHint to err, if that means that DefaultServer has not answered.
func (c *Globals) withLoginHint(err error) error {
	if c.lacksLogin && errors.Is(err, client.ErrNoAnswer) && !c.hasSecret() {
		return fmt.Errorf("%w; %s", err, loginHint)
	}
	return err
}

// withUnixLoginHint explains err if something has kept a client from using the Unix login: a stored
// login, a secret that `muster dev` or `muster run` has left long ago, or an agent that is down.
func (c *Globals) withUnixLoginHint(muster *client.Client, err error) error {
	missesCluster := errors.Is(err, client.ErrNoAnswer) || client.Unrecognized(err)
	hasChosen := c.namesCredential() || os.Getenv("MUSTER_TOKEN") != "" || c.isInsecure()
	if !missesCluster || hasChosen || os.Getuid() == 0 || !loginsocket.IsOffered() {
		return err
	}
	secret := muster.SecretFile()
	logins, _ := client.ReadLogins(client.LoginsPath())
	switch {
	case secret == "" && len(logins) > 0 && client.Unrecognized(err):
		return fmt.Errorf("%w; your stored login takes precedence over your Unix login, so run 'muster logout' to use that", err)
	case secret != tlsconf.UserSecretPath():
		return err
	case c.hasSecret():
		return fmt.Errorf("%w; %s takes precedence over your Unix login, so remove it to use this machine's cluster", err, secret)
	case !agentAnswers():
		return fmt.Errorf("%w; you have no Unix login either, since the agent of this machine does not answer at %s", err, loginsocket.Path)
	}
	return err
}

func agentAnswers() bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err := loginsocket.Call(ctx, func(loginsocket.Greeting) bool { return false })
	return err == nil
}

// hasSecret reports whether the caller can read a cluster's secret, and so needs no invitation. A
// server creates one at its first start.
func (c *Globals) hasSecret() bool {
	keys, _, err := tlsconf.FindKeyring(c.Access.SecretFile)
	return err == nil && keys.Reload() == nil
}

// NoAnswerHint is the advice for a caller whom no server has answered. Only a newcomer is sent to
// `muster dev`: for a caller with a login or a secret, that would start another one.
func (c *Globals) NoAnswerHint() string {
	named, _ := c.ServerList()
	usesLogin := len(named) == 0 && !c.lacksLogin
	if !usesLogin && !c.hasSecret() {
		return "Is a server running there? Start one with 'muster dev', or name others with --servers or MUSTER_SERVERS."
	}
	return "Is a server running there? Start it again, or name others with --servers or MUSTER_SERVERS."
}
