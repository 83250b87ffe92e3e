package webhook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"

	"muster/fsm"
)

const (
	// postTimeout limits a post, from the connection to the end of the answer.
	postTimeout = 10 * time.Second
	// maxAnswer is how much of an answer is read, in bytes, so that its connection can be used again.
	maxAnswer = 4 << 10
	// maxRetryAfter limits the pause that a receiver can ask for.
	maxRetryAfter = time.Hour
)

// Poster sends single posts.
type Poster struct {
	// Transport is that of NewTransport, except in tests.
	Transport http.RoundTripper
	// Keys returns the keys that sign the posts of a team to a URL. It may be nil, or return none.
	Keys func(team, url string) [][]byte
}

func (p Poster) client() *http.Client {
	return &http.Client{Transport: p.Transport, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse // an operator has chosen the receiver, not the receiver another one
	}}
}

// post sends a notice, and returns nil if the receiver has accepted it.
func (p Poster) post(ctx context.Context, next *fsm.Notice, shortened bool) error {
	to, err := url.Parse(next.URL)
	if err != nil {
		return withoutURL(err)
	}
	allowed, err := ParseAllowed(next.Allow)
	if err != nil {
		return err
	}
	if next.FromNonAdmin {
		allowed = allowed.ForNonAdmin()
	}
	if ctx, err = allowed.guard(ctx, to.Hostname()); err != nil {
		return err
	}
	content, err := body(next, strings.ToLower(to.Hostname()), shortened)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, next.URL, bytes.NewReader(content))
	if err != nil {
		return withoutURL(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "muster")
	var keys [][]byte
	if p.Keys != nil {
		keys = p.Keys(next.Team, next.URL)
	}
	sign(req.Header, postID(next, shortened), time.Now(), content, keys)
	resp, err := p.client().Do(req)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("the receiver has not answered within %v", postTimeout)
	}
	if err != nil {
		return withoutURL(err)
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, maxAnswer)
	if resp.StatusCode < 200 || resp.StatusCode > 299 {
		return answerError{resp.StatusCode, retryAfter(resp.Header)}
	}
	return nil
}

// withoutURL removes the URL from an error, since it may contain a secret.
func withoutURL(err error) error {
	var withURL *url.Error
	if errors.As(err, &withURL) {
		return withURL.Err
	}
	return err
}

// answerError is an answer by which a receiver does not accept a post.
type answerError struct {
	status     int
	retryAfter time.Duration // 0 if it asks for no pause
}

// answerOf returns the answer that has caused an error; the zero value if there was none.
func answerOf(err error) answerError {
	answer, _ := errors.AsType[answerError](err)
	return answer
}

func (a answerError) Error() string {
	text := strings.TrimSpace(fmt.Sprintf("the receiver answered %d %s", a.status, http.StatusText(a.status)))
	if a.retryAfter > 0 {
		text += fmt.Sprintf(", and asks to wait %v", a.retryAfter.Round(time.Second))
	}
	return text
}

// final reports whether the answer blames the content of the post, so that a retry cannot help.
// With Retry-After, the receiver itself declares its answer temporary.
func (a answerError) final() bool {
	switch a.status {
	case http.StatusBadRequest, http.StatusNotAcceptable, http.StatusConflict, http.StatusRequestEntityTooLarge,
		http.StatusUnsupportedMediaType, http.StatusUnprocessableEntity, http.StatusUnavailableForLegalReasons:
		return a.retryAfter == 0
	}
	return false
}

// isAmbiguous reports whether either the receiver or the content may have caused an error. That
// includes a connection that ends without an answer, as after an exception in a handler.
func isAmbiguous(err error) bool {
	switch answer := answerOf(err); answer.status {
	case http.StatusForbidden, http.StatusNotFound, http.StatusGone, http.StatusInternalServerError, http.StatusBadGateway:
		return answer.retryAfter == 0
	}
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
}

// retryAfter returns the pause that an answer asks for, at most maxRetryAfter. A date counts from
// the answer's own Date, since the receiver's clock may differ from ours.
func retryAfter(h http.Header) time.Duration {
	text := h.Get("Retry-After")
	seconds, err := strconv.ParseFloat(text, 64) // some services send fractions
	if err != nil && !errors.Is(err, strconv.ErrRange) {
		at, err := http.ParseTime(text)
		if err != nil {
			return 0
		}
		now, err := http.ParseTime(h.Get("Date"))
		if err != nil {
			now = time.Now()
		}
		seconds = at.Sub(now).Seconds()
	}
	if seconds > 0 { // false for NaN
		return time.Duration(min(seconds, maxRetryAfter.Seconds()) * float64(time.Second))
	}
	return 0
}
