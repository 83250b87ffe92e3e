package cli

import (
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/host/agent"
)

// MASTER_ADDR is a host name or an address. The port is a variable of its own.
func TestAdvertisedAddress_HasNoPort(t *testing.T) {
	for _, bad := range []string{"10.0.0.7:9000", "node-7:9000", "[::1]:9000", "tcp:10.0.0.7", "http://node-7:9000", "node 7", "-", "a/b"} {
		for _, verb := range [][]string{
			{"host", "--world", "w", "--state-dir", t.TempDir(), "--advertise", bad},
			{"run", "--servers", "127.0.0.1:1", "--advertise", bad, "--", "true"},
		} {
			code, _, errs := muster(t, verb...)
			require.Equal(t, base.ExitUsage, code, "%s: %s", verb, errs)
			require.Contains(t, errs, "without a port", bad)
		}
	}
}

// With servers on this machine, ranks of others still need an address that they can reach.
func TestLocalAddress(t *testing.T) {
	others := false
	interfaces, err := net.InterfaceAddrs()
	require.NoError(t, err)
	for _, a := range interfaces {
		ip := a.(*net.IPNet).IP
		others = others || ip.IsGlobalUnicast() && ip.To4() != nil
	}
	own, err := netip.ParseAddr(agent.LocalAddress([]string{"127.0.0.1:7380"}))
	require.NoError(t, err)
	require.Equal(t, !others, own.IsLoopback(), own)
}

// An offer of 0 would be taken for none given.
func TestHost_RefusesAnOfferOfNothing(t *testing.T) {
	for _, flag := range []string{"--cpus", "--memory"} {
		code, _, errs := muster(t, "host", "--state-dir", t.TempDir(), flag, "0")
		require.Equal(t, base.ExitUsage, code, errs)
		require.Contains(t, errs, flag+" 0: give more")
	}
}
