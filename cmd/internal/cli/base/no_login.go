package base

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"muster/transport/client"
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
		keys, _, err := tlsconf.FindKeyring(c.Access.SecretFile)
		hasSecret := err == nil && keys.Reload() == nil // a server that starts creates one
		if !hasSecret && !c.Access.Insecure {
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
	if c.lacksLogin && errors.Is(err, client.ErrNoAnswer) {
		return fmt.Errorf("%w; %s", err, loginHint)
	}
	return err
}
