package client

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"muster/transport/input"
	"muster/transport/smallfile"
	"muster/transport/tlsconf"
)

// Login is a token or an invitation with the servers of its cluster, which may be missing.
type Login struct {
	Token   tlsconf.Token
	Servers []string
}

// ParseLogin parses TOKEN or TOKEN@SERVER,SERVER, in UTF-8, or in UTF-16 with its byte order mark.
func ParseLogin(text string) (Login, error) {
	text, err := smallfile.Text(text)
	if err != nil {
		return Login{}, err
	}
	text, servers, _ := strings.Cut(strings.TrimSpace(text), "@")
	token, err := tlsconf.ParseToken(text)
	return Login{token, splitServers(servers)}, err
}

// Text returns what ParseLogin parses.
func (l Login) Text() string { return l.Token.Text() + "@" + strings.Join(l.Servers, ",") }

// Serves reports whether one of some servers is among those of the login, or has joined them.
func (l Login) Serves(servers []string) bool {
	known := append(readServers(rememberedPath(l.Servers), l.Servers), l.Servers...)
	return slices.ContainsFunc(servers, func(s string) bool { return slices.Contains(known, s) })
}

func splitServers(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }

// LoginsPath returns the file in which `muster login` keeps the logins of this user. It is empty
// for a user without a home directory.
func LoginsPath() string {
	path := input.ConfigPath("logins")
	input.ConfigHome.WarnIfRelative(path)
	return path
}

// ReadLogins reads a file with one login in each line, the latest last. A missing file has none.
func ReadLogins(path string) (logins []Login, err error) {
	text, err := smallfile.Read(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for line := range strings.FieldsSeq(text) {
		l, err := ParseLogin(line)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		logins = append(logins, l)
	}
	return logins, nil
}

// WriteLogins replaces such a file. Only its owner can read it.
func WriteLogins(path string, logins ...Login) error {
	var text strings.Builder
	for _, l := range logins {
		text.WriteString(l.Text() + "\n")
	}
	return tlsconf.WritePrivate(path, text.String())
}

// replaceToken changes a token in a file of logins, and reports whether the file has the new one.
func replaceToken(path string, old, next tlsconf.Token) bool {
	logins, _ := ReadLogins(path)
	i := slices.IndexFunc(logins, func(l Login) bool { return l.Token == old || l.Token == next })
	if i < 0 {
		return false
	}
	logins[i].Token = next
	return WriteLogins(path, logins...) == nil
}
