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

// withSecretHint explains err if the user's own secret, which `muster dev` or `muster run` may have
// left long ago, has kept a client from using the Unix login.
func withSecretHint(muster *client.Client, err error) error {
	missesCluster := errors.Is(err, client.ErrNoAnswer) || client.Unrecognized(err)
	if !missesCluster || os.Getuid() == 0 || muster.SecretFile() != tlsconf.UserSecretPath() || !loginsocket.IsOffered() {
		return err
	}
	if _, missing := os.Stat(muster.SecretFile()); missing != nil {
		return err
	}
	return fmt.Errorf("%w; %s takes precedence over your Unix login, so remove it to use this machine's cluster", err, muster.SecretFile())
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
