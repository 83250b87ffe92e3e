package tlsconf

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/transport/tlsconf/tlsconftest"
)

var ours, theirs = derive(bytes.Repeat([]byte{1}, seedBytes)), derive(bytes.Repeat([]byte{2}, seedBytes))

// TestAuthority_SameBytesOnEveryNode, also with another version of Go.
func TestAuthority_SameBytesOnEveryNode(t *testing.T) {
	parsed, err := ParseSecrets(ours.Text() + "\n")
	require.NoError(t, err)
	require.Equal(t, "er6pba9anvc96unibf6ic4sn6l 13f3483b691405d8", fmt.Sprintf("%s %.8x", parsed[0].Fingerprint(), sha256.Sum256(parsed[0].authority.Raw)))
}

func TestSecret_DamageIsNoticedAndNothingIsPrinted(t *testing.T) {
	text := ours.Text()
	for _, damaged := range []string{"", text[:len(text)-1], text + "0", text[:20] + "v" + text[21:], text[len(secretPrefix):]} {
		_, err := ParseSecrets(damaged)
		require.Error(t, err)
		require.NotContains(t, err.Error(), text[30:40])
	}
	short := Short(ours.fingerprint)
	require.Equal(t, short+" mt1-"+short+"…", fmt.Sprintf("%v %v", ours, NewToken(KindIdentity, ours.fingerprint)))
}

// pipe returns both ends of a connection with buffers.
func pipe(t *testing.T) (client, server net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	client, err = net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	server, err = l.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = client.Close(), server.Close() })
	return client, server
}

func TestVerify_FingerprintAndNodeNameOnly(t *testing.T) {
	node := NodeName("n1")
	with := func(c *tls.Certificate, i int, der []byte) *tls.Certificate {
		c.Certificate = append(c.Certificate[:i], der)
		return c
	}
	for name, c := range map[string]struct {
		shown *tls.Certificate
		want  *Secret
	}{
		"a node":                  {ours.issue(node, nil), ours},
		"a successor":             {theirs.issue(node, ours), theirs},
		"root":                    {ours.issue(RootName("ann", "n1"), nil), nil},
		"another cluster":         {theirs.issue(node, nil), nil},
		"a copy of our authority": {with(theirs.issue(node, nil), 1, ours.authority.Raw), nil},
		"an unsigned successor":   {with(theirs.issue(node, nil), 2, ours.authority.Raw), nil},
		"a copy without the key":  {&tls.Certificate{Certificate: ours.issue(node, nil).Certificate, PrivateKey: theirs.key}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			near, far := pipe(t)
			go tls.Server(far, &tls.Config{Certificates: []tls.Certificate{*c.shown}}).Handshake()
			wrongClock := &tls.Config{Time: func() time.Time { return time.Unix(-1e9, 0) }}
			conn, err := Client{Protocol: ProtocolGRPC, Pin: ours.fingerprint, Own: wrongClock}.Handshake(t.Context(), near, "any:1")
			if require.Equal(t, c.want == nil, err != nil, "%v", err); err == nil {
				require.Equal(t, c.want.fingerprint, conn.Peer.Fingerprint)
			}
		})
	}
}

func TestServer_OnlyNodesSpeakRaft(t *testing.T) {
	retired := NewSecret()
	keys := NewKeyring(retired, ours)
	require.True(t, keys.Use(ours.fingerprint, ""))
	for name, c := range map[string]struct {
		shown         *tls.Certificate
		peer, cluster bool
	}{
		"a node":           {ours.issue(NodeName("n2"), nil), true, true},
		"root":             {ours.issue(RootName("ann", "n1"), nil), false, true},
		"another name":     {ours.issue("user/ann", nil), false, false},
		"another secret":   {theirs.issue(NodeName("n2"), nil), false, false},
		"a retired secret": {retired.issue(NodeName("n2"), nil), false, false},
		"none":             {&tls.Certificate{}, false, false},
	} {
		for protocol, want := range map[string]bool{ProtocolPeer: c.peer, ProtocolCluster: c.cluster} {
			near, far := pipe(t)
			go tls.Client(near, &tls.Config{
				InsecureSkipVerify: true, NextProtos: []string{protocol},
				GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return c.shown, nil },
			}).Handshake()
			_, err := Server{Keys: keys, Node: "n1"}.Handshake(far, func(bool) error { return nil })
			require.Equal(t, want, err == nil, "%s over %s: %v", name, protocol, err)
		}
	}
}

func TestReload_KeepsTheOldPairIfTheNewDoesNotFit(t *testing.T) {
	ca := tlsconftest.NewAuthority(t)
	old, next := ca.Issue(t, time.Hour, "n1"), ca.Issue(t, 48*time.Hour, "n1")
	_, err := LoadOwn("", "", old.CertFile)
	require.ErrorContains(t, err, "not a certificate authority")
	own, err := LoadOwn(old.CertFile, old.KeyFile, ca.CertFile)
	require.NoError(t, err)
	before, _ := own.Status()

	require.NoError(t, os.Rename(next.CertFile, old.CertFile))
	require.Error(t, own.Reload())
	end, problem := own.Status()
	require.Equal(t, before, end)
	require.ErrorContains(t, problem, "does not match")

	require.NoError(t, os.Rename(next.KeyFile, old.KeyFile))
	require.NoError(t, own.Reload())
	end, _ = own.Status()
	require.Greater(t, end, before)
}

func TestKeyring_FollowsItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "secret")
		k := FileKeyring(path)
		reload := func(text string) error {
			require.NoError(t, WritePrivate(path, text))
			time.Sleep(reloadInterval)
			return k.Reload()
		}
		require.ErrorIs(t, k.Reload(), fs.ErrNotExist)
		require.NoError(t, reload(ours.Text()))
		require.ErrorIs(t, CreatePrivate(path, theirs.Text()), fs.ErrExist)
		require.True(t, k.Use(ours.fingerprint, ""))
		require.ErrorContains(t, reload(theirs.Text()), "which is in use")
		require.NoError(t, reload(ours.Text()+"\n"+theirs.Text()))
		require.Equal(t, ours.fingerprint, k.Current().fingerprint)
		require.Len(t, k.Trusted(), 2)

		require.NoError(t, os.Chmod(path, 0o644))
		require.ErrorContains(t, FileKeyring(path).Reload(), "others can read it (mode 0644)")
	})
}

// FuzzToken: no text but the pass itself verifies.
func FuzzToken(f *testing.F) {
	pass := ours.Pass(Run{World: "café.1", Rank: 3, Order: 17, Proof: "ab"})
	f.Add(pass.Text())
	f.Add(strings.Replace(pass.Text(), ".3.", ".4.", 1))
	f.Add(NewToken(KindInvitation, ours.fingerprint).Text())
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = ParseSecrets(text)
		token, err := ParseToken(text)
		if err == nil {
			require.Equal(t, text, token.Text())
		}
		token.Fingerprint = pass.Fingerprint
		require.Equal(t, token == pass, ours.Issued(token))
		require.False(t, theirs.Issued(token))
	})
}
