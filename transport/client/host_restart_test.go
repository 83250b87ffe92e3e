package client

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// When a running rank is restarted, its program is stopped first.
func TestHosting_RestartWaitsForTheExit(t *testing.T) {
	var events timeline
	r := newRecorder(&events)
	hosted(t, r, []func(*fakeSession) error{orders(&events, spawn(700, 0, 7), spawn(710, 0, 7))},
		func() { events.add("its program ends"); r.exit(700, 0) }, func() { r.exit(710, 1) })
	all := events.all()
	require.Contains(t, all, "stop 700 in 5s: "+startedAgain)
	require.Less(t, index(all, "spawn 700 port 7"), index(all, "stop 700 in 5s: "+startedAgain))
	require.Less(t, index(all, "its program ends"), index(all, "spawn 710 port 7"))
	require.Contains(t, all, "exited 710: 1 0")
}

// If a rank cannot be started again, another host may get it, but only once its program has ended.
func TestHosting_UnfitForARestart(t *testing.T) {
	var events timeline
	r := newRecorder(&events)
	r.unfit = 710
	hosted(t, r, []func(*fakeSession) error{orders(&events, spawn(700, 0, 7), spawn(710, 0, 7))},
		func() { events.add("its program ends"); r.exit(700, 0) })
	all := events.all()
	require.Contains(t, all, "stop 700 in 5s: "+startedAgain)
	require.Less(t, index(all, "its program ends"), index(all, "exited 710: 127 0"))
	require.NotContains(t, all, "spawn 710 port 7")
}

// Of two restarts in a row the second waits for the running program, and the first is never
// started.
func TestHosting_TwoRestartsRunOneAtATime(t *testing.T) {
	var events timeline
	r := newRecorder(&events)
	hosted(t, r, []func(*fakeSession) error{orders(&events, spawn(700, 0, 7), spawn(705, 1, 7), spawn(710, 0, 7), spawn(720, 0, 7))},
		func() {}, func() { events.add("its program ends"); r.exit(700, 0) }, func() { r.exit(720, 1) })
	all := events.all()
	require.Contains(t, all, "spawn 705 port 7", "another rank does not wait")
	require.Contains(t, all, "exited 710: 0 15")
	require.NotContains(t, all, "spawn 710 port 7")
	require.Less(t, index(all, "its program ends"), index(all, "spawn 720 port 7"))
	require.Contains(t, all, "exited 720: 1 0")
}

// A program does not start while another one has its devices, even if the cluster no longer knows
// that one.
func TestHosting_DevicesAreFreeBeforeTheNextProgram(t *testing.T) {
	var events timeline
	r := newRecorder(&events)
	with := func(number uint64, rank uint32, devices ...string) *musterv1.Order {
		o := spawn(number, rank, 7)
		o.GetSpawn().Devices = devices
		return o
	}
	hosted(t, r, []func(*fakeSession) error{orders(&events, with(700, 0, "0", "1"), with(710, 1, "2"), with(720, 2, "1", "3"))},
		func() { events.add("its program ends"); r.exit(700, 0) })
	all := events.all()
	require.Less(t, index(all, "spawn 710 port 7"), index(all, "its program ends"))
	require.Contains(t, all, "stop 700 in 5s: "+startedAgain)
	require.Less(t, index(all, "its program ends"), index(all, "spawn 720 port 7"))
}

// A program that a lost host still runs may be saving. The next world does not decide how long that
// may take.
func TestHosting_OlderRunKeepsItsGrace(t *testing.T) {
	var events timeline
	r := newRecorder(&events)
	older, next := spawn(700, 0, 7), spawn(710, 1, 7)
	older.GetSpawn().Devices, next.GetSpawn().Devices = []string{"0"}, []string{"0"}
	next.GetSpawn().Generation, next.GetSpawn().ProcTimeoutNs = 2, int64(time.Second)
	hosted(t, r, []func(*fakeSession) error{orders(&events, older, next)}, func() { r.exit(700, 0) })
	require.Contains(t, events.all(), "stop 700 in 5s: "+startedAgain)
}

// The ranks of a place may all see its devices. That includes a rank that starts again alone. A
// rank of another place waits for them.
func TestHosting_RanksOfAPlaceShareDevices(t *testing.T) {
	var events timeline
	r := newRecorder(&events)
	in := func(attempt uint32, number uint64, rank uint32) *musterv1.Order {
		o := spawn(number, rank, 7)
		o.GetSpawn().LocalRank, o.GetSpawn().LocalWorldSize = rank%2, 2
		o.GetSpawn().Attempt, o.GetSpawn().Devices = attempt, []string{"0", "1"}
		return o
	}
	hosted(t, r, []func(*fakeSession) error{orders(&events, in(1, 700, 0), in(2, 710, 1), in(3, 720, 2))},
		func() { events.add("they end"); r.exit(700, 0); r.exit(710, 0) })
	all := events.all()
	require.Less(t, index(all, "spawn 710 port 7"), index(all, "stop 700 in 5s: "+startedAgain))
	require.Less(t, index(all, "they end"), index(all, "spawn 720 port 7"))
}

// A host that was lost can get its place back with other devices. A rank then has the device that
// its neighbour of the earlier attempt still uses.
func TestHosting_OwnDevicesAreNotSharedWithinAPlace(t *testing.T) {
	for name, perProc := range map[string][2]uint32{"both": {1, 1}, "the older run": {1, 0}, "the next run": {0, 1}} {
		t.Run(name, func(t *testing.T) {
			var events timeline
			r := newRecorder(&events)
			onDevice2 := func(attempt uint32, number uint64, rank uint32) *musterv1.Order {
				o := spawn(number, rank, 7)
				o.GetSpawn().LocalRank, o.GetSpawn().LocalWorldSize = rank, 2
				o.GetSpawn().Attempt, o.GetSpawn().Devices = attempt, []string{"2"}
				o.GetSpawn().Exec = &musterv1.Exec{Program: "p", DevicesPerProc: perProc[attempt-1]}
				return o
			}
			hosted(t, r, []func(*fakeSession) error{orders(&events, onDevice2(1, 700, 1), onDevice2(2, 710, 0))},
				func() { events.add("its program ends"); r.exit(700, 0) })
			all := events.all()
			require.Contains(t, all, "stop 700 in 5s: "+startedAgain)
			require.Less(t, index(all, "its program ends"), index(all, "spawn 710 port 7"))
		})
	}
}

// A run that must end is stopped, once, even if the verdict is repeated before the order to restart
// the rank arrives.
func TestHosting_Verdicts(t *testing.T) {
	for kind, reason := range map[musterv1.Verdict_Kind]string{
		musterv1.Verdict_KIND_SUPERSEDED: startedAgain,
		musterv1.Verdict_KIND_ENDED:      "the cluster has recorded this run as ended",
		musterv1.Verdict_KIND_UNKNOWN:    "the cluster does not know this run: it is new, its state was restored, or the job was deleted",
	} {
		t.Run(kind.String(), func(t *testing.T) {
			var events timeline
			verdict := &musterv1.SessionResponse{Body: &musterv1.SessionResponse_Verdicts{Verdicts: &musterv1.Verdicts{
				Verdicts: []*musterv1.Verdict{{Proc: rankOf(0), Kind: kind, HeldOrder: 700}, {Proc: rankOf(0), Kind: kind, HeldOrder: 999}},
			}}}
			hosted(t, newRecorder(&events), []func(*fakeSession) error{func(s *fakeSession) error {
				return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
					switch {
					case message.GetHello() != nil:
						return s.order(spawn(700, 0, 7))
					case message.GetReport().GetSeq() == 1, message.GetReport().GetSeq() == 2:
						return s.Send(verdict)
					}
					return nil
				})
			}})
			require.Equal(t, []string{"spawn 700 port 7", "stop 700 in 5s: " + reason}, events.all())
		})
	}
}
