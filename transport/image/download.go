package image

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"
)

// A download never discards what has arrived. If a connection has delivered anything before it is
// cut, the next one asks for the rest at once. After any other passing failure, Repository.Retry
// decides. The pause doubles with each failure in a row, and is at least the registry's
// Retry-After.

const (
	firstPause, lastPause = 100 * time.Millisecond, time.Minute
	maxRetryAfter         = 10 * time.Minute
	// silenceTimeout cuts a connection shortly before a host would take the whole pull for stalled.
	silenceTimeout = 55 * time.Second
)

// download reads one manifest or blob, over as many connections as that takes.
type download struct {
	ctx          context.Context
	from         *Repository
	path         string
	offset, size int64 // size is 0 if it is unknown

	response *http.Response // nil between two connections
	openedAt int64          // the offset at which response began
	pause    time.Duration
	err      error // ends the download
}

// transferError is the end of a download, and says nothing about the content of the image.
type transferError struct{ error }

func (e transferError) Unwrap() error { return e.error }

var errCut = networkError{errors.New("the transfer was cut")}

func (d *download) Read(p []byte) (int, error) {
	for d.err == nil {
		if d.response == nil {
			d.handle(d.open())
			continue
		}
		n, err := d.response.Body.Read(p)
		d.offset += int64(n)
		if err != nil {
			d.endConnection(err)
		}
		if n > 0 || err == nil {
			return n, nil
		}
	}
	return 0, d.err
}

func (d *download) open() error {
	response, err := d.from.get(d.ctx, d.path, d.offset)
	if err != nil {
		return err
	}
	if response.StatusCode == http.StatusOK { // it serves no ranges
		if _, err := io.CopyN(io.Discard, response.Body, d.offset); err != nil {
			response.Body.Close()
			return errCut
		}
	}
	d.response, d.openedAt = response, d.offset
	return nil
}

func (d *download) endConnection(err error) {
	// Unless the answer has announced the whole length, a cut looks like its end.
	hasWholeLength := d.response.StatusCode == http.StatusOK && d.response.ContentLength >= 0
	if err == io.EOF && d.offset < d.size && !hasWholeLength {
		err = errCut
	}
	d.Close()
	switch {
	case err == io.EOF:
		d.err = io.EOF
	case d.offset > d.openedAt:
		d.pause = 0
	default:
		d.handle(err)
	}
}

// handle waits for the next try after an error, or ends the download.
func (d *download) handle(err error) {
	asked := time.Duration(d.from.retryAfter.Swap(0))
	if err == nil {
		return
	}
	d.pause = min(max(2*d.pause, firstPause), lastPause)
	pause := max(d.pause, asked)
	mayPass := errors.Is(err, ErrUnavailable)
	triesAgain := mayPass && d.from.Retry != nil && d.from.Retry(err, pause)
	if triesAgain {
		select {
		case <-time.After(pause):
			return
		case <-d.ctx.Done():
		}
	}
	refusesRange := d.offset > 0 && !mayPass && !errors.Is(err, ErrDenied)
	if refusesRange {
		err = errCut // a new download may succeed
	}
	d.err = transferError{err}
}

func (d *download) Close() error {
	if d.response != nil {
		d.response.Body.Close()
		d.response = nil
	}
	return nil
}

// pauseReader notes the Retry-After of each answer. It lies below the library, whose errors from
// token services lack their headers.
type pauseReader struct{ *Repository }

func (r pauseReader) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := r.network.RoundTrip(request)
	if err == nil && response.Header.Get("Retry-After") != "" {
		r.retryAfter.Store(int64(retryAfterOf(response.Header)))
	}
	return response, err
}

// retryAfterOf reads seconds, or a date on the registry's clock. It returns 0 for any other text.
func retryAfterOf(header http.Header) time.Duration {
	text := header.Get("Retry-After")
	until, err := http.ParseTime(text)
	if err != nil {
		seconds, _ := strconv.ParseUint(text, 10, 32) // an overflow yields the largest number
		return min(time.Duration(seconds)*time.Second, maxRetryAfter)
	}
	now, err := http.ParseTime(header.Get("Date"))
	if err != nil {
		now = time.Now()
	}
	return min(max(until.Sub(now), 0), maxRetryAfter)
}

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return impatientConn{conn}, nil
}

// impatientConn fails after silenceTimeout without any traffic.
type impatientConn struct{ net.Conn }

func (c impatientConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(silenceTimeout))
	return c.Conn.Read(p)
}

func (c impatientConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(silenceTimeout))
	return c.Conn.Write(p)
}
