package mail

import (
	"mime"
	"net"
	"net/netip"
	"net/textproto"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGreeting_IsAFullNameOrAnAddress(t *testing.T) {
	local := netip.MustParseAddr("::ffff:10.0.0.1")
	require.Equal(t, "n1.example.org", greeting("N1.example.org", local))
	for _, hostname := range []string{"", "n1", "n1.", "gpu_1.example.org", "10.0.0.7", "localhost.localdomain"} {
		require.Equal(t, "[10.0.0.1]", greeting(hostname, local), hostname)
	}
	require.Equal(t, "[IPv6:fe80::1]", greeting("n1", netip.MustParseAddr("fe80::1%eth0")))
}

func TestKeepAsText(t *testing.T) {
	for _, subject := range []string{"plain", "(=?utf-8?q?x=0D=0A?=) has failed", strings.Repeat("=?😀 ", 30)} {
		shown, err := new(mime.WordDecoder).DecodeHeader(keepAsText(subject))
		require.NoError(t, err)
		require.Equal(t, subject, shown)
	}
}

// rejectingRelay answers the recipient of one mail with a reply.
func rejectingRelay(t *testing.T, reply string) *Config {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		smtp := textproto.NewConn(conn)
		for answer := "220 ready"; smtp.PrintfLine("%s", answer) == nil; {
			line, err := smtp.ReadLine()
			switch {
			case err != nil:
				return
			case strings.HasPrefix(line, "RCPT"):
				answer = reply
			default:
				answer = "250 ok"
			}
		}
	}()
	relay, err := ParseRelay("smtp+insecure://" + listener.Addr().String())
	require.NoError(t, err)
	return &Config{Relay: relay, From: "muster@example.org"}
}

func TestDeliver_TellsTheRecipientsTroubleFromTheRelays(t *testing.T) {
	deliver := func(reply string) error {
		return rejectingRelay(t, reply).deliver(t.Context(), "ann@example.org", message{id: "1", text: "a"})
	}
	require.ErrorIs(t, deliver("450 unverified address"), errDeferred)
	require.ErrorIs(t, deliver("550 no such user"), errRefused)
	for _, reply := range []string{"421 shutting down", "504 bad greeting", "530 log in first"} {
		err := deliver(reply)
		require.Error(t, err, reply)
		require.NotErrorIs(t, err, errDeferred, reply)
		require.NotErrorIs(t, err, errRefused, reply)
	}
}
