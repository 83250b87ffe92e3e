package serve

import (
	"crypto/x509"
	"fmt"
	netmail "net/mail"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/node/mail"
	"muster/cmd/internal/parse"
	"muster/transport/input"
	"muster/transport/smallfile"
)

// mailFlags configure the relay for the mail of jobs.
type mailFlags struct {
	relay, passwordFile, ca, from, domains string
	perHour                                uint16
}

func (f *mailFlags) register(cmd *cobra.Command) {
	flagdef.Text(cmd, &f.relay, "mail-relay", "",
		"SMTP relay that sends the email for --mail-type, as smtp://[USER@]HOST for STARTTLS, smtps://[USER@]HOST for TLS, "+
			"or smtp+insecure://HOST; use the same value on each node (default: no email)")
	flagdef.Path(cmd, &f.passwordFile, "mail-password-file", "", "file that contains the password for the user in --mail-relay")
	flagdef.Path(cmd, &f.ca, "mail-ca", "", "CA certificate for verifying the relay (default: the system's CAs)")
	flagdef.Text(cmd, &f.from, "mail-from", "", "sender address for email, such as muster@example.org")
	flagdef.List(cmd, &f.domains, "mail-domains", "",
		"allowed recipient domains, such as example.org,cs.example.org; the first domain is appended to user names that have no domain")
	flagdef.Uint16(cmd, &f.perHour, "mail-rate", 60, "maximum number of emails per hour for each job owner; additional emails are delayed")
}

// config checks the flags. It returns nil without a relay.
func (f *mailFlags) config() (*mail.Config, error) {
	if f.relay == "" {
		if f.passwordFile+f.ca+f.from+f.domains != "" {
			return nil, parse.Usagef("the --mail-* flags require a relay; specify --mail-relay")
		}
		return nil, nil
	}
	relay, err := mail.ParseRelay(f.relay)
	if err != nil {
		return nil, parse.Usagef("--mail-relay: %w", err)
	}
	cfg := &mail.Config{
		Relay: relay, PasswordFile: f.passwordFile, From: f.from, PerHour: int(f.perHour),
		Domains: input.Entries(strings.ToLower(f.domains)),
	}
	_, badSender := netmail.ParseAddress(f.from)
	switch {
	case badSender != nil:
		return nil, parse.Usagef("--mail-from %q: give the address of the sender, such as muster@example.org", f.from)
	case len(cfg.Domains) == 0:
		return nil, parse.Usagef("--mail-relay requires --mail-domains; list the allowed recipient domains, such as example.org")
	case f.perHour == 0:
		return nil, parse.Usagef("--mail-rate 0: give at least 1, or omit --mail-relay")
	case (relay.User != nil) != (f.passwordFile != ""):
		return nil, parse.Usagef("give --mail-password-file and a user in --mail-relay together, as in smtp://USER@HOST")
	}
	for _, domain := range cfg.Domains {
		if !regexp.MustCompile(`^[a-z0-9-]+(\.[a-z0-9-]+)*$`).MatchString(domain) {
			return nil, parse.Usagef("--mail-domains %q: specify complete domain names, such as example.org, without @ or *", domain)
		}
	}
	if f.passwordFile != "" {
		if _, err := cfg.ReadPassword(); err != nil {
			return nil, fmt.Errorf("--mail-password-file: %w", err)
		}
	}
	cfg.Authorities, err = readAuthorities(f.ca)
	return cfg, err
}

// readAuthorities reads the file of --mail-ca. It returns nil for an empty path.
func readAuthorities(path string) (*x509.CertPool, error) {
	if path == "" {
		return nil, nil
	}
	text, err := smallfile.ReadLenient(path)
	if err != nil {
		return nil, fmt.Errorf("--mail-ca: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(text)) {
		return nil, fmt.Errorf("--mail-ca: %s has no certificate; give a file in PEM format", path)
	}
	return pool, nil
}
