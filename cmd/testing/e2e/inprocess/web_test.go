package inprocess

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/tlsconf"
)

const (
	viewPath, stopPath, watchPath = "/muster.v1.SystemService/View", "/muster.v1.SystemService/Stop", "/muster.v1.SystemService/Watch"

	stopW      = `{"meta": {"id": "AAAAAAAAAAAAAAAAAAAAAQ=="}, "worlds": ["w"]}`
	watchAll   = "\x00\x00\x00\x00\x02{}"
	streamType = "application/connect+json"
)

// browser calls one node over HTTP, and keeps its cookie.
type browser struct {
	t      *testing.T
	c      *Cluster
	node   *Member
	origin string
	cookie string
}

func newBrowser(t *testing.T, c *Cluster, origin string) *browser {
	return &browser{t: t, c: c, node: c.Members[(slices.Index(c.Members, c.Leader())+1)%3], origin: origin}
}

func (b *browser) open(path, body string, headers ...string) *http.Response {
	b.t.Helper()
	request, err := http.NewRequest(http.MethodPost, b.origin+path, strings.NewReader(body))
	require.NoError(b.t, err)
	for pair := range slices.Chunk(append([]string{"Content-Type", "application/json", "Cookie", b.cookie}, headers...), 2) {
		request.Header.Set(pair[0], pair[1])
	}
	response, err := (&http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return b.c.Dial(b.node, "browser"), nil },
		DialTLSContext: func(context.Context, string, string) (net.Conn, error) {
			return b.c.Handshake(b.node, "browser", stranger(tlsconf.ProtocolHTTP)), nil
		},
	}).RoundTrip(request)
	require.NoError(b.t, err)
	b.t.Cleanup(func() { response.Body.Close() })
	for _, cookie := range response.Cookies() {
		require.True(b.t, cookie.HttpOnly && cookie.Secure && cookie.SameSite == http.SameSiteStrictMode)
		b.cookie = cookie.Name + "=" + cookie.Value
	}
	return response
}

func (b *browser) post(want int, path, body string, headers ...string) string {
	b.t.Helper()
	response := b.open(path, body, headers...)
	text, _ := io.ReadAll(response.Body)
	require.Equal(b.t, want, response.StatusCode, "%s", text)
	return string(text)
}

func (b *browser) login(want int, token string) string {
	b.t.Helper()
	return b.post(want, "/login", fmt.Sprintf(`{"token": %q}`, token))
}

func TestWeb_SessionHasTheRightsOfItsUser(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		CreateWorld(t, c.Client(), "w", 1)
		b := newBrowser(t, c, "https://muster")
		b.post(401, viewPath, "{}")
		b.login(401, tlsconf.NewToken(tlsconf.KindIdentity, Secret.Fingerprint()).Text())
		b.login(401, c.Identity("gpu", HostRole, "").Token)

		invitation := c.Invite(&musterv1.InviteRequest{Name: "bob", Grant: &musterv1.Grant{Role: Reader}}).Token
		c.RequireConverged()
		var bob struct{ Token string }
		request := fmt.Sprintf(`{"token": "%s@n1:7380", "newToken": %q}`, invitation, tlsconf.NewToken(tlsconf.KindIdentity, Secret.Fingerprint()).Text())
		for range 2 {
			require.NoError(t, json.Unmarshal([]byte(b.post(200, "/login", request)), &bob))
		}
		b.post(401, viewPath, "{}", "Authorization", "Bearer "+invitation)
		b.login(401, invitation)
		require.Contains(t, b.post(200, viewPath, "{}"), `"w"`)
		require.NotContains(t, b.post(200, "/muster.v1.AccessService/WhoAmI", "{}"), "mayChange")
		require.Contains(t, b.post(403, stopPath, stopW, "Muster-Forwarded", "n1", "Muster-Caller-Bin", "CAI="), "bob is a reader")

		first := *b
		for range 10 {
			time.Sleep(10 * time.Millisecond)
			b.login(204, bob.Token)
		}
		first.post(401, viewPath, "{}")
		_, err := c.Client().Cluster().Revoke(Soon(t), &musterv1.RevokeRequest{Name: "bob"})
		require.NoError(t, err)
		require.Contains(t, b.post(401, viewPath, "{}"), "was revoked")
	})
}

func TestWeb_TicketAndLogout(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		CreateWorld(t, c.Client(), "w", 1)
		ticket := tlsconf.NewToken(tlsconf.KindBrowser, Secret.Fingerprint())
		_, err := c.Client().Cluster().OpenBrowser(Soon(t), &musterv1.OpenBrowserRequest{Hash: ticket.Hash(), Ticket: true})
		require.NoError(t, err)
		b := newBrowser(t, c, "https://muster")
		b.post(403, viewPath, "{}", "Authorization", "Bearer "+ticket.Text())
		b.login(204, ticket.Text())
		b.login(401, ticket.Text())
		b.login(401, strings.TrimPrefix(b.cookie, "__Host-muster="))
		b.post(403, "/muster.v1.AccessService/Secure", `{"off": true}`)
		b.post(403, stopPath, stopW, "Sec-Fetch-Site", "same-site")

		elsewhere := *b
		elsewhere.node = c.Leader()
		stream := elsewhere.open(watchPath, watchAll, "Content-Type", streamType)
		time.Sleep(16 * time.Second) // longer than a request may take
		b.post(200, stopPath, stopW)
		time.Sleep(time.Second)
		b.post(204, "/logout", "")
		events, _ := io.ReadAll(stream.Body)
		require.Regexp(t, `(?s)STATUS_STOPPED.*unauthenticated`, string(events))
		elsewhere.post(401, viewPath, "{}")
	})
}

func TestWeb_PlainHTTP(t *testing.T) {
	t.Run("secured", func(t *testing.T) {
		Bubble(t, nil, func(t *testing.T, c *Cluster) {
			newBrowser(t, c, "http://127.0.0.1").post(401, viewPath, "{}", "Authorization", "Bearer "+c.Identity("ann", Operator, "").Token)
		})
	})
	t.Run("open", func(t *testing.T) {
		Bubble(t, Open, func(t *testing.T, c *Cluster) {
			newBrowser(t, c, "http://"+c.Leader().Address).post(403, viewPath, "{}")
			b := newBrowser(t, c, "http://127.0.0.1:7380")
			b.post(200, viewPath, "{}")
			b.post(415, viewPath, "{}", "Content-Type", "text/plain")
			b.post(400, viewPath, `{"worlds": ["no name"]}`)
			b.post(400, watchPath, "\x00\x03\xff\xff\xff{}", "Content-Type", streamType)
			b.post(405, "/muster.v1.MemberService/Session", watchAll, "Content-Type", streamType)
			require.NotEqual(t, 200, b.open(viewPath, "{").StatusCode)
		})
	})
}
