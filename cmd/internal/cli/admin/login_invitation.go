package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"

	"muster/cmd/internal/parse"
	"muster/transport/client"
	"muster/transport/smallfile"
	"muster/transport/tlsconf"
)

// readInvitation reads an invitation from an argument, from the file that it names, or from in.
func readInvitation(ctx context.Context, arg string, in io.Reader) (client.Login, error) {
	invitation, err := client.ParseLogin(arg)
	if invitation.Token.Kind == tlsconf.KindGroupInvitation {
		return invitation, parse.Usagef("other users can read the arguments of a process: " +
			"give an invitation for many uses as a file, or with - on the standard input")
	}
	if err != nil { // The argument is no invitation, so it names a file or is "-".
		invitation, err = awaitInvitation(ctx, arg, in)
		if err != nil {
			return invitation, err
		}
	}
	if !invitation.Token.IsInvitation() {
		return invitation, errors.New("this is a token, not an invitation; give it in MUSTER_TOKEN or MUSTER_TOKEN_FILE")
	}
	return invitation, nil
}

// credentialPart matches an argument that may be a damaged credential, which errors must not show.
// It has the start of one, or is no path and contains 26 of its digits in a row.
var credentialPart = regexp.MustCompile(`(?i)(m[a-z]1|secret-1)-[0-9a-v]{12}|^[^/]*[0-9a-v]{26}`)

// invitationIn reads the invitation in a file, or in in if the name is -.
func invitationIn(name string, in io.Reader) (client.Login, error) {
	if name == "-" {
		name = "the standard input"
	} else {
		file, err := os.Open(name)
		if err != nil && credentialPart.MatchString(name) {
			return client.Login{}, parse.Usagef("%.12q… is neither a whole invitation nor a file that you can read: %w", name, errors.Unwrap(err))
		}
		if err != nil {
			return client.Login{}, parse.Usagef("cannot read the invitation in %q: %w", name, errors.Unwrap(err))
		}
		defer file.Close()
		in = file
	}
	line, err := smallfile.FirstLine(in, name)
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

// awaitInvitation is invitationIn until ctx ends. A terminal or a pipe may never deliver one.
func awaitInvitation(ctx context.Context, name string, in io.Reader) (client.Login, error) {
	var invitation client.Login
	read := make(chan error, 1)
	go func() { // If ctx ends first, this read may last until the process exits.
		var err error
		invitation, err = invitationIn(name, in)
		read <- err
	}()
	select {
	case err := <-read:
		return invitation, err
	case <-ctx.Done():
		return client.Login{}, fmt.Errorf("no invitation has arrived: %w", ctx.Err())
	}
}
