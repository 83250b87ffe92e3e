package agent

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// fakeKernel has the nodes that each group can open.
type fakeKernel map[*keeper.Group]string

func (k fakeKernel) Apply(g *keeper.Group, own []string) error {
	k[g] = strings.Join(own, "")
	return nil
}

func (k fakeKernel) Change(g *keeper.Group, own []string) error { return k.Apply(g, own) }

// fencedHost returns a fence around four GPUs, and a function that starts a run in it.
func fencedHost(t *testing.T) (*gpuFence, fakeKernel, func(uint64, *musterv1.SpawnOrder) *keeper.Group) {
	kernel := fakeKernel{}
	f := &gpuFence{rules: kernel, nodes: map[string]string{"0": "0", "1": "1", "2": "2", "3": "3"}, uuid: func(string) string { return "" }}
	return f, kernel, func(number uint64, order *musterv1.SpawnOrder) *keeper.Group {
		g := &keeper.Group{Pids: t.TempDir()}
		require.NoError(t, f.enclose(g, number, order))
		return g
	}
}

// gpuOrder takes each device as one digit.
func gpuOrder(generation uint64, own, listed string) *musterv1.SpawnOrder {
	return &musterv1.SpawnOrder{Generation: generation, Devices: strings.Split(own, ""), PlaceDevices: strings.Split(listed, "")}
}

func TestFence_FollowsThePlacesOfAWorld(t *testing.T) {
	f, kernel, start := fencedHost(t)
	order := gpuOrder(1, "2", "2")
	first, stranger := start(1, order), start(2, gpuOrder(2, "3", "3"))
	beside := func() []string {
		return f.presentNumbers(keeper.Spec{Group: first, Env: []string{"CUDA_VISIBLE_DEVICES=0", "RANK=0"}}, order)
	}

	second := start(3, gpuOrder(1, "01", "201"))
	require.Equal(t, fakeKernel{first: "201", second: "201", stranger: "3"}, kernel)
	require.Equal(t, []string{"CUDA_VISIBLE_DEVICES=2", "RANK=0"}, beside())
	parked := start(1, order)
	require.Equal(t, "201", kernel[parked], "its order is out of date")
	require.True(t, f.differs(parked, order, order))

	// The second place leaves. Another world gets one of its GPUs, and the other one is free.
	next := start(4, gpuOrder(3, "0", "0"))
	require.Equal(t, "21", kernel[first])
	require.Equal(t, "0", kernel[next])
	require.Equal(t, "21", kernel[start(3, gpuOrder(1, "2", "201"))], "a postponed start")
	doubtful, newest := f.doubtful([]*run{{rank: &client.Rank{Order: order}}})
	require.NotEmpty(t, doubtful)
	f.closeUnused([]string{"0", "2", "3"}, 2)
	require.Equal(t, "21", kernel[first], "the query is older than the list")
	f.closeUnused([]string{"0", "2", "3"}, newest)
	require.Equal(t, "2", kernel[first])
	require.Equal(t, "2", kernel[parked])
	require.Equal(t, []string{"CUDA_VISIBLE_DEVICES=0", "RANK=0"}, beside())
}

func TestFence_IsDerivedFromStoredOrders(t *testing.T) {
	f, kernel, _ := fencedHost(t)
	first, second := &keeper.Group{Pids: t.TempDir()}, &keeper.Group{Pids: t.TempDir()}
	f.add(first, 1, gpuOrder(1, "0", "03"))
	f.add(second, 2, gpuOrder(1, "1", "012"))
	require.Empty(t, kernel, "the world may have given up GPU 2")
	doubtful, newest := f.doubtful(nil)
	require.Len(t, doubtful, 2)
	f.closeUnused([]string{"0", "1", "3"}, newest)
	require.Equal(t, fakeKernel{first: "01", second: "01"}, kernel)
}

func TestFence_KeepsThePlacesOfAnOlderLeaderApart(t *testing.T) {
	_, kernel, start := fencedHost(t)
	first, second := start(1, gpuOrder(1, "1", "")), start(2, gpuOrder(1, "0", ""))
	require.Equal(t, fakeKernel{first: "1", second: "0"}, kernel)
}

func TestFence_NamesDevices(t *testing.T) {
	f, _, _ := fencedHost(t)
	require.Equal(t, []string{"2", "0"}, f.renumber(gpuOrder(1, "30", "301")).Devices)
	f.uuid = func(device string) string { return "GPU-" + device }
	require.Equal(t, []string{"GPU-3", "GPU-0"}, f.renumber(gpuOrder(1, "30", "301")).Devices)
	require.Equal(t, []string{"0", "1"}, f.renumber(gpuOrder(1, "13", "13")).Devices, "the only place")
}
