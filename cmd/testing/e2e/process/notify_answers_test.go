package process

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// runNotifying runs a failing job on one machine with a secret, and returns what it has printed.
func runNotifying(t *testing.T, secret, url string) string {
	p := startBinary(t, "env", "run", "-u", "MUSTER_SERVERS", "MUSTER_SECRET="+secret, Binary(t), "run", "--notify", url, "--", "false")
	require.Equal(t, 1, p.Ended(), p.Log())
	return p.Log()
}

// TestRun_NotifyUndelivered: a job does not wait for a long Retry-After, and reports what its
// receiver has missed.
func TestRun_NotifyUndelivered(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	var posts atomic.Int32
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if posts.Add(1); q.URL.Path == "/refuses" {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		w.Header().Set("Retry-After", "3000")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer receiver.Close()
	secret := tlsconf.NewSecret().Text()
	require.Regexp(t, `last events \(\d+\) could not be delivered to --notify and are lost: the receiver answered 429 .* asks to wait 50m`,
		runNotifying(t, secret, receiver.URL))
	require.EqualValues(t, 1, posts.Load())
	require.Regexp(t, `has missed \d+ of the job's events: the receiver answered 400`, runNotifying(t, secret, receiver.URL+"/refuses"))
}

// TestNotify_Signed: the key that the command prints verifies the posts of a cluster, and of a job
// without one.
func TestNotify_Signed(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	var key atomic.Value
	var ends atomic.Int32
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
		content, _ := io.ReadAll(q.Body)
		mac := hmac.New(sha256.New, key.Load().([]byte))
		mac.Write([]byte(q.Header.Get("webhook-id") + "." + q.Header.Get("webhook-timestamp") + "." + string(content)))
		assert.Equal(t, "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)), q.Header.Get("webhook-signature"))
		ends.Add(int32(strings.Count(string(content), "STATUS_FAILED") + strings.Count(string(content), "KIND_SETTINGS")))
	}))
	defer receiver.Close()
	useKey := func(out string) {
		_, text, _ := strings.Cut(out, "whsec_")
		decoded, err := base64.StdEncoding.DecodeString(strings.Fields(text)[0])
		require.NoError(t, err)
		key.Store(decoded)
	}

	secret := tlsconf.NewSecret().Text()
	p := startBinary(t, "env", "key", "MUSTER_SECRET="+secret, Binary(t), "secret", "webhook", receiver.URL)
	require.Zero(t, p.Ended(), p.Log())
	useKey(p.Log())
	require.NotContains(t, runNotifying(t, secret, receiver.URL), "--notify")
	require.EqualValues(t, 1, ends.Load())

	c := OneServer(t)
	out := c.succeeds("secret", "webhook", receiver.URL)
	useKey(out)
	c.succeeds("cluster", "set", "notify-allow=127.0.0.1", "notify="+receiver.URL)
	c.Eventually("the post", func() bool { return ends.Load() == 2 })
	c.refuses(`notify-allow does not allow posts to "127.0.0.2"`, "world", "create", "w", "--procs", "1", "--notify", "http://127.0.0.2/")
}
