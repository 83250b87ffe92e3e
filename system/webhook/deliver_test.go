package webhook

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// arrival is a post as a receiver sees it.
type arrival struct {
	Missing   int
	Shortened bool
	Events    []struct {
		Number uint64 `json:",string"`
		Text   string
	}

	id, body string
	after    time.Duration // since the test began
	accepted bool
}

// receive posts the events of s for a while, and returns the posts. respond answers each.
func receive(t *testing.T, s *events, during time.Duration, respond func(arrival) *http.Response) (posts []arrival, n *Notifier) {
	var mu sync.Mutex
	var all []arrival
	began := time.Now()
	s.url = "http://a/"
	n = run(t, s, transport(func(q *http.Request) (*http.Response, error) {
		content, _ := io.ReadAll(q.Body)
		a := arrival{id: q.Header.Get("webhook-id"), body: string(content), after: time.Since(began)}
		if err := json.Unmarshal(content, &a); err != nil {
			return nil, err
		}
		resp := respond(a)
		a.accepted = resp.StatusCode == http.StatusOK
		mu.Lock()
		defer mu.Unlock()
		all = append(all, a)
		return resp, nil
	}))
	n.Add(1)
	time.Sleep(during)
	synctest.Wait()
	mu.Lock()
	defer mu.Unlock()
	return all, n
}

func refuseIf(refused bool, status int) *http.Response {
	if refused {
		return answer(status)
	}
	return answer(http.StatusOK)
}

// tally returns the numbers of the accepted events, those among them that were shortened, and the
// sum of the missing ones.
func tally(posts []arrival) (got, shortened []uint64, missing int) {
	for _, p := range posts {
		if !p.accepted {
			continue
		}
		for _, e := range p.Events {
			if got = append(got, e.Number); p.Shortened {
				shortened = append(shortened, e.Number)
			}
		}
		missing += p.Missing
	}
	return got, shortened, missing
}

func upTo(last uint64) (numbers []uint64) {
	for n := range last {
		numbers = append(numbers, n+1)
	}
	return numbers
}

// A filter costs only the texts that it dislikes.
func TestDeliver_RefusedText(t *testing.T) {
	for _, status := range []int{400, 403, 404, 406, 409, 410, 413, 415, 422, 451, 500, 502} {
		synctest.Test(t, func(t *testing.T) {
			s := &events{last: 100, texts: map[uint64]string{37: "DROP TABLE", 38: "DROP TABLE", 100: "DROP TABLE"}}
			posts, n := receive(t, s, 40*time.Second, func(a arrival) *http.Response {
				return refuseIf(strings.Contains(a.body, "DROP TABLE"), status)
			})
			got, shortened, missing := tally(posts)
			require.Equal(t, upTo(100), got, status)
			require.Equal(t, []uint64{37, 38, 100}, shortened, status)
			require.Zero(t, missing)
			require.EqualValues(t, 3, s.lost)
			require.Less(t, len(posts), 60)
			require.Empty(t, n.Failures())
		})
	}
}

// An event whose outline is refused too is skipped, and the next post counts it.
func TestDeliver_Skips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &events{last: 5}
		posts, _ := receive(t, s, 5*time.Second, func(a arrival) *http.Response {
			return refuseIf(strings.Contains(a.body, `"number":"3"`), http.StatusUnprocessableEntity)
		})
		got, shortened, missing := tally(posts)
		require.Equal(t, []uint64{1, 2, 4, 5}, got)
		require.Empty(t, shortened)
		require.Equal(t, 1, missing)
		require.EqualValues(t, 1, s.lost)
	})
}

func TestDeliver_TooLargeLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &events{last: 100}
		posts, _ := receive(t, s, 5*time.Second, func(a arrival) *http.Response {
			return refuseIf(len(a.Events) > 10, http.StatusRequestEntityTooLarge)
		})
		got, _, _ := tally(posts)
		require.Equal(t, upTo(100), got)
		require.Zero(t, s.lost)
	})
}

// Answers about the receiver cost no event, however long they last.
func TestDeliver_OutageLosesNothing(t *testing.T) {
	for _, status := range []int{301, 401, 403, 404, 405, 408, 410, 429, 500, 502, 503} {
		synctest.Test(t, func(t *testing.T) {
			s, down := &events{last: 9}, true
			posts, _ := receive(t, s, 20*time.Minute, func(a arrival) *http.Response {
				down = down && (a.after < 10*time.Minute || a.Shortened)
				return refuseIf(down, status)
			})
			got, _, _ := tally(posts)
			require.Equal(t, upTo(9), got, status)
			require.Zero(t, s.lost, status)
			require.Less(t, len(posts), 70, status)
		})
	}
}

// A receiver that is merely unreliable gets all texts, also after a long outage.
func TestDeliver_FlakyReceiverKeepsItsTexts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, n := &events{last: 100}, 0
		posts, _ := receive(t, s, 20*time.Minute, func(a arrival) *http.Response {
			if n > 0 || a.after > 10*time.Minute && !a.Shortened {
				n++
			}
			return refuseIf(n%2 == 0, http.StatusInternalServerError)
		})
		got, shortened, _ := tally(posts)
		require.Equal(t, upTo(100), got)
		require.Empty(t, shortened)
	})
}

func TestIsAmbiguous_NoAnswer(t *testing.T) {
	need.RealTime(t)
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer server.Close()
	post := func() error {
		return Poster{Transport: NewTransport()}.post(t.Context(), &fsm.Notice{URL: server.URL, Events: []*musterv1.Event{{}}}, false)
	}
	require.True(t, isAmbiguous(post()), "its handler has crashed")
	require.False(t, isAmbiguous(&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}), "it has not seen the content")
}

// A retry has the id and the body of the first attempt, although more events wait by then.
func TestDeliver_RetryKeepsItsID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &events{last: 2}
		posts, _ := receive(t, s, time.Minute, func(a arrival) *http.Response {
			s.mu.Lock()
			defer s.mu.Unlock()
			first := s.last == 2
			s.last = 4
			return refuseIf(first, http.StatusBadGateway)
		})
		require.Len(t, posts, 3)
		require.Equal(t, posts[0].body, posts[1].body)
		require.Equal(t, posts[0].id, posts[1].id)
		require.NotEqual(t, posts[1].id, posts[2].id)
		got, _, _ := tally(posts)
		require.Equal(t, upTo(4), got)
	})
}

func TestDeliver_RetryAfter(t *testing.T) {
	const date = "Sun, 06 Nov 1994 08:49:37 GMT"
	for _, c := range []struct {
		status      int
		after, date string
		want        time.Duration // 0 for the usual pause
	}{
		{429, "30", "", 30 * time.Second},
		{503, "600", "", 10 * time.Minute},
		{413, "30", "", 30 * time.Second},
		{429, "1.5", "", 1500 * time.Millisecond},
		{429, "99999999999999999999999", "", time.Hour},
		{503, "Sun, 06 Nov 1994 08:51:37 GMT", date, 2 * time.Minute},
		{429, "Sunday, 06-Nov-94 08:49:57 GMT", date, 20 * time.Second},
		{429, "Sat, 01 Jan 2000 00:00:40 GMT", "", 40*time.Second - batchDelay}, // a bubble begins at midnight
		{429, "Fri, 31 Dec 9999 23:59:59 GMT", date, time.Hour},
		{429, date, "", 0}, {429, "0", "", 0}, {429, "-5", "", 0}, {429, "NaN", "", 0}, {429, "soon", "", 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			posts, _ := receive(t, &events{last: 2}, 2*time.Hour, func(a arrival) *http.Response {
				resp := refuseIf(a.after == batchDelay, c.status)
				resp.Header = http.Header{"Retry-After": {c.after}, "Date": {c.date}}
				return resp
			})
			require.Len(t, posts, 2, c)
			if pause := posts[1].after - posts[0].after; c.want == 0 {
				require.True(t, pause >= minPause/2 && pause < minPause, "%v: %v", c, pause)
			} else {
				require.InDelta(t, c.want, pause, float64(time.Millisecond), c)
			}
		})
	}
}

// The alarm about a receiver does not outlast its URL for the time of a Retry-After.
func TestDeliver_RetryAfterEndsWithTheURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &events{last: 1}
		_, n := receive(t, s, time.Second, func(arrival) *http.Response {
			return &http.Response{StatusCode: 429, Header: http.Header{"Retry-After": {"3600"}}, Body: http.NoBody}
		})
		require.EqualError(t, n.Failures()[0].Err, "the receiver answered 429 Too Many Requests, and asks to wait 1h0m0s")
		s.mu.Lock()
		s.confirmed = s.last
		s.mu.Unlock()
		time.Sleep(2 * time.Minute)
		require.Empty(t, n.Failures())
	})
}

func TestDeliver_GivesUpAForgottenWorld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &events{last: 3, forgottenMs: time.Now().Add(-23 * time.Hour).UnixMilli()}
		posts, n := receive(t, s, 2*time.Hour, func(arrival) *http.Response { return answer(http.StatusServiceUnavailable) })
		require.InDelta(t, time.Hour, posts[len(posts)-1].after, float64(maxPause))
		require.EqualValues(t, 3, s.lost)
		require.Empty(t, n.Failures())
	})
}
