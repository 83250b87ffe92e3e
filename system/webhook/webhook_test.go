package webhook

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// events is a source with one event after each position below last, for one URL. The text of an
// event is in texts.
type events struct {
	mu              sync.Mutex
	url             string
	confirmed, last uint64
	confirms        func() error
	texts           map[uint64]string
	forgottenMs     int64
	skipped, lost   uint64
}

func (s *events) next(generation uint64) *fsm.Notice {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.confirmed == s.last {
		return nil
	}
	n := &fsm.Notice{URL: s.url, Cluster: "c", Generation: generation, Position: s.last, Skipped: s.skipped, ForgottenMs: s.forgottenMs}
	for at := s.confirmed + 1; at <= s.last; at++ {
		n.Events = append(n.Events, &musterv1.Event{Number: at, Position: at, WorldPosition: at, Text: s.texts[at]})
	}
	return n
}

func (s *events) confirm(_ context.Context, n *musterv1.Notified) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.confirms != nil {
		if err := s.confirms(); err != nil {
			return err
		}
	}
	if s.skipped += n.Position - s.confirmed; !n.Skipped {
		s.skipped = 0
	}
	s.confirmed, s.lost = n.Position, s.lost+n.Lost
	return nil
}

type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(q *http.Request) (*http.Response, error) { return f(q) }

func answer(status int) *http.Response { return &http.Response{StatusCode: status, Body: http.NoBody} }

// run runs a Notifier until the bubble's test ends.
func run(t *testing.T, s *events, through http.RoundTripper) *Notifier {
	n := New(Source{Next: s.next, Confirm: s.confirm}, Poster{Transport: through}, &Counts{}, hclog.NewNullLogger())
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { defer close(ended); n.Run(ctx) }()
	t.Cleanup(func() { cancel(); <-ended })
	return n
}

// The pauses between failed posts double up to a minute, and a success ends them.
func TestRun_BacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		failed := make(chan time.Duration, 1000)
		s := &events{url: "http://a/", last: 3}
		n := run(t, s, transport(func(*http.Request) (*http.Response, error) {
			if took := time.Since(began); took < time.Hour {
				failed <- took
				return nil, errors.New("refused")
			}
			return answer(http.StatusOK), nil
		}))
		n.Add(0)
		time.Sleep(time.Hour - time.Millisecond)
		synctest.Wait()
		var posts []time.Duration
		for range len(failed) {
			posts = append(posts, <-failed)
		}
		for i, pause := range []time.Duration{500 * time.Millisecond, time.Second, 2 * time.Second, 4 * time.Second, 8 * time.Second, 16 * time.Second, 32 * time.Second} {
			took := posts[i+1] - posts[i]
			require.GreaterOrEqual(t, took, pause/2)
			require.Less(t, took, pause)
		}
		require.Greater(t, len(posts), 60)
		require.Less(t, len(posts), 130)
		require.Len(t, n.Failures(), 1)
		require.ErrorContains(t, n.Failures()[0].Err, "refused")
		require.EqualValues(t, len(posts), n.counts.Failures.Load())

		time.Sleep(2 * time.Minute)
		synctest.Wait()
		require.EqualValues(t, 3, s.confirmed)
		require.EqualValues(t, 3, n.counts.Events.Load())
		require.Empty(t, n.Failures())
		require.Empty(t, n.receivers)
	})
}

// Events whose confirmation was not recorded are posted again.
func TestRun_ConfirmationFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		posts, confirms := 0, 0
		s := &events{url: "http://a/", last: 1, confirms: func() error {
			if confirms++; confirms == 1 {
				return errors.New("no leader")
			}
			return nil
		}}
		n := run(t, s, transport(func(*http.Request) (*http.Response, error) { posts++; return answer(http.StatusOK), nil }))
		n.Add(7)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Equal(t, 2, posts)
		require.EqualValues(t, 1, s.confirmed)
	})
}

// After a change of the URL, the new receiver does not wait for the pause of the old one.
func TestRun_URLChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &events{url: "http://wrong/", last: 1}
		n := run(t, s, transport(func(q *http.Request) (*http.Response, error) {
			if q.URL.Host == "wrong" {
				return answer(http.StatusNotFound), nil
			}
			return answer(http.StatusOK), nil
		}))
		n.Add(0)
		time.Sleep(10 * time.Minute)
		s.mu.Lock()
		s.url, s.last = "http://right/", 2
		s.mu.Unlock()
		n.Add(0)
		time.Sleep(time.Second)
		synctest.Wait()
		require.EqualValues(t, 2, s.confirmed)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Empty(t, n.Failures())
	})
}

// TestPost posts to a real server: which answers count as accepted, and what it gets.
func TestPost(t *testing.T) {
	need.RealTime(t)
	var got string
	mux := http.NewServeMux()
	mux.HandleFunc("POST /accepts", func(w http.ResponseWriter, q *http.Request) {
		content, _ := io.ReadAll(q.Body)
		got = q.Header.Get("Content-Type") + " " + string(content)
		_, _ = w.Write(make([]byte, 1<<20))
	})
	mux.HandleFunc("/moved", func(w http.ResponseWriter, q *http.Request) {
		http.Redirect(w, q, "/accepts", http.StatusTemporaryRedirect)
	})
	server := httptest.NewServer(mux)
	defer server.Close()
	p := Poster{Transport: NewTransport()}
	defer p.client().CloseIdleConnections()
	next := &fsm.Notice{Cluster: "c", World: "train", Dropped: 2, Events: []*musterv1.Event{
		{Number: 1763900000000123, Kind: musterv1.Event_KIND_ENDED, World: "train", Ranks: id.AppendRuns(nil, []uint32{3, 5, 6, 7}), Text: `it said "no"`},
		{Number: 1763900000000124, Kind: musterv1.Event_KIND_WORLD_STATUS, World: "train", Status: musterv1.Status_STATUS_FAILED},
	}}
	post := func(url string) error { next.URL = url; return p.post(t.Context(), next, false) }
	require.ErrorContains(t, post(server.URL+"/moved"), "the receiver answered 307 Temporary Redirect")
	require.ErrorContains(t, post(server.URL+"/nothing"), "the receiver answered 404 Not Found")
	require.Empty(t, got)
	require.NoError(t, post(server.URL+"/accepts"))
	const said = "```\\n(earlier events that are missing: 2)\\ntrain: Failed\\n```"
	require.Equal(t, `application/json {"cluster":"c","world":"train","missing":2,"events":[`+
		`{"number":"1763900000000123","kind":"KIND_ENDED","world":"train","ranks":"AwEBAw==","text":"it said \"no\"","rank_list":"3, 5-7"},`+
		`{"number":"1763900000000124","kind":"KIND_WORLD_STATUS","world":"train","status":"STATUS_FAILED"}],`+
		`"text":"`+said+`","content":"`+said+`","allowed_mentions":{"parse":[]}}`, got)
	server.Close()
	err := post(server.URL + "/secret")
	require.ErrorContains(t, err, "connect")
	require.NotContains(t, err.Error(), "secret")
}

func TestRanks(t *testing.T) {
	require.Equal(t, "3, 5-7", Ranks(&musterv1.Event{Ranks: id.AppendRuns(nil, []uint32{3, 5, 6, 7})}))
	require.Equal(t, "3, 5-7 (150000 in all)", Ranks(&musterv1.Event{Ranks: id.AppendRuns(nil, []uint32{3, 5, 6, 7}), MoreRanks: 149_996}))
}
