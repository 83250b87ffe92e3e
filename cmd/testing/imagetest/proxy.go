package imagetest

import (
	"io"
	"maps"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

// RoughProxy stands before a registry. It throttles each fifth request, and cuts long answers.
type RoughProxy struct {
	Host string
	// These count the bytes and the manifests that it has passed on.
	Bytes, Manifests atomic.Int64
}

// StartRoughProxy starts a proxy that cuts each answer after some bytes.
func (r *Registry) StartRoughProxy(t testing.TB, cutAfter int64) *RoughProxy {
	p := &RoughProxy{}
	var requests atomic.Int64
	server := Serve(t, func(w http.ResponseWriter, request *http.Request) {
		if requests.Add(1)%5 == 0 {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		passed := request.Clone(request.Context())
		passed.URL.Scheme, passed.URL.Host = "https", r.Host
		answer, err := r.client.Transport.RoundTrip(passed)
		if err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		defer answer.Body.Close()
		if strings.Contains(request.URL.Path, "/manifests/") {
			p.Manifests.Add(1)
		}
		p.Bytes.Add(min(answer.ContentLength, cutAfter))
		maps.Copy(w.Header(), answer.Header)
		w.WriteHeader(answer.StatusCode)
		_, _ = io.CopyN(w, answer.Body, cutAfter) // the server closes a connection whose answer is short
	})
	p.Host = server.Listener.Addr().String()
	return p
}
