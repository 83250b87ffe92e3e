package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
	"unicode"
)

// lookupTimeout limits the time for which Check delays a request.
const lookupTimeout = 500 * time.Millisecond

// Allowed is the setting notify-allow: the addresses that posts may go to. Nil allows all.
type Allowed struct {
	names        []string // in lower case; a leading dot stands for all names below
	networks     []netip.Prefix
	allowsRemote bool // every address is allowed that is not local
}

// ForNonAdmin returns the limit for a receiver that no administrator has chosen. Without a list,
// that excludes the leader's own services, and the metadata service of its cloud.
func (a *Allowed) ForNonAdmin() *Allowed { return cmp.Or(a, &Allowed{allowsRemote: true}) }

// isLocal reports whether ip is on this machine or its link, as a metadata service is.
func isLocal(ip netip.Addr) bool { return ip.IsLoopback() || ip.IsLinkLocalUnicast() }

// hostName matches a name in ASCII. Its last label begins with a letter, unlike that of a mistyped
// address.
var hostName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([a-zA-Z0-9_-]+\.)*[a-zA-Z][a-zA-Z0-9_-]*\.?$`)
})

// ParseAllowed parses names, addresses and networks that commas or white space separate.
func ParseAllowed(text string) (*Allowed, error) {
	a := &Allowed{}
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "", "any":
		return nil, nil
	case "none":
		return a, nil
	}
	for _, item := range strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		name, below := strings.CutPrefix(strings.TrimPrefix(item, "*"), ".")
		if network, ok := parseNetwork(item); ok {
			a.networks = append(a.networks, network)
		} else if below && hostName().MatchString(name) {
			a.names = append(a.names, "."+canonical(name))
		} else if hostName().MatchString(item) && canonical(item) != "any" && canonical(item) != "none" {
			a.names = append(a.names, canonical(item))
		} else {
			return nil, fmt.Errorf("notify-allow %.80q: give names, addresses or networks without scheme and port, "+
				"such as hooks.slack.com,*.example.org,10.0.0.0/8; or only any, or only none", item)
		}
	}
	return a, nil
}

func canonical(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// parseNetwork parses a network, or an address as the network that has only this one.
func parseNetwork(text string) (network netip.Prefix, ok bool) {
	if ip, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil {
		ip = ip.Unmap()
		return netip.PrefixFrom(ip, ip.BitLen()), true
	}
	network, err := netip.ParsePrefix(text)
	return network, err == nil
}

func (a *Allowed) hasName(host string) bool {
	name := canonical(host)
	return hostName().MatchString(host) && slices.ContainsFunc(a.names, func(listed string) bool {
		return name == listed || listed[0] == '.' && strings.HasSuffix(name, listed)
	})
}

// hasAddress is false for the unspecified address, which leads to this machine.
func (a *Allowed) hasAddress(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	isListed := slices.ContainsFunc(a.networks, func(n netip.Prefix) bool { return n.Contains(ip) })
	return !ip.IsUnspecified() && (isListed || (a.allowsRemote && !isLocal(ip)))
}

func (a *Allowed) notAllowed(host string) error {
	if a.allowsRemote {
		return fmt.Errorf("%.80q is a loopback or link-local address, which needs an entry in the setting notify-allow", host)
	}
	return fmt.Errorf("the setting notify-allow does not allow posts to %.80q", host)
}

// judge returns an error if no post may go to a host. open is true if that depends on the addresses
// which its name has.
func (a *Allowed) judge(host string) (open bool, err error) {
	ip, err := netip.ParseAddr(host)
	switch isName := err != nil; {
	case a == nil || a.hasName(host) || !isName && a.hasAddress(ip):
		return false, nil
	case isName && a.allowsRemote && !strings.HasSuffix("."+canonical(host), ".localhost"):
		return true, nil
	case isName && len(a.networks) > 0:
		return true, nil
	}
	return false, a.notAllowed(host)
}

// Check returns an error if it is known that no post may go to a URL. It accepts a name that does
// not resolve now, since each post is checked again.
func (a *Allowed) Check(ctx context.Context, receiver string) error {
	to, err := url.Parse(receiver)
	if err != nil {
		return withoutURL(err)
	}
	if open, err := a.judge(to.Hostname()); !open || a.allowsRemote { // few names are local, so none is looked up
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", to.Hostname()); err == nil && !slices.ContainsFunc(ips, a.hasAddress) {
		return a.notAllowed(to.Hostname())
	}
	return nil
}

// guardKey is the key of the *Allowed in the context of a post whose addresses must be checked.
type guardKey struct{}

// guard returns the context for a post to a host, or an error if none may go there.
func (a *Allowed) guard(ctx context.Context, host string) (context.Context, error) {
	open, err := a.judge(host)
	if open {
		ctx = context.WithValue(ctx, guardKey{}, a)
	}
	return ctx, err
}

// checkDialled refuses an address right before its connection, so no later answer of DNS counts.
func checkDialled(ctx context.Context, _, address string, _ syscall.RawConn) error {
	to, err := netip.ParseAddrPort(address)
	if a, ok := ctx.Value(guardKey{}).(*Allowed); !ok || err != nil || !a.hasAddress(to.Addr()) {
		return errors.New("the setting notify-allow does not allow posts to this address")
	}
	return nil
}

// guardedTransport sends the posts whose addresses must be checked through a transport of their
// own. That one uses no proxy, which would resolve the name itself. It keeps no connection either,
// which would outlast a change of the setting.
type guardedTransport struct {
	*http.Transport
	guarded *http.Transport
}

// NewTransport returns the transport for posts over the network. Proxies come from the environment.
func NewTransport() http.RoundTripper {
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.MaxIdleConns, t.MaxIdleConnsPerHost, t.IdleConnTimeout = maxPosts, 1, 30*time.Second
	t.MaxResponseHeaderBytes = 16 << 10
	return guardedTransport{t, &http.Transport{
		DialContext:       (&net.Dialer{Timeout: postTimeout, ControlContext: checkDialled}).DialContext,
		DisableKeepAlives: true, TLSHandshakeTimeout: postTimeout, MaxResponseHeaderBytes: t.MaxResponseHeaderBytes,
	}}
}

// RoundTrip implements http.RoundTripper.
func (t guardedTransport) RoundTrip(q *http.Request) (*http.Response, error) {
	a, isGuarded := q.Context().Value(guardKey{}).(*Allowed)
	if isGuarded && a.allowsRemote { // many sites reach Slack only through a proxy, which has its own rules
		proxy, _ := t.Proxy(q)
		isGuarded = proxy == nil
	}
	if isGuarded {
		return t.guarded.RoundTrip(q)
	}
	return t.Transport.RoundTrip(q)
}
