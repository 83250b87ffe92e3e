package render

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

func worker(rank uint32) *musterv1.ProcView {
	return &musterv1.ProcView{Proc: &musterv1.ProcRef{Rank: rank}}
}

func TestStatusText(t *testing.T) {
	world := &musterv1.WorldView{Joined: 3, Wanted: 6, Condition: &musterv1.Condition{Status: musterv1.Status_STATUS_STARTING}}
	require.Equal(t, "Starting (3/6 joined)", StatusText(world))
	live := proto.CloneOf(world)
	live.Condition.Status = musterv1.Status_STATUS_UNHEALTHY
	require.Equal(t, "Unhealthy", StatusText(live))
	world.Wanted = 0
	require.Equal(t, "Starting (3 joined)", StatusText(world))
}

func TestMissingRanks(t *testing.T) {
	world := &musterv1.WorldView{Wanted: 10, Procs: []*musterv1.ProcView{
		worker(7), worker(2), worker(0), worker(3),
	}}
	require.Equal(t, []string{"1", "4-6", "8-9"}, missingRanks(world))
	require.Equal(t, []string{"0-9"}, missingRanks(&musterv1.WorldView{Wanted: 10}))
	require.Empty(t, missingRanks(&musterv1.WorldView{}))
	require.Empty(t, missingRanks(&musterv1.WorldView{Wanted: 1, Procs: []*musterv1.ProcView{worker(0), worker(5)}}))
}

func TestAgeText(t *testing.T) {
	for age, text := range map[time.Duration]string{
		-time.Second: "0s", 0: "0s", 1234 * time.Millisecond: "1.2s", 75*time.Second + 300*time.Millisecond: "1m15s",
		26*time.Hour + 90*time.Second: "26h2m", 100 * time.Millisecond: "100ms",
		9624*time.Hour + time.Minute: "401d", 50 * time.Hour: "2d2h",
	} {
		require.Equal(t, text, ageText(int64(age)), age)
	}
}
