package client

import (
	"context"
	"net"
	"net/http"

	"muster/transport/tlsconf"
)

// HTTPTransport returns a transport for the HTTP routes of a server, such as
// https://10.0.0.1:7380/metrics. It verifies the server and presents the client's credential as
// other calls do, whatever the URL's scheme. It opens a connection for each request, and does not
// retry.
func (c *Client) HTTPTransport() http.RoundTripper { return httpTransport{c} }

type httpTransport struct{ client *Client }

// RoundTrip connects first, since only a verified server may see the token.
func (t httpTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	i := t.client.identity
	conn, err := i.dialHTTP(request.Context(), t.client.dial, request.URL.Host)
	token := ""
	if _, isVerified := conn.(*tlsconf.Conn); isVerified {
		token, err = i.bearer(request.Context())
		if err != nil {
			_ = conn.Close()
		}
	}
	if err != nil {
		if request.Body != nil {
			_ = request.Body.Close()
		}
		return nil, err
	}
	request = request.Clone(request.Context())
	request.URL.Scheme = "http" // The connection has had its handshake.
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	once := &http.Transport{
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		DisableKeepAlives: true,
	}
	response, err := once.RoundTrip(request)
	if err != nil {
		_ = conn.Close()
	}
	return response, err
}

// dialHTTP is dial for a server's HTTP routes.
func (i *identity) dialHTTP(ctx context.Context, dial dialFunc, address string) (net.Conn, error) {
	handshake := i.handshake()
	if handshake.Protocol != "" {
		handshake.Protocol = tlsconf.ProtocolHTTP
	}
	return i.connect(ctx, dial, address, handshake)
}
