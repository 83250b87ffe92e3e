package batchnode

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func keyOf(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

func configOf(t *testing.T, key []byte) *tls.Config {
	cfg, err := tlsConfig(key)
	require.NoError(t, err)
	return cfg
}

// meet lets a caller with one configuration join a head with the key 1. It returns both errors.
func meet(t *testing.T, caller *tls.Config) (ofHead, ofCaller error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	own := configOf(t, keyOf(1))
	admitted := make(chan error, 1)
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			admitted <- err
			return
		}
		defer conn.Close()
		a, err := admit(context.Background(), tls.Server(conn, own))
		if err == nil {
			a.link.control.send(message{Welcome: []Node{{Name: "head"}, a.Node}})
			_, _ = io.Copy(io.Discard, a.link.control)
		}
		admitted <- err
	}()
	cfg := Config{Rank: 1, Nodes: 2, Own: Node{Name: "worker"}, Head: listener.Addr().String()}
	nodes, l, ofCaller := joinOnce(t.Context(), tls.Dialer{Config: caller}, cfg)
	if ofCaller == nil {
		assert.Equal(t, "head,worker", namesOf(nodes))
		_ = l.Close()
	}
	return <-admitted, ofCaller
}

func TestLinks_NeedTheKeyOfTheAttemptAtBothEnds(t *testing.T) {
	ofHead, ofCaller := meet(t, configOf(t, keyOf(1)))
	require.NoError(t, ofHead)
	require.NoError(t, ofCaller)

	_, ofCaller = meet(t, configOf(t, keyOf(2)))
	require.ErrorContains(t, ofCaller, "does not have the key of this attempt", "a worker trusts no other head")

	stranger := configOf(t, keyOf(2))
	stranger.VerifyConnection = nil
	ofHead, ofCaller = meet(t, stranger)
	require.ErrorContains(t, ofHead, "does not have the key of this attempt")
	require.Error(t, ofCaller)

	// The certificate is no secret: the head shows it to each caller.
	stranger.Certificates[0].Certificate = configOf(t, keyOf(1)).Certificates[0].Certificate
	ofHead, _ = meet(t, stranger)
	require.ErrorContains(t, ofHead, "invalid signature")

	stranger.Certificates = nil
	ofHead, _ = meet(t, stranger)
	require.ErrorContains(t, ofHead, "certificate")

	_, err := tlsConfig(nil)
	require.ErrorContains(t, err, "no key")
}

func TestStream_RefusesAHugeFrame(t *testing.T) {
	near, far := net.Pipe()
	defer near.Close()
	go func() { _, _ = far.Write([]byte{byte(frameStdout), 0xff, 0xff, 0xff, 0xff}) }()
	_, err := (&stream{Conn: near}).receive()
	require.ErrorContains(t, err, "4294967295 bytes")
}

func TestHead_WaitsForAWorkerInTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		arrivals := make(chan arrival, 1)
		time.AfterFunc(24*time.Hour, func() { arrivals <- arrival{hello{1, Node{Name: "late"}}, &link{}} })
		nodes, _, err := awaitWorkers(t.Context(), Config{Nodes: 2, Own: Node{Name: "head"}}, arrivals, func([]int) {})
		require.NoError(t, err)
		require.Equal(t, "head,late", namesOf(nodes))
	})
}
