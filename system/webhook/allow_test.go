package webhook

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// This test only compares texts: it resolves and dials nothing.
func TestAllowed_Judge(t *testing.T) {
	const yes, no, open = "yes", "no", "depends on DNS"
	for list, hosts := range map[string]map[string]string{
		"":     {"a.test": yes, "127.0.0.1": yes},
		"ANY":  {"a.test": yes},
		"None": {"a.test": no, "none": no, "127.0.0.1": no},
		"Hooks.Test., *.b.test .c.test": {
			"hooks.test": yes, "HOOKS.test.": yes, "x.hooks.test": no, "xhooks.test": no, "hooks.test.x": no,
			"x.y.b.test": yes, "b.test": no, "xb.test": no, "x.c.test": yes, "hoo\u212as.test": no, "127.0.0.1": no,
		},
		"127.0.0.2,127.1.0.9/16,[::1]": {
			"127.0.0.2": yes, "::ffff:127.0.0.2": yes, "127.1.2.3": yes, "::1": yes, "127.0.0.1": no, "::ffff:127.0.0.1": no,
			"localhost": open, "2130706433": open,
		},
		"0.0.0.0/8": {"0.0.0.0": no},
	} {
		a, err := ParseAllowed(list)
		require.NoError(t, err)
		for host, want := range hosts {
			got := yes
			if unknown, err := a.judge(host); err != nil {
				got = no
			} else if unknown {
				got = open
			}
			require.Equal(t, want, got, "%q with %q", host, list)
		}
	}
}

// This test too only compares addresses.
func TestAllowed_ForNonAdmin(t *testing.T) {
	var unlimited *Allowed
	for host, isAllowed := range map[string]bool{
		"10.0.0.1": true, "2001:db8::1": true, "127.0.0.9": false, "::1": false, "::ffff:127.0.0.1": false,
		"a.test": true, "LocalHost.": false, "0.0.0.0": false, "169.254.1.1": false, "fe80::1%eth0": false,
	} {
		_, err := unlimited.ForNonAdmin().judge(host)
		require.Equal(t, isAllowed, err == nil, host)
	}
	listed, err := ParseAllowed("127.0.0.1")
	require.NoError(t, err)
	require.Same(t, listed, listed.ForNonAdmin())
}

func TestParseAllowed_Refuses(t *testing.T) {
	for _, list := range []string{
		"https://a.test", "a.test:443", "a.test/x", "127.0.0", "127.0.0.*", "127.0.0.1/33", "*", "*a.test", "a.test,any",
	} {
		_, err := ParseAllowed(list)
		require.ErrorContains(t, err, "give names, addresses or networks", list)
	}
}

func FuzzParseAllowed(f *testing.F) {
	f.Add("*.a.test,127.0.0.0/8 [::1]", "x.a.test")
	f.Fuzz(func(t *testing.T, list, host string) {
		if a, err := ParseAllowed(list); err == nil {
			open, err := a.judge(host)
			require.False(t, open && err != nil)
		}
	})
}

// The receiver listens on 127.0.0.1, which is also the address of localhost.
func TestPost_ChecksTheDialledAddress(t *testing.T) {
	need.RealTime(t)
	var posts atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if posts.Add(1); q.URL.Path == "/moved" {
			http.Redirect(w, q, "/", http.StatusTemporaryRedirect)
		}
	}))
	defer server.Close()
	p := Poster{Transport: NewTransport()}
	defer p.client().CloseIdleConnections()
	post := func(url, list string) error {
		return p.post(t.Context(), &fsm.Notice{URL: url, Allow: list, Events: []*musterv1.Event{{}}}, false)
	}
	byName := strings.Replace(server.URL, "127.0.0.1", "localhost", 1)
	for _, url := range []string{server.URL, byName} {
		notice := &fsm.Notice{URL: url, FromNonAdmin: true, Events: []*musterv1.Event{{}}}
		require.ErrorContains(t, p.post(t.Context(), notice, false), "notify-allow")
	}
	for _, c := range []struct {
		url, list string
		allowed   bool
	}{
		{byName, "", true}, {byName, "localhost", true}, {byName, "127.0.0.1", true}, {server.URL, "127.0.0.0/31", true},
		{byName, "127.0.0.2", false}, // although the posts above have left connections
		{server.URL, "127.0.0.2", false}, {server.URL, "localhost", false}, {byName, "none", false},
	} {
		a, err := ParseAllowed(c.list)
		require.NoError(t, err)
		for _, err := range []error{post(c.url, c.list), a.Check(t.Context(), c.url)} {
			if c.allowed {
				require.NoError(t, err, c)
			} else {
				require.ErrorContains(t, err, "notify-allow does not allow", c)
			}
		}
	}
	require.EqualValues(t, 4, posts.Load())
	require.ErrorContains(t, post(byName+"/moved", "127.0.0.1"), "307")
	require.Error(t, post(byName, "not/a/list"))
	require.EqualValues(t, 5, posts.Load())
}
