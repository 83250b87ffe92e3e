package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"sync"

	"muster/cmd/internal/parse"
	"muster/transport/client"
	"muster/transport/smallfile"
	"muster/transport/tlsconf"
)

// readInvitation reads an invitation from an argument, from the file that it names, or from stdin.
func readInvitation(ctx context.Context, arg string, stdin io.Reader) (client.Login, error) {
	invitation, err := client.ParseLogin(arg)
	if invitation.Token.Kind == tlsconf.KindGroupInvitation {
		return invitation, parse.Usagef("other users can read the arguments of a process: " +
			"pass a multi-use invitation in a file, or on stdin with -")
	}
	if errors.Is(err, smallfile.ErrEncoding) && credentialPart().MatchString(arg) {
		return invitation, parse.Usagef("cannot use the invitation: %w, or pass its name", err)
	}
	if err != nil { // The argument is no invitation, so it names a file or is "-".
		invitation, err = awaitInvitation(ctx, arg, stdin)
		if err != nil {
			return invitation, err
		}
	}
	if !invitation.Token.IsInvitation() {
		return invitation, errors.New("this is a token, not an invitation; pass it in MUSTER_TOKEN or MUSTER_TOKEN_FILE")
	}
	return invitation, nil
}

// credentialPart matches an argument that may be a damaged credential, which errors must not show.
// Such an argument has a credential's prefix, or 26 base-32 digits in a row before any slash.
var credentialPart = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)(m[a-z]1|secret-1)-[0-9a-v]{12}|^[^/]*[0-9a-v]{26}`)
})

// invitationIn reads the invitation from the named file, or from stdin if the name is "-".
func invitationIn(name string, stdin io.Reader) (client.Login, error) {
	if name == "-" {
		name = "the standard input"
	} else {
		file, err := os.Open(name)
		if err != nil && credentialPart().MatchString(name) {
			return client.Login{}, parse.Usagef("%.12q… is neither a whole invitation nor a file that you can read: %w", name, errors.Unwrap(err))
		}
		if err != nil {
			return client.Login{}, parse.Usagef("cannot read the invitation in %q: %w", name, errors.Unwrap(err))
		}
		defer file.Close()
		stdin = file
	}
	line, err := smallfile.FirstLine(stdin, name)
	if err != nil {
		return client.Login{}, err
	}
	if line == "" {
		return client.Login{}, fmt.Errorf("there is no invitation in %s: it is empty", name)
	}
	invitation, err := client.ParseLogin(line)
	if err != nil {
		return invitation, fmt.Errorf("%s: %w", name, err)
	}
	return invitation, nil
}

// awaitInvitation calls invitationIn but gives up when ctx ends, since a read may block for ever.
func awaitInvitation(ctx context.Context, name string, stdin io.Reader) (client.Login, error) {
	var invitation client.Login
	read := make(chan error, 1)
	go func() { // If ctx ends first, this read may last until the process exits.
		var err error
		invitation, err = invitationIn(name, stdin)
		read <- err
	}()
	select {
	case err := <-read:
		return invitation, err
	case <-ctx.Done():
		return client.Login{}, fmt.Errorf("no invitation has arrived: %w", ctx.Err())
	}
}
