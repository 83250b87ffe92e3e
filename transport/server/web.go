package server

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"
	"connectrpc.com/vanguard"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/mux"
	"muster/transport/tlsconf"
)

// maxWebRequest bounds the body of a request, in bytes. JSON needs more than protobuf.
const maxWebRequest = 4 * maxRequest

// webTypes are the content types of the Connect protocol, for unary calls and for streams.
var webTypes = []string{"application/json", "application/proto", "application/connect+json", "application/connect+proto"}

type (
	webConnKey struct{} // of the net.Conn of an HTTP request
	webCallKey struct{} // of the *conn that accounts for its call
)

// ConnContext is the http.Server.ConnContext that Routes and RemoteOf need.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, webConnKey{}, c)
}

// RemoteOf returns the other end of an HTTP request.
func RemoteOf(r *http.Request) *mux.Remote {
	return mux.RemoteOf(r.Context().Value(webConnKey{}).(net.Conn))
}

// Routes adds the API in the Connect protocol, and the login of browsers. Calls pass the same
// interceptors as those of gRPC. Methods that take a stream need gRPC.
func (s *Server) Routes(routes *http.ServeMux) {
	var services []*vanguard.Service
	transcoder := sync.OnceValue(func() http.Handler {
		t, err := vanguard.NewTranscoder(services, vanguard.WithDefaultServiceOptions(
			vanguard.WithTargetProtocols(vanguard.ProtocolGRPC), vanguard.WithTargetCodecs(vanguard.CodecProto),
			vanguard.WithNoTargetCompression(), vanguard.WithMaxMessageBufferBytes(maxAnswer),
		), vanguard.WithCodec(func(types vanguard.TypeResolver) vanguard.Codec {
			codec := vanguard.NewJSONCodec(types)
			codec.MarshalOptions.EmitUnpopulated = false
			return codec
		}))
		if err != nil {
			panic(err) // the services are compiled in
		}
		return t
	})
	for name, service := range s.web.GetServiceInfo() {
		services = append(services, vanguard.NewService(name, s.web))
		for _, m := range service.Methods {
			if !m.IsClientStream {
				routes.HandleFunc("POST /"+name+"/"+m.Name, func(w http.ResponseWriter, r *http.Request) { s.serveCall(transcoder(), w, r) })
			}
		}
	}
	routes.HandleFunc("POST /login", s.login)
	routes.HandleFunc("POST /logout", s.logout)
}

// serveCall does for HTTP what tap does for gRPC, and then passes the call on.
func (s *Server) serveCall(transcoder http.Handler, w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	caller, refusal := s.webCaller(r)
	if refusal != nil {
		status, code := http.StatusUnauthorized, connect.CodeUnauthenticated
		if refusal.Reason == musterv1.Reason_REASON_NO_LEADER {
			status, code = http.StatusServiceUnavailable, connect.CodeUnavailable
		}
		w.Header().Set("Connection", "close") // each guess costs a handshake
		writeJSON(w, status, map[string]any{"code": code, "message": refusal.Message})
		return
	}
	kind, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	if kind = strings.ToLower(strings.TrimSpace(kind)); !slices.Contains(webTypes, kind) {
		http.Error(w, "use the Content-Type application/json, or application/connect+json for a stream", http.StatusUnsupportedMediaType)
		return
	}
	c := newConn(r.Context().Value(webConnKey{}).(net.Conn), s)
	defer c.awaitResume()
	defer c.release()
	c.encoded = &encodingEnd{}
	defer c.encoded.reach()
	size := int64(maxWebRequest)
	if r.ContentLength >= 0 {
		size = min(size, r.ContentLength)
	}
	s.unfinished.add(c, 2*int(size)) // until the call has decoded it
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, size))
	c.bodyBytes = len(body)
	ignored := ""
	if err == nil {
		body, ignored, err = checkBody(r.URL.Path, kind, body)
	}
	if err != nil {
		writeJSON(w, http.StatusBadRequest, map[string]any{"code": connect.CodeInvalidArgument, "message": err.Error()})
		return
	}
	if ignored != "" {
		w.Header().Set(ignoredHeader, ignored)
	}
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // it would end a stream
	call := r.WithContext(context.WithValue(context.WithValue(r.Context(), webCallKey{}, c), callerContext{}, caller))
	// Other headers would become metadata, or ask for the decompression of a body.
	call.Body, call.Header = io.NopCloser(bytes.NewReader(body)), http.Header{"Content-Type": {kind}, "Connect-Protocol-Version": {"1"}}
	if timeout := r.Header.Get("Connect-Timeout-Ms"); timeout != "" {
		call.Header.Set("Connect-Timeout-Ms", timeout)
	}
	call.ContentLength = int64(len(body))
	transcoder.ServeHTTP(timedWriter{w, control, strings.Contains(kind, "connect+"), c.encoded}, call)
}

// webCaller identifies the caller of a request by its Authorization or else its cookie.
func (s *Server) webCaller(r *http.Request) (*musterv1.Caller, *musterv1.Refusal) {
	credential := r.Header.Get("Authorization")
	if cookie, err := r.Cookie(cookieName); err == nil {
		credential = cmp.Or(credential, cookie.Value)
	}
	caller, refusal := s.identifyCurrent(r.Context(), RemoteOf(r), credential)
	if caller.GetKind() == musterv1.Caller_KIND_INVITATION { // any user may have seen a used one
		refusal = unknownCaller("an invitation is only valid for POST /login")
	}
	if token, _ := tlsconf.ParseToken(credential); credential != "" && token.Kind != tlsconf.KindBrowser { // a page that must log in is no attack
		s.refused(cmp.Or(caller, &musterv1.Caller{Address: RemoteOf(r).Host()}), fsm.Rights{}, refusal)
	}
	return caller, refusal
}

// timedWriter gives each write its own deadline, so that a stream lasts while its client reads.
type timedWriter struct {
	http.ResponseWriter
	control *http.ResponseController
	stream  bool
	encoded *encodingEnd
}

func (w timedWriter) Write(b []byte) (int, error) {
	w.encoded.reach()
	_ = w.control.SetWriteDeadline(time.Now().Add(readTimeout))
	return w.ResponseWriter.Write(b)
}

// Flush does nothing for a unary call, whose answer then needs fewer writes.
func (w timedWriter) Flush() {
	if w.stream {
		_ = w.control.Flush()
	}
}

// encodingEnd is the moment at which an HTTP answer is ready to be written. A call keeps its seat
// until then, since JSON costs more than the handler. Safe for concurrent use.
type encodingEnd struct {
	mu      sync.Mutex
	reached bool
	waiting func()
}

// then calls f at that moment, or now if it has passed.
func (e *encodingEnd) then(f func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.reached {
		f()
	} else {
		e.waiting = f
	}
}

func (e *encodingEnd) reach() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.waiting != nil {
		e.waiting()
	}
	e.reached, e.waiting = true, nil
}

// afterEncoding calls f when the answer of a handler that has returned needs no more work.
func (c *conn) afterEncoding(f func()) {
	if c.encoded == nil {
		f()
	} else {
		c.encoded.then(f)
	}
}

func writeJSON(w http.ResponseWriter, status int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(value) // the client may have gone
}
