package machine

import (
	"fmt"
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/internal/child/keeper"
)

func TestParsePorts(t *testing.T) {
	for text, want := range map[string][2]int{"29500-29999": {29500, 29999}, "29500": {29500, 29500}, "1-65535": {1, 65535}} {
		p, err := ParsePorts(text)
		require.NoError(t, err, text)
		require.Equal(t, want, [2]int{p.from, p.to}, text)
	}
	for _, text := range []string{"", "-", "0-10", "20-10", "1-65536", "a-b", "29500-", "-29500", "1-2-3", " 1-2"} {
		_, err := ParsePorts(text)
		require.ErrorContains(t, err, "give two ports", text)
	}
}

func portsOf(t testing.TB, from, to int) *Ports {
	p, err := ParsePorts(fmt.Sprintf("%d-%d", from, to))
	require.NoError(t, err)
	t.Cleanup(p.ReleaseAll)
	return p
}

// freeRange finds n consecutive free ports.
func freeRange(t *testing.T, n int) int {
	t.Helper()
	free, err := scratch.FreeAddresses(n)
	require.NoError(t, err)
	return int(netip.MustParseAddrPort(free[0]).Port())
}

func TestPorts(t *testing.T) {
	from := freeRange(t, 4)
	busy, err := net.Listen("tcp", fmt.Sprintf(":%d", from+1))
	require.NoError(t, err)
	defer busy.Close()
	first, second := portsOf(t, from, from+3), portsOf(t, from, from+3)

	take := func(p *Ports, world string, number uint64, want int) {
		t.Helper()
		got, err := p.Take(Generation{world, number}, 1)
		require.NoError(t, err)
		require.EqualValues(t, want, got)
	}
	take(first, "a", 1, from)
	take(first, "a", 1, from)    // the same port as before
	take(second, "b", 1, from+2) // from+1 is in use, and the other agent has locked from
	take(first, "c", 1, from+3)
	for _, p := range []*Ports{first, second} {
		_, err = p.Take(Generation{"d", 1}, 1)
		require.ErrorContains(t, err, fmt.Sprintf("no port of %d-%d is free for rank 0 on this machine", from, from+3))
		require.ErrorContains(t, err, "--port-range")
	}
	take(first, "a", 1, from) // existing assignments stay
	first.Release(Generation{"a", 1})
	take(second, "d", 1, from)
	first.Release(Generation{"a", 1}) // does not affect the other agent
	_, err = first.Take(Generation{"a", 2}, 1)
	require.Error(t, err)

	third := portsOf(t, from, from+3) // an agent that takes over from the first
	first.Release(Generation{"c", 1})
	third.Hold(Generation{"e", 1}, 1, uint32(from+3))
	take(third, "e", 1, from+3)
	_, err = second.Take(Generation{"f", 1}, 1)
	require.Error(t, err)
}

// Each attempt gets the next free port, or keeps the only one.
func TestPorts_OfAttempts(t *testing.T) {
	from := freeRange(t, 3)
	kept, err := net.Listen("unix", keeper.PortLock(uint32(from+1))) // by a keeper whose agent is away
	require.NoError(t, err)
	defer kept.Close()
	for last, want := range map[int][]int{from: {from, from}, from + 2: {from, from + 2, from}} {
		p := portsOf(t, from, last)
		for attempt, port := range want {
			for range 2 {
				got, err := p.Take(Generation{"a", 1}, uint32(attempt))
				require.NoError(t, err)
				require.EqualValues(t, port, got)
			}
		}
		p.ReleaseAll()
	}
}

// A busy host does not try the ports of its worlds again, and an idle one begins with the first.
func TestPorts_OfABusyHost(t *testing.T) {
	from := freeRange(t, 3)
	p := portsOf(t, from, from+2)
	for i, port := range []int{from, from + 1, from + 2, from, from + 1} {
		got, err := p.Take(Generation{"a", uint64(i + 1)}, 1)
		require.NoError(t, err)
		require.EqualValues(t, port, got)
		p.Release(Generation{"a", uint64(i)})
	}
	p.ReleaseAll()
	got, err := p.Take(Generation{"b", 1}, 1)
	require.NoError(t, err)
	require.EqualValues(t, from, got)
}

func TestPorts_TakeHighestLeavesTheUsualOnes(t *testing.T) {
	from := freeRange(t, 3)
	p, job := portsOf(t, from, from+2), Generation{World: "batch"}
	for attempt, want := range []int{from + 2, from + 1, from + 2} {
		port, err := p.TakeHighest(job, uint32(attempt+1))
		require.NoError(t, err)
		require.EqualValues(t, want, port)
	}
}
