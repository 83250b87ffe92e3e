package mail

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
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

// errDeferred marks a message that the relay may accept later, while it accepts others now.
var errDeferred = errors.New("the relay has deferred a mail")

// errUnanswered marks a message that the relay has received whole, and perhaps passed on.
var errUnanswered = errors.New("the relay has not confirmed a mail")

// deliver hands a message to the relay.
func (c *Config) deliver(ctx context.Context, to string, m message) error {
	msg := gomail.NewMsg(gomail.WithNoDefaultUserAgent())
	if err := errors.Join(msg.From(c.From), msg.To(to)); err != nil {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	msg.Subject(keepAsText(m.subject))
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
	case replyToMessage(err) >= firstPermanent:
		return fmt.Errorf("%w: %w", errRefused, err)
	case replyToMessage(err) >= firstTemporary:
		return fmt.Errorf("%w: %w", errDeferred, err)
	case isUnanswered(err):
		return fmt.Errorf("%w: %w", errUnanswered, err)
	}
	return err
}

// keepAsText encodes a subject that a mail program would otherwise decode, since it has the start
// of an encoded word (RFC 2047). The library encodes only subjects that are not plain ASCII.
func keepAsText(subject string) string {
	if !strings.Contains(subject, "=?") {
		return subject
	}
	const runesPerWord = 9 // at most 36 bytes, so that each word fits into a line of the header
	var words []string
	for part := range slices.Chunk([]rune(subject), runesPerWord) {
		words = append(words, "=?UTF-8?b?"+base64.StdEncoding.EncodeToString([]byte(string(part)))+"?=")
	}
	return strings.Join(words, " ")
}

func isUnanswered(err error) bool {
	failure, ok := errors.AsType[*gomail.SendError](err)
	return ok && failure.Reason == gomail.ErrSMTPDataClose && failure.ErrorCode() == 0
}

// Reply codes of SMTP.
const (
	firstTemporary = 400
	shutsDown      = 421
	firstPermanent = 500
	badGreeting    = 504 // Postfix says so only when it gets a recipient
	needsLogin     = 530
)

// replyToMessage returns the code with which the relay has rejected the recipient or the content.
// It returns 0 for any other error, such as a wrong password. Such an error concerns all mail, and
// an administrator can correct it.
func replyToMessage(err error) int {
	failure, ok := errors.AsType[*gomail.SendError](err)
	if !ok || slices.Contains([]int{shutsDown, badGreeting, needsLogin}, failure.ErrorCode()) {
		return 0
	}
	if failure.Reason != gomail.ErrSMTPRcptTo && failure.Reason != gomail.ErrSMTPDataClose {
		return 0
	}
	return failure.ErrorCode()
}

// fullName matches a host name that has a domain.
var fullName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)+[a-z]([a-z0-9-]*[a-z0-9])?$`)
})

// greeting returns the name for EHLO. RFC 5321 requires a full host name or else an address in
// brackets, and strict relays enforce that. local is this end of the connection.
func greeting(hostname string, local netip.Addr) string {
	name := strings.ToLower(hostname)
	isPlaceholder := strings.HasPrefix(name, "localhost.") || strings.HasSuffix(name, ".localdomain")
	local = local.Unmap().WithZone("")
	switch {
	case fullName().MatchString(name) && !isPlaceholder:
		return name
	case local.Is6():
		return "[IPv6:" + local.String() + "]"
	}
	return "[" + local.String() + "]"
}

// newClient connects to the relay, and returns a client whose connection ends with ctx. The library
// would obey a context only while it connects, and needs the greeting before that.
func (c *Config) newClient(ctx context.Context) (*gomail.Client, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", c.Relay.Host)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	security := &tls.Config{ServerName: c.Relay.Hostname(), RootCAs: c.Authorities, MinVersion: tls.VersionTLS12}
	dial := func(context.Context, string, string) (net.Conn, error) {
		if c.Relay.Scheme == withTLS {
			return tls.Client(conn, security), nil
		}
		return conn, nil
	}
	hostname, _ := os.Hostname() // without a name, the address will do
	options := []gomail.Option{
		gomail.WithDialContextFunc(dial), gomail.WithTimeout(deliveryTimeout), gomail.WithTLSConfig(security),
		gomail.WithHELO(greeting(hostname, conn.LocalAddr().(*net.TCPAddr).AddrPort().Addr())),
	}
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
