package launch

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

func TestNarrator(t *testing.T) {
	status := func(status musterv1.Status, text string) *musterv1.Event {
		return &musterv1.Event{Kind: musterv1.Event_KIND_WORLD_STATUS, Status: status, Text: text}
	}
	restarting := func(text string) *musterv1.Event { return status(musterv1.Status_STATUS_RESTARTING, text) }
	stalled := func(text string) *musterv1.Event {
		return &musterv1.Event{Kind: musterv1.Event_KIND_STALLED, Ranks: id.AppendRuns(nil, []uint32{3}), Text: text}
	}
	ended := func(health musterv1.Health, text string, ranks ...uint32) *musterv1.Event {
		return &musterv1.Event{Kind: musterv1.Event_KIND_ENDED, Health: health, Ranks: id.AppendRuns(nil, ranks), Text: text}
	}
	const failed = musterv1.Health_HEALTH_FAILED
	restarted := &musterv1.Event{Kind: musterv1.Event_KIND_RESTARTED}
	pause := restarting("attempt 2 begins after a pause of 1s")
	pause.Detail = &musterv1.Detail{Code: musterv1.Detail_CODE_PAUSES}
	for name, c := range map[string]struct {
		events []*musterv1.Event
		want   []string
	}{
		"the same failure twice, with pauses": {
			[]*musterv1.Event{
				restarting("rank 1 on a exited with code 1"), pause,
				status(musterv1.Status_STATUS_LIVE, "live"), restarting("rank 1 on a exited with code 1"),
			},
			[]string{"muster: restarting: rank 1 on a exited with code 1", "muster: restarting: rank 1 on a exited with code 1"},
		},
		"ranks that fail before one restart": {
			[]*musterv1.Event{
				ended(failed, "on a: exited with code 2", 1, 2, 3), restarting("rank 1 on a exited with code 2"),
				ended(musterv1.Health_HEALTH_COMPLETED, "on a: completed", 0), ended(failed, "on b: was ended by SIGKILL", 11), restarted, restarted,
			},
			[]string{
				"muster: restarting: rank 1 on a exited with code 2", "muster: restarting: ranks 2-3 on a: exited with code 2",
				"muster: restarting: rank 11 on b: was ended by SIGKILL",
			},
		},
		"a stall that is only reported": {
			[]*musterv1.Event{stalled("on a: has made no progress for 5s"), stalled("makes progress again")},
			[]string{"muster: rank 3 on a: has made no progress for 5s", "muster: rank 3 makes progress again"},
		},
		"a stall that restarts": {
			[]*musterv1.Event{stalled("on a: has made no progress for 5s"), restarting("rank 3 on a has made no progress for 5s")},
			[]string{"muster: restarting: rank 3 on a has made no progress for 5s"},
		},
		"control characters of a program": {
			[]*musterv1.Event{restarting("rank 0 on a exited with code 1: \x1b[2J\r")},
			[]string{"muster: restarting: rank 0 on a exited with code 1:  [2J "},
		},
		"another generation": {
			[]*musterv1.Event{{Kind: musterv1.Event_KIND_WORLD_STATUS, Status: musterv1.Status_STATUS_FAILED, Generation: 9}}, nil,
		},
	} {
		var said []string
		n := narrator{say: func(line string) { said = append(said, line) }}
		require.NoError(t, n.read(&musterv1.WatchResponse{Events: c.events}), name)
		require.Equal(t, c.want, said, name)
		last := &musterv1.WatchResponse{Events: []*musterv1.Event{status(musterv1.Status_STATUS_COMPLETED, "")}}
		require.ErrorIs(t, n.read(last), errLastEvent, name)
	}
}
