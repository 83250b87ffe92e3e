package tlsconf

import (
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRootHTTP_NeedsTheCertificateOfRoot(t *testing.T) {
	secret := NewSecret()
	keys, root := NewKeyring(secret), RootName("ada", "laptop")
	accept := func(c Client) (*Conn, error) {
		near, far := net.Pipe()
		defer far.Close()
		go func() {
			_, _ = c.Handshake(t.Context(), near, "n1:7380")
			_, _ = io.Copy(io.Discard, near) // the server's alert
		}()
		return Server{Keys: keys, Node: "n1"}.Handshake(far, func(bool) error { return nil })
	}
	conn, err := accept(Client{Protocol: ProtocolHTTP, Keys: keys, Name: root})
	require.NoError(t, err)
	require.Equal(t, ProtocolHTTP, conn.Peer.Protocol)
	require.Equal(t, root, conn.Peer.Name)

	for name, c := range map[string]Client{
		"another secret": {Protocol: ProtocolHTTP, Keys: NewKeyring(NewSecret()), Name: root, Pin: secret.Fingerprint()},
		"a node":         {Protocol: protocolRootHTTP, Keys: keys, Name: NodeName("n2")},
		"no certificate": {Protocol: protocolRootHTTP, Pin: secret.Fingerprint()},
	} {
		_, err = accept(c)
		require.ErrorContains(t, err, "certificate", name)
	}
}
