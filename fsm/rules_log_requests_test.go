package fsm_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// TestRequests_TableOverflows checks that a stop or a setting is accepted although a client has
// filled the table. A retry of a request that was dropped from the table is refused, not applied
// twice.
func TestRequests_TableOverflows(t *testing.T) {
	const table = 1000
	m := fsmtest.NewMachine()
	m.Start(nil)
	sent := 0
	meta := func(issued uint64) *musterv1.RequestMeta {
		sent++
		return &musterv1.RequestMeta{Id: []byte(fmt.Sprintf("%16d", sent)), Issued: issued}
	}
	set := func(name string, value int64) *musterv1.Outcome {
		return m.Apply(&musterv1.Command{Body: &musterv1.Command_Set{Set: &musterv1.SetRequest{
			Meta: meta(m.State.Number()), Changes: []*musterv1.SettingChange{{Name: name, Value: value}},
		}}})[0]
	}
	upsert := func(world string) *musterv1.Command {
		return &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
			Meta: meta(m.State.Number()), Spec: &musterv1.WorldSpec{World: world, Shape: &musterv1.Shape{Open: true}},
		}}}
	}
	require.NotNil(t, set("request-table", table).GetSet())
	first := upsert("w")
	m.Apply(first)
	for range table {
		require.NotNil(t, m.Apply(upsert("w"))[0].GetUpsertWorld())
	}
	last := upsert("v")
	answer := m.Apply(last)[0]

	require.NotNil(t, set("request-window", int64(1e12)).GetSet())
	stop := &musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: meta(m.State.Number()), Worlds: []string{"w"}}}}
	require.Equal(t, musterv1.WorldStop_RESULT_ENDED, m.Apply(stop)[0].GetStop().GetWorlds()[0].Result)

	require.True(t, proto.Equal(answer, m.Apply(last)[0]), "a remembered request gets its answer again")
	require.Equal(t, musterv1.Reason_REASON_REQUEST_TOO_OLD, m.Apply(first)[0].GetRefusal().GetReason())
}
