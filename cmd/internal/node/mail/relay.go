package mail

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	gomail "github.com/wneessen/go-mail"

	"muster/transport/smallfile"
)

// Config describes the relay, and the mail that may go through it.
type Config struct {
	// Relay is a result of ParseRelay.
	Relay *url.URL
	// PasswordFile has the password of the user in Relay. It is read for each mail, so it may change.
	PasswordFile string
	// Authorities verify the relay; nil = those of the system.
	Authorities *x509.CertPool
	// From is the address of the sender.
	From string
	// Domains are those of the recipients, in lower case. See form.MailAddresses.
	Domains []string
	// PerHour bounds the messages about the jobs of one owner.
	PerHour int
}

// The schemes of a relay.
const (
	withStartTLS = "smtp"
	withTLS      = "smtps"
	withoutTLS   = "smtp+insecure"
)

var defaultPorts = map[string]string{withStartTLS: "587", withTLS: "465", withoutTLS: "25"}

// ParseRelay parses a URL such as smtp://user@mail.example.org, and fills in its port. Its errors
// do not quote the text, which may have a password.
func ParseRelay(text string) (*url.URL, error) {
	relay, err := url.Parse(text)
	if err != nil || defaultPorts[relay.Scheme] == "" || relay.Hostname() == "" || strings.Trim(relay.Path+relay.RawQuery, "/") != "" {
		return nil, errors.New("use smtp://[USER@]HOST[:587] for STARTTLS, smtps://[USER@]HOST[:465] for TLS, or smtp+insecure://HOST[:25]")
	}
	port := cmp.Or(relay.Port(), defaultPorts[relay.Scheme])
	_, hasPassword := relay.User.Password()
	number, err := strconv.ParseUint(port, 10, 16)
	switch {
	case err != nil || number == 0:
		return nil, errors.New("give a port from 1 to 65535")
	case hasPassword:
		return nil, errors.New("other users could read a password in the URL; put it in a file and pass --mail-password-file")
	case relay.User != nil && relay.Scheme == withoutTLS:
		return nil, errors.New("a login requires TLS; use smtp:// or smtps://")
	}
	relay.Host = net.JoinHostPort(relay.Hostname(), port)
	return relay, nil
}

// deliveryTimeout limits one delivery, from the connection to the last answer.
const deliveryTimeout = 30 * time.Second

// errRefused marks a message that the relay will never accept.
var errRefused = errors.New("the relay has refused a mail")

// errUnanswered marks a message that the relay has received whole, and perhaps passed on.
var errUnanswered = errors.New("the relay has not confirmed a mail")

// deliver hands a message to the relay.
func (c *Config) deliver(ctx context.Context, to string, m message) error {
	msg := gomail.NewMsg(gomail.WithNoDefaultUserAgent())
	if err := errors.Join(msg.From(c.From), msg.To(to)); err != nil {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	msg.Subject(m.subject)
	msg.SetMessageIDWithValue(m.id + "@muster")
	msg.SetGenHeader("Auto-Submitted", "auto-generated") // RFC 3834: no vacation notice answers it
	msg.SetBodyString(gomail.TypeTextPlain, m.text)

	ctx, cancel := context.WithTimeout(ctx, deliveryTimeout)
	defer cancel()
	client, err := c.newClient(ctx)
	if err != nil {
		return err
	}
	err = client.DialAndSendWithContext(ctx, msg)
	switch {
	case msg.IsDelivered(): // an error in the goodbye does not matter
		return nil
	case isRefusal(err):
		return fmt.Errorf("%w: %w", errRefused, err)
	case isUnanswered(err):
		return fmt.Errorf("%w: %w", errUnanswered, err)
	}
	return err
}

func isUnanswered(err error) bool {
	failure, ok := errors.AsType[*gomail.SendError](err)
	return ok && failure.Reason == gomail.ErrSMTPDataClose && failure.ErrorCode() == 0
}

// isRefusal reports whether the relay has rejected the recipient or the content for good. Any other
// error, such as a wrong password, concerns all mail, and an administrator can correct it.
func isRefusal(err error) bool {
	const firstPermanent, needsLogin = 500, 530
	failure, ok := errors.AsType[*gomail.SendError](err)
	if !ok || failure.ErrorCode() < firstPermanent || failure.ErrorCode() == needsLogin {
		return false
	}
	return failure.Reason == gomail.ErrSMTPRcptTo || failure.Reason == gomail.ErrSMTPDataClose
}

// newClient returns a client whose connection ends with ctx. The library itself obeys a context
// only while it connects.
func (c *Config) newClient(ctx context.Context) (*gomail.Client, error) {
	security := &tls.Config{ServerName: c.Relay.Hostname(), RootCAs: c.Authorities, MinVersion: tls.VersionTLS12}
	dial := func(dialCtx context.Context, network, _ string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(dialCtx, network, c.Relay.Host)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = conn.Close() })
		if c.Relay.Scheme == withTLS {
			return tls.Client(conn, security), nil
		}
		return conn, nil
	}
	options := []gomail.Option{gomail.WithDialContextFunc(dial), gomail.WithTimeout(deliveryTimeout), gomail.WithTLSConfig(security)}
	switch c.Relay.Scheme {
	case withStartTLS:
		options = append(options, gomail.WithTLSPolicy(gomail.TLSMandatory))
	case withTLS:
		options = append(options, gomail.WithSSL())
	case withoutTLS:
		options = append(options, gomail.WithTLSPolicy(gomail.NoTLS))
	}
	if c.Relay.User != nil {
		password, err := c.ReadPassword()
		if err != nil {
			return nil, err
		}
		mechanisms := gomail.WithOpportunisticSMTPAuth(gomail.SMTPAuthPlain, gomail.SMTPAuthLogin, gomail.SMTPAuthCramMD5)
		options = append(options, mechanisms, gomail.WithUsername(c.Relay.User.Username()), gomail.WithPassword(password))
	}
	return gomail.NewClient(c.Relay.Hostname(), options...)
}

// ReadPassword returns the first line of PasswordFile.
func (c *Config) ReadPassword() (string, error) {
	text, err := smallfile.Read(c.PasswordFile)
	if err != nil {
		return "", fmt.Errorf("cannot read the mail relay password: %w", err)
	}
	password, _, _ := strings.Cut(text, "\n")
	return strings.TrimSuffix(password, "\r"), nil
}
