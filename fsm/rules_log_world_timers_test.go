package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// Each kind of timer has one complete row, unless it belongs to something other than a world.
func TestWorldTimers_HaveCompleteRows(t *testing.T) {
	kinds := []TimerKind{TimerMember, TimerDelivery, TimerStop, TimerPlacement, TimerDrain}
	rec := fillMessage(t, &musterv1.WorldRecord{})
	for _, row := range worldTimers {
		kinds = append(kinds, row.kind)
		require.NotZero(t, row.brake, "kind %d has no brake", row.kind)
		require.NotNil(t, row.field, "kind %d has no field", row.kind)
		require.NotNil(t, row.deadline, "kind %d has no deadline", row.kind)
		require.NotNil(t, row.act, "kind %d has no act", row.kind)
		require.NotNil(t, row.shift, "kind %d has no shift", row.kind)
		require.NotNil(t, row.explain, "kind %d has no explain", row.kind)
		if row.kind != TimerStall {
			require.NotEmpty(t, row.explain(rec, 1), "kind %d has no explanation", row.kind)
		}
	}
	var all []TimerKind
	for kind := range timerKinds {
		all = append(all, kind)
	}
	require.ElementsMatch(t, all, kinds, "each kind needs one row in worldTimers")
}

// Each list of worlds in a Due command belongs to exactly one row.
func TestWorldTimers_CoverDue(t *testing.T) {
	s := New()
	s.addWorld("w", 1, &world{rec: fillMessage(t, &musterv1.WorldRecord{})})
	used := []string{"stops", "detached", "place_from", "drains"}
	for _, row := range worldTimers {
		_, due, _ := s.Observe([]Timer{{Kind: row.kind, ID: 1}})
		for name := range singleFields(due) {
			used = append(used, name)
		}
	}
	var all []string
	for name := range singleFields(fillMessage(t, &musterv1.Due{})) {
		all = append(all, name)
	}
	require.ElementsMatch(t, all, used, "each field of Due needs one row in worldTimers")
}

// A restore moves every time in the record of a world once, and changes nothing else. A new field
// in nanoseconds counts as a time until it is listed here.
func TestWorldTimers_ShiftEveryTime(t *testing.T) {
	const by = 1000
	durations := []string{
		"gpu_cause.exit.usage", "slow", "totals.latest_run", "late_hosts.pause_ns", "paused_ns", "predecessors.lease_ns",
		"spec", "timeouts", "pause_ns", "step_time_ns", "lost_ns", "start_used_ns", "stalled.progress", "ran_ns", "idled_ns",
		"first_cause.exit.usage", "earlier_causes.exit.usage", "totals.earlier_ran_ns", "save_interval_ns", "submitted",
	}
	unused := []string{"end.since_ns"} // a world gets that time when it ends
	got := fillMessage(t, &musterv1.WorldRecord{})
	want := proto.CloneOf(got)
	shiftWorld(got, by)

	var compare func(prefix string, want, got protoreflect.Message)
	compare = func(prefix string, want, got protoreflect.Message) {
		want.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
			switch path := prefix + string(f.Name()); {
			case slices.Contains(durations, path) || slices.Contains(unused, path):
			case f.Message() != nil && f.IsList():
				compare(path+".", v.List().Get(0).Message(), got.Get(f).List().Get(0).Message())
			case f.Message() != nil:
				compare(path+".", v.Message(), got.Get(f).Message())
			case strings.HasSuffix(path, "_ns"):
				want.Set(f, protoreflect.ValueOfInt64(v.Int()+by))
				assert.Equal(t, v.Int()+by, got.Get(f).Int(), "%s: shift it in the row of its timer", path)
			}
			return true
		})
	}
	compare("", want.ProtoReflect(), got.ProtoReflect())
	require.True(t, proto.Equal(want, got), "the shift has missed a time, or changed another field")
}

// Times that are not set stay so at a restore. Otherwise a timer would start.
func TestWorldTimers_ShiftSetsNoTime(t *testing.T) {
	got := &musterv1.WorldRecord{Condition: &musterv1.Condition{}}
	shiftWorld(got, 1000)
	want := &musterv1.WorldRecord{Condition: &musterv1.Condition{SinceNs: 1000}}
	require.True(t, proto.Equal(want, got), "%v", got)
}

// The brake delays only the timers that wait for it, and explanations say the same.
func TestWorldTimers_ExplainTheBrake(t *testing.T) {
	const due = 5
	s := New()
	s.core.Settings, s.core.Brake = DefaultSettings(), &musterv1.Brake{State: musterv1.Brake_STATE_ON}
	rec := &musterv1.WorldRecord{
		World: "w", Generation: 1, Spec: &musterv1.WorldSpec{}, Timeouts: &musterv1.Timeouts{StartNs: due},
		Condition: &musterv1.Condition{Status: musterv1.Status_STATUS_STARTING}, PausedUntilNs: due,
	}
	s.addWorld("w", 1, &world{rec: rec})
	next := s.nextActions(rec)
	require.Len(t, next, 2)
	require.Contains(t, next[0].What, "begins")
	require.EqualValues(t, due, next[0].AtNs)
	require.Contains(t, next[1].What, "evicted")
	require.Equal(t, s.BrakeEnds(), next[1].AtNs)
}
