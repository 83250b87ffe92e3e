package inprocess

import (
	"context"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/tlsconf"
)

func TestWeb_RequestsAsOtherClientsWriteThem(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		ann := c.Identity("ann", Operator, "")
		c.RequireConverged()
		b := newBrowser(t, c, "https://muster")
		secured := c.Handshake(c.Leader(), "client", stranger(tlsconf.ProtocolGRPC))
		conn, err := grpc.NewClient("passthrough:///muster", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return secured, nil }))
		require.NoError(t, err)
		defer conn.Close()
		for _, scheme := range []string{"bearer ", "BEARER  "} {
			b.post(200, viewPath, "{}", "Authorization", scheme+ann.Token)
			ctx := metadata.AppendToOutgoingContext(Soon(t), "authorization", scheme+ann.Token)
			me, err := musterv1grpc.NewAccessServiceClient(conn).WhoAmI(ctx, &musterv1.WhoAmIRequest{})
			require.NoError(t, err)
			require.Equal(t, "ann", me.GetName())
		}
		b.post(401, viewPath, "{}", "Authorization", "Basic "+ann.Token)

		b.login(204, ann.Token)
		for _, body := range []string{"{", "[]", `{"stale": yes}`, `{"stale": "yes"}`, `{"worlds": "w"}`, "{\"worlds\": [\"caf\xe9\"]}", "{}{}"} {
			require.Contains(t, b.post(400, viewPath, body), `"code":"invalid_argument","message":"the body is not a valid ViewRequest`)
		}
		b.post(400, watchPath, "\x00\x00\x00\x00\x01{", "Content-Type", streamType)
		b.post(400, watchPath, "\x01\x00\x00\x00\x02{}", "Content-Type", streamType)
		b.post(400, viewPath, "\xff", "Content-Type", "application/proto")
		b.post(400, viewPath, "{}", "Connect-Timeout-Ms", "soon")
		b.post(415, watchPath, "{}")
		b.post(415, viewPath, watchAll, "Content-Type", streamType)
		for _, body := range []string{"", "\uFEFF{}\r\n"} {
			b.post(200, viewPath, body, "Content-Type", "Application/JSON ; charset=utf-8")
		}
		answer := b.open(viewPath, `{"omitProc": true}`)
		require.Equal(t, 200, answer.StatusCode)
		require.Contains(t, answer.Header.Get("Muster-Ignored"), `unknown field "omitProc"`)
	})
}
