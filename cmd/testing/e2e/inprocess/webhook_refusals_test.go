package inprocess

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// gate is a receiver that answers 503 while it is down, and 400 to posts about the world "odd".
type gate struct {
	mu       sync.Mutex
	down     bool
	accepted string
}

// RoundTrip implements http.RoundTripper.
func (g *gate) RoundTrip(q *http.Request) (*http.Response, error) {
	content, err := io.ReadAll(q.Body)
	answer := &http.Response{StatusCode: http.StatusOK, Body: http.NoBody, Request: q}
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.down:
		answer.StatusCode = http.StatusServiceUnavailable
	case strings.Contains(string(content), `"odd"`):
		answer.StatusCode = http.StatusBadRequest
	default:
		g.accepted += string(content)
	}
	return answer, err
}

func (g *gate) setDown(down bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.down = down
}

func (g *gate) got(text string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return strings.Contains(g.accepted, text)
}

func changeSettings(t *testing.T, cl *client.Client, changes ...*musterv1.SettingChange) error {
	_, err := cl.Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: changes})
	return err
}

func createNotifying(t *testing.T, cl *client.Client, world, url string) error {
	_, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
		World: world, Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1, Notify: url,
	}})
	return err
}

func notifyAlarms(c *Cluster) (texts string) {
	_, _, alarms := c.Leader().Node.Status()
	for _, a := range alarms {
		if a.Kind == "notify" {
			texts += a.Text + "\n"
		}
	}
	return texts
}

// TestNotify_OutlivesWorldAndLeader: a new leader posts the end of a world that is forgotten. It
// also knows which events its predecessor has skipped.
func TestNotify_OutlivesWorldAndLeader(t *testing.T) {
	g := &gate{}
	Bubble(t, func(cfg *node.Config) { cfg.Poster = g }, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		require.NoError(t, changeSettings(t, cl, &musterv1.SettingChange{Name: "notify", Text: "http://all/"},
			&musterv1.SettingChange{Name: "ended-worlds"}))
		CreateWorld(t, cl, "odd", 1)
		const skipped = "the receiver of the cluster has missed events: the receiver answered 400 Bad Request; receivers have missed 1 so far"
		c.Eventually("the alarm", func() bool { return strings.Contains(notifyAlarms(c), skipped) })

		g.setDown(true)
		require.NoError(t, createNotifying(t, cl, "train", "http://train/"))
		StopWorld(t, cl, "train")
		c.Kill(c.Leader())
		require.Contains(t, notifyAlarms(c), skipped)
		g.setDown(false)
		c.Eventually("both receivers to be served", func() bool {
			done := false
			c.Leader().Node.Read(func(at node.StateAt) { due, _ := at.State.Unnotified(""); done = len(due) == 0 })
			return done
		})
		require.True(t, g.got(`"missing":1,`))
		require.True(t, g.got(`"world":"train","events":[`))
		require.Equal(t, 2, strings.Count(g.accepted, "STATUS_STOPPED"))
		c.RequireConverged()
	})
}

// TestNotify_Allow: the setting refuses new receivers, and holds back the events of present ones.
func TestNotify_Allow(t *testing.T) {
	g := &gate{}
	OneNode(t, func(cfg *node.Config) { cfg.Poster = g }, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		allow := func(list string) error {
			return changeSettings(t, cl, &musterv1.SettingChange{Name: "notify-allow", List: list})
		}
		require.NoError(t, createNotifying(t, cl, "early", "http://127.0.0.1/"))
		require.ErrorContains(t, allow("http://127.0.0.2"), "without scheme and port")
		require.NoError(t, allow("127.0.0.2"))
		const refusal = `the setting notify-allow does not allow posts to "127.0.0.1"`
		require.ErrorContains(t, createNotifying(t, cl, "late", "http://127.0.0.2@127.0.0.1/"), refusal)
		require.ErrorContains(t, changeSettings(t, cl, &musterv1.SettingChange{Name: "notify", Text: "http://127.0.0.1/"}), refusal)
		require.NoError(t, createNotifying(t, cl, "late", "http://127.0.0.2:8000/"))

		StopWorld(t, cl, "early")
		time.Sleep(5 * time.Second)
		require.Contains(t, notifyAlarms(c), refusal)
		require.True(t, g.got(`"late"`))
		require.False(t, g.got("STATUS_STOPPED"))
		runAgain := func() error {
			_, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: "early"}, Again: true})
			return err
		}
		require.ErrorContains(t, runAgain(), refusal)
		require.NoError(t, allow("127.0.0.0/8"))
		c.Eventually("the end to arrive", func() bool { return g.got("STATUS_STOPPED") })
		require.NoError(t, runAgain())
	})
}
