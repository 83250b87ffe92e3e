package fsm_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// drawnHistories are the logs of some histories, and the results of checks between their entries.
type drawnHistories struct {
	logs         [][]fsmtest.Logged
	unseenTimers map[fsm.TimerKind]bool
	wrongShift   error // the first one
}

// drawHistories takes seconds, so two tests share its result.
var drawHistories = sync.OnceValue(func() drawnHistories {
	drawn := drawnHistories{unseenTimers: fsm.WorldTimerKinds()}
	for seed := range uint64(140) {
		g := newGenerator(seed)
		for range historyLength {
			g.Step()
			if seed < 100 {
				drawn.checkTimers(g.State, seed)
			}
		}
		drawn.logs = append(drawn.logs, g.Log)
	}
	return drawn
})

func (d *drawnHistories) checkTimers(s *fsm.State, seed uint64) {
	for timer := range s.OtherTimers() {
		delete(d.unseenTimers, timer.Kind)
		err := s.CheckShift(timer)
		if err != nil && d.wrongShift == nil {
			d.wrongShift = fmt.Errorf("seed %d: %w", seed, err)
		}
	}
}

// Every kind of command, answer, refusal, event, verdict, order and status occurs in the histories,
// often enough to find a broken rule. The test fails if the protocol has a new kind that the
// generator does not draw.
func TestGenerator_DrawsEverything(t *testing.T) {
	t.Parallel()
	counted := newTally()
	for _, log := range drawHistories().logs {
		require.NoError(t, counted.History(log))
	}
	for seed := range uint64(40) {
		g := newTeamsGenerator(seed)
		for range historyLength {
			g.note(g.Append(g.Seal(g.next())))
		}
		require.NoError(t, counted.History(g.Log))
	}
	atLeast := func(name protoreflect.FullName, floor int) {
		if n, ok := floors[name]; ok {
			floor = n
		}
		if floor == never {
			assert.Zero(t, counted.Counts[name], "%s", name)
			return
		}
		assert.GreaterOrEqual(t, counted.Counts[name], floor, "%s in 140 histories: teach the generator to draw it", name)
	}
	for _, m := range []proto.Message{&musterv1.Command{}, &musterv1.Outcome{}, &musterv1.Order{}, &musterv1.Answer{}} {
		fields := m.ProtoReflect().Descriptor().Oneofs().Get(0).Fields()
		for i := range fields.Len() {
			atLeast(fields.Get(i).FullName(), 20)
			if m.ProtoReflect().Descriptor().Name() == "Command" {
				atLeast(Accepted(fields.Get(i).FullName()), 20)
			}
		}
	}
	for _, e := range []protoreflect.Enum{
		musterv1.Reason(0), musterv1.Event_Kind(0), musterv1.Verdict_Kind(0), musterv1.Status(0), musterv1.Phase(0), musterv1.Health(0),
		musterv1.Brake_State(0), musterv1.WorldStop_Result(0), musterv1.Assignment_State(0), musterv1.Mode(0), musterv1.Scheduling_State(0),
		musterv1.Assignment_ImageWait(0),
	} {
		values := e.Descriptor().Values()
		for i := range values.Len() {
			atLeast(values.Get(i).FullName(), 20)
		}
	}
}

// never is the floor of a kind that must not occur.
const never = -1

// floors are the least numbers of kinds for which 20 is not right.
var floors = map[protoreflect.FullName]int{
	"muster.v1.Command.join.accepted":          2000,
	"muster.v1.Command.upsert_world.accepted":  500,
	"muster.v1.Command.report.accepted":        2000,
	"muster.v1.Command.stop.accepted":          300,
	"muster.v1.Outcome.restore":                50, // also the answers to repeated requests
	"muster.v1.Command.start.accepted":         8,
	"muster.v1.Outcome.start":                  8,
	"muster.v1.Command.release_alarm.accepted": 3,
	"muster.v1.Outcome.release_alarm":          3,
	"muster.v1.Event.KIND_PREEMPTION":          8,
	"muster.v1.STATUS_LIVE":                    300,
	"muster.v1.STATUS_COMPLETED":               50,
	"muster.v1.STATUS_FAILED":                  50,
	"muster.v1.STATUS_STOPPED":                 200,
	"muster.v1.PHASE_RUNNING":                  5,
	"muster.v1.Event.KIND_RESTARTED":           10,
	"muster.v1.PHASE_STOPPING":                 8,
	"muster.v1.PHASE_STOPPED":                  8,
	"muster.v1.Brake.STATE_UNSPECIFIED":        5,
	"muster.v1.Event.KIND_STOP_DONE":           300,
	"muster.v1.Event.KIND_STARTED":             300,
	"muster.v1.Event.KIND_ENDED":               300,
	"muster.v1.Event.KIND_PROC_EXPIRED":        200,

	// Only worlds that members join before their creation have it.
	"muster.v1.STATUS_AWAITING_CREATION": 50,
	// The zeros of enumerations.
	"muster.v1.STATUS_UNSPECIFIED":           never,
	"muster.v1.PHASE_UNSPECIFIED":            never,
	"muster.v1.REASON_UNSPECIFIED":           never,
	"muster.v1.MODE_UNSPECIFIED":             never,
	"muster.v1.Event.KIND_UNSPECIFIED":       never,
	"muster.v1.Verdict.KIND_UNSPECIFIED":     never,
	"muster.v1.WorldStop.RESULT_UNSPECIFIED": never,
	"muster.v1.Assignment.STATE_UNSPECIFIED": never,
	// Rules that panic.
	"muster.v1.Event.KIND_RULE_BROKEN": never,
	"muster.v1.REASON_INTERNAL":        never,
	// Full tables: histories are too short to fill them.
	"muster.v1.REASON_FULL": never,
	// Reasons of the nodes, not of the state machine.
	"muster.v1.REASON_DISK":            never,
	"muster.v1.REASON_NO_LEADER":       never,
	"muster.v1.REASON_NOT_LEADER":      never,
	"muster.v1.REASON_NOT_SERVING":     never,
	"muster.v1.REASON_OUTCOME_UNKNOWN": never,
}
