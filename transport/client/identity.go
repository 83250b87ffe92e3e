package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"muster/transport/input"
	"muster/transport/smallfile"
	"muster/transport/tlsconf"
)

// identity is how a client proves itself and recognises its servers. It implements gRPC's
// PerRPCCredentials. Safe for concurrent use.
type identity struct {
	insecure bool
	file     string   // that has the token; may be empty
	servers  []string // of the login

	mu    sync.Mutex
	tls   tlsconf.Client
	token tlsconf.Token
	plain map[string]net.Conn // the last connection without TLS, by address
	unix  *unixLogin          // replaces token; may be nil
	// withoutUnix replaces tls if the servers turn out to be of another cluster than unix. It is nil
	// once a server has been verified.
	withoutUnix *tlsconf.Client
}

var errEmpty = errors.New("the file is empty")

// identity finds the credential of a client, in the order that Config describes.
func (cfg Config) identity() (i *identity, err error) {
	i = &identity{
		insecure: cfg.Insecure || input.IsTrue(os.Getenv("MUSTER_INSECURE")),
		plain:    map[string]net.Conn{},
	}
	namesCredential := cfg.Keys != nil || cfg.CertFile+cfg.Token+cfg.TokenFile+cfg.SecretFile != ""
	if cfg.UnixLogin && !namesCredential {
		return i, i.useUnixLogin()
	}
	if !namesCredential {
		cfg.Token, cfg.TokenFile = os.Getenv("MUSTER_TOKEN"), input.Path(os.Getenv("MUSTER_TOKEN_FILE"))
		if cfg.TokenFile != "" && strings.HasPrefix(cfg.Token, string(tlsconf.KindPass)) {
			cfg.Token = "" // every program has a pass, so the file is its own choice
		}
	}
	switch {
	case cfg.CertFile != "":
		i.tls, err = tlsconf.LoadClient(cfg.CertFile, cfg.KeyFile, cfg.CAFile)
	case cfg.Token != "":
		err = i.useToken(cfg.Token)
	case cfg.TokenFile != "":
		var logins []Login
		logins, err = ReadLogins(cfg.TokenFile)
		if len(logins) == 0 {
			return nil, cmp.Or(err, noTokenError(cfg.TokenFile))
		}
		i.useLogin(logins[len(logins)-1], cfg.TokenFile)
	case cfg.Keys != nil:
		i.useSecret(cfg.Keys)
	case !i.insecure:
		err = i.useFiles(cfg)
		if err == nil && !i.hasTokenOrSecret() && cfg.Dial == nil {
			err = i.useUnixLoginIfAny(cfg)
		}
	case !cfg.Insecure && os.Getenv("MUSTER_INSECURE") != "1":
		// Earlier releases ignored the other words for true, so a secured cluster must still answer.
		i.useFilesIfAny(cfg)
	}
	return i, err
}

// useToken uses a token, a pass or an invitation. An insecure client ignores any other text, since
// the pass of an open cluster is no token.
func (i *identity) useToken(text string) error {
	l, err := ParseLogin(text)
	if err == nil {
		i.useLogin(l, "")
		return nil
	}
	if i.insecure {
		return nil
	}
	return fmt.Errorf("token (MUSTER_TOKEN): %w", err)
}

// noTokenError returns the error for a token file that is missing or empty.
func noTokenError(file string) error {
	_, missing := os.Stat(file)
	return fmt.Errorf("there is no token in %s: %w", file, cmp.Or(errors.Unwrap(missing), errEmpty))
}

// useFilesIfAny is useFiles for a client that does without TLS if it finds no usable credential.
func (i *identity) useFilesIfAny(cfg Config) {
	err := i.useFiles(cfg)
	if err != nil || !i.hasTokenOrSecret() {
		i.tls = tlsconf.Client{}
	}
}

func (i *identity) hasTokenOrSecret() bool { return i.token.Kind != "" || i.tls.Keys.Current() != nil }

// useFiles chooses between the logins of the user and a secret.
func (i *identity) useFiles(cfg Config) error {
	keys, explicit, err := tlsconf.FindKeyring(cfg.SecretFile)
	if err != nil {
		return err
	}
	unusable := keys.Reload()
	if i.useSecret(keys); explicit {
		return unusable
	}
	logins, err := ReadLogins(LoginsPath())
	if err != nil && !errors.Is(err, fs.ErrPermission) {
		return err
	}
	for _, l := range slices.Backward(logins) {
		if len(cfg.Servers) == 0 || l.Serves(cfg.Servers) {
			i.useLogin(l, LoginsPath())
			return nil
		}
	}
	switch {
	case keys.Current() == nil && len(logins) > 0: // its servers may have other names here
		i.useLogin(logins[len(logins)-1], LoginsPath())
	case !errors.Is(unusable, fs.ErrNotExist) && !errors.Is(unusable, fs.ErrPermission):
		return unusable
	}
	return nil // a server that is starting may still create the secret
}

func (i *identity) useLogin(l Login, file string) {
	if smallfile.IsPipe(file) {
		file = "" // it can be neither read again nor updated
	}
	i.token, i.servers, i.file = l.Token, l.Servers, file
	i.tls = tlsconf.Client{Protocol: tlsconf.ProtocolGRPC, Pin: l.Token.Fingerprint}
}

func (i *identity) useSecret(keys *tlsconf.Keyring) {
	name := strconv.Itoa(os.Getuid())
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	machine, _ := os.Hostname()
	i.tls = tlsconf.Client{Protocol: tlsconf.ProtocolCluster, Keys: keys, Name: tlsconf.RootName(name, machine)}
}

// dial connects to a server for gRPC.
func (i *identity) dial(ctx context.Context, dial dialFunc, address string) (net.Conn, error) {
	handshake := i.handshake()
	conn, err := i.connect(ctx, dial, address, handshake)
	if Unrecognized(err) && i.afterRejection(ctx, handshake) {
		conn, err = i.connect(ctx, dial, address, i.handshake())
	}
	if _, isSecured := conn.(*tlsconf.Conn); err == nil && !isSecured {
		i.mu.Lock()
		defer i.mu.Unlock()
		i.plain[address] = conn
	}
	return conn, err
}

// handshake describes the next handshake. Its Protocol is empty if the client does not use TLS.
func (i *identity) handshake() tlsconf.Client {
	i.reread()
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.tls
}

// connect opens a connection. An insecure client with a token dials a second time if the server has
// no TLS.
func (i *identity) connect(ctx context.Context, dial dialFunc, address string, handshake tlsconf.Client) (net.Conn, error) {
	if handshake.Protocol != "" {
		raw, err := dial(ctx, address)
		if err != nil {
			return nil, err
		}
		_ = handshake.Keys.Reload() // without the secret, the handshake fails
		conn, err := handshake.Handshake(ctx, raw, address)
		if err == nil {
			i.follow(handshake.Pin, conn.Peer.Fingerprint)
			return conn, nil
		}
		if !i.insecure || !errors.Is(err, tlsconf.ErrNoTLS) {
			return nil, err
		}
	}
	return dial(ctx, address)
}

// reread takes the fingerprint that another process has stored with the same token after a
// rotation.
func (i *identity) reread() {
	if i.file == "" {
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	logins, _ := ReadLogins(i.file)
	for _, l := range logins {
		if l.Token != i.token && bytes.Equal(l.Token.Hash(), i.token.Hash()) {
			i.token, i.tls.Pin = l.Token, l.Token.Fingerprint
		}
	}
}

// follow moves the pin to its successor after a rotation. The token changes only if that is stored,
// so that servers can tell which callers would start with the old one.
func (i *identity) follow(pin, successor tlsconf.Fingerprint) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.withoutUnix = nil
	if pin == "" || pin == successor || pin != i.tls.Pin {
		return
	}
	next := i.token
	i.tls.Pin, next.Fingerprint = successor, successor
	if next.Kind == tlsconf.KindIdentity && i.file != "" && replaceToken(i.file, i.token, next) {
		i.token = next
	}
}

// renewPass takes the pass that a leader has sent, which may be empty. With its first one, the
// client moves to TLS.
func (i *identity) renewPass(text string) {
	pass, err := tlsconf.ParseToken(text)
	i.mu.Lock()
	defer i.mu.Unlock()
	switch {
	case err != nil:
	case i.token.Kind == tlsconf.KindPass:
		i.token = pass
	case i.tls.Protocol == "":
		i.useLogin(Login{Token: pass}, "")
		for _, conn := range i.plain {
			_ = conn.Close()
		}
	}
}

// GetRequestMetadata adds the token to a call, unless its connection is plain.
func (i *identity) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	if info, _ := credentials.RequestInfoFromContext(ctx); info.AuthInfo != verified(true) {
		return nil, nil
	}
	token, err := i.bearer(ctx)
	if token == "" {
		return nil, err
	}
	return map[string]string{"authorization": "Bearer " + token}, nil
}

// bearer returns the token for a verified server, or "" if the client has none.
func (i *identity) bearer(ctx context.Context) (string, error) {
	if login := i.unixLogin(); login != nil {
		return login.get(ctx)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.token.Text(), nil
}

func (*identity) RequireTransportSecurity() bool { return false }

// verified reports to calls whether dial has verified the server.
type verified bool

func (verified) AuthType() string { return "muster" }

// dialled is gRPC's view of connections that have had their handshake.
type dialled struct {
	credentials.TransportCredentials
}

func (dialled) ClientHandshake(_ context.Context, _ string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	_, secured := conn.(*tlsconf.Conn)
	return conn, verified(secured), nil
}

func (d dialled) Clone() credentials.TransportCredentials { return d }

// options returns the options of connections whose dialer calls identity.dial.
func (i *identity) options() []grpc.DialOption {
	options := []grpc.DialOption{grpc.WithTransportCredentials(dialled{insecure.NewCredentials()}), textOption}
	if i.tls.Keys == nil {
		options = append(options, grpc.WithPerRPCCredentials(i))
	}
	return options
}

// NewConn returns a gRPC connection to one server with the credential of cfg, for calls without
// retries. The caller closes it.
func (cfg Config) NewConn(address string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	cfg.Servers = append(slices.Clone(cfg.Servers), address)
	cfg, i, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, address string) (net.Conn, error) { return i.dial(ctx, cfg.Dial, address) }
	return newGuardedConn(address, dial, nil, append(i.options(), options...))
}

// SecretFile returns the file of the secret that is the client's credential; empty if it has
// another one.
func (c *Client) SecretFile() string {
	c.identity.mu.Lock()
	defer c.identity.mu.Unlock()
	if keys := c.identity.tls.Keys; keys != nil {
		return keys.Path()
	}
	return ""
}

// Fingerprint returns that of the secret that the client expects of its servers; empty if it
// expects none.
func (c *Client) Fingerprint() tlsconf.Fingerprint {
	c.identity.mu.Lock()
	defer c.identity.mu.Unlock()
	if secret := c.identity.tls.Keys.Current(); secret != nil {
		return secret.Fingerprint()
	}
	return c.identity.tls.Pin
}
