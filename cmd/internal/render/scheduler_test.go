package render

import (
	"encoding/csv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func written(write func(*Buffer)) string {
	t := &Buffer{}
	write(t)
	return t.String()
}

func TestQueue(t *testing.T) {
	t.Parallel()
	queue := &musterv1.QueueResponse{Total: 3, TotalFolded: 3, Worlds: []*musterv1.QueuedWorld{
		{Position: 1, World: "big", Owner: "ann", Team: "vision", Slots: 8, Gpus: 64, WaitedNs: int64(750 * time.Second), Why: "reserved"},
		{Position: 3, World: "prep", Slots: 1, WaitedNs: int64(51*time.Hour + time.Minute), Why: "no\nroom"},
	}}
	require.Equal(t, `#  JOB   OWNER  TEAM    NEEDS    WAITED  STARTS  WHY
1  big   ann    vision  64 GPUs  12m     -       reserved
3  prep  -      -       1 slot   2d3h    -       no room

The queue also has 1 job of other teams.
`, written(func(t *Buffer) { Queue(t, queue, QueueFilter{}) }))
	queue.Worlds = nil
	require.Equal(t, "None of these jobs waits for hosts.\n", written(func(t *Buffer) { Queue(t, queue, QueueFilter{ByName: true}) }))
}

func TestClockText(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 3, 1, 14, 0, 0, 0, time.UTC)
	in := func(d time.Duration) int64 { return now.Add(d).UnixMilli() }
	require.Equal(t, "14:20", clockText(in(20*time.Minute), now))
	require.Equal(t, "14:21", clockText(in(20*time.Minute+time.Second), now))
	require.Equal(t, "2026-03-02 00:00", clockText(in(10*time.Hour), now))
	require.Equal(t, "14:20 UTC", clockText(in(20*time.Minute), now.In(time.FixedZone("", 11*3600))))
}

func TestUsage(t *testing.T) {
	t.Parallel()
	const hour = 3_600_000
	answer := &musterv1.UsageResponse{Totals: []*musterv1.Usage{
		{Owner: "root", SlotMs: 3600},
		{Team: "=1+1", Owner: `@a,"b"`, GpuMs: 12 * hour, SlotMs: 3 * hour, LostGpuMs: hour, LostSlotMs: hour / 4},
	}}
	require.Equal(t, `TEAM  OWNER   GPU-HOURS  SLOT-HOURS  LOST-GPU-HOURS  LOST-SLOT-HOURS
-     root    0.00       0.0010      0.00            0.00
=1+1  @a,"b"  12.00      3.00        1.00            0.25

Total since 1970-01-02 (UTC): 12.00 GPU hours and 3.00 slot hours.
`, written(func(t *Buffer) { Usage(t, &musterv1.UsageRequest{SinceUnixMs: 30 * hour}, answer) }))

	var out strings.Builder
	require.NoError(t, UsageCSV(&out, answer))
	rows, err := csv.NewReader(strings.NewReader(out.String())).ReadAll()
	require.NoError(t, err)
	require.Equal(t, [][]string{
		{"team", "owner", "gpu_hours", "slot_hours", "lost_gpu_hours", "lost_slot_hours", "gpu_busy_percent",
			"accounted_gpu_hours", "productive_gpu_hours", "saving_gpu_hours", "starting_gpu_hours", "repeated_gpu_hours",
			"stuck_gpu_hours", "restarting_gpu_hours", "waiting_gpu_hours", "running_gpu_hours"},
		{"", "root", "0.000000", "0.001000", "0.000000", "0.000000", "", "", "", "", "", "", "", "", "", ""},
		{"'=1+1", `'@a,"b"`, "12.000000", "3.000000", "1.000000", "0.250000", "", "", "", "", "", "", "", "", "", ""},
	}, rows)
}

func TestWorldDetails_OfALargeWorldThatIsPreempted(t *testing.T) {
	t.Parallel()
	world := &musterv1.WorldView{World: "w", PreemptedAtNs: int64(5 * time.Minute)}
	for i := range uint32(maxPlaces + 1) {
		world.Places = append(world.Places, &musterv1.PlaceView{FirstRank: 2 * i, Ranks: 2, Host: string(rune('a' + i))})
	}
	text := written(func(t *Buffer) { WorldDetails(t, &musterv1.ViewResponse{ClockNs: int64(time.Minute)}, world) })
	require.Regexp(t, `(?m)^Places: +ranks 0-1 on a, .*, ranks 14-15 on h and more; 'muster ps w' lists all ranks$`, text)
	require.Regexp(t, `(?m)^Preemption: +after its next checkpoint, or in 4m0s at the latest$`, text)
}

func TestStatus_AdvisesToKeepGPUsApart(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		rules   uint32
		gpus    uint64
		setting string
		advises bool
	}{{2, 8, "", true}, {2, 8, "all", true}, {2, 8, "slot", false}, {2, 0, "", false}, {1, 8, "", false}} {
		status := &musterv1.StatusResponse{State: &musterv1.StateStatus{
			MachineVersion: c.rules, Pool: &musterv1.PoolStatus{Gpus: c.gpus}, Settings: &musterv1.Settings{UnrequestedDevices: c.setting},
		}}
		text := written(func(t *Buffer) { Status(t, status) })
		require.Equal(t, c.advises, strings.Contains(text, "unrequested-devices=slot"), "%+v", c)
	}
}
