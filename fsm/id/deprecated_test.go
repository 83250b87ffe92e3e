package id

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/require"
)

// requireAscending checks a Compare method with all pairs of some values.
func requireAscending[T interface{ Compare(T) int }](t *testing.T, values ...T) {
	t.Helper()
	for i, a := range values {
		for j, b := range values {
			require.Equal(t, cmp.Compare(i, j), a.Compare(b), "%v and %v", a, b)
		}
	}
}

func TestDeprecated_Compare(t *testing.T) {
	first, second := ProcID{"a", 2}, ProcID{"a", 10}
	requireAscending[WorldID](t, "a", "b")
	requireAscending(t, first, second, ProcID{"b", 0})
	requireAscending(t, HostID{World: "a", Rank: 2}, HostID(second), HostID{World: "b"})
	requireAscending(t, ActorID{first, "x", 2}, ActorID{first, "x", 10}, ActorID{first, "y", 0}, ActorID{second, "a", 0})
	requireAscending(t, PortID{ActorID{first, "x", 0}, 2}, PortID{ActorID{first, "x", 0}, 10}, PortID{ActorID{first, "x", 1}, 0})
	requireAscending[Address](t, "tcp:a", "tcp:b", "unix:a")
}

func TestDeprecated_Address(t *testing.T) {
	address, err := ParseAddress("tcp:10.0.0.7:4000")
	require.NoError(t, err)
	require.Equal(t, []string{"tcp:10.0.0.7:4000", "tcp", "10.0.0.7:4000"}, []string{address.String(), address.Scheme(), address.Rest()})
	require.NoError(t, ValidateAddress("unix:/run/a.sock"))
	require.ErrorContains(t, ValidateAddress("tcp:"), "nothing after its scheme")
	address, err = ParseAddress("4000")
	require.ErrorContains(t, err, "does not begin with a scheme")
	require.Empty(t, address)
}

func TestDeprecated_HostID(t *testing.T) {
	host, err := ParseHostID("host:train[3]")
	require.NoError(t, err)
	require.Equal(t, HostID{World: "train", Rank: 3}, host)
	require.Equal(t, "host:train[3]", host.String())
	require.NoError(t, host.Validate())
	require.Error(t, HostID{World: "train", Rank: MaxProcs}.Validate())
	_, err = ParseHostID("train[3]")
	require.ErrorContains(t, err, "write host:world[rank]")
	_, err = ParseRef("host:train[3]")
	require.Error(t, err, "72d4c91 refuses it")

	ascending := []Ref{WorldID("train"), HostID{"train", 0}, ProcID{"train", 0}, ActorID{ProcID{"train", 2}, "x", 0}, host, ProcID(host)}
	for i := range len(ascending) - 1 {
		require.Equal(t, -1, Compare(ascending[i], ascending[i+1]), "%v", ascending[i])
	}
	require.True(t, IsPrefix(WorldID("train"), host))
	require.False(t, IsPrefix(ProcID(host), host) || IsPrefix(host, ProcID(host)))
}
