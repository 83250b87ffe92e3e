package fsm_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

const (
	fateUnknown = musterv1.LogFates_KIND_UNSPECIFIED
	fateKept    = musterv1.LogFates_KIND_KEPT
	fateGone    = musterv1.LogFates_KIND_GONE
	fateDropped = musterv1.LogFates_KIND_DROPPED
)

// fated is a cluster with one host, which keeps two ended worlds and 100 events.
type fated struct {
	restoring
	t    *testing.T
	host *musterv1.ProcRef
}

func newFated(t *testing.T, cluster string, version uint32) *fated {
	f := &fated{restoring: restoring{Machine: fsmtest.NewMachine()}, t: t}
	settings := fsm.DefaultSettings()
	settings.EndedWorlds, settings.Events = 2, 100
	start := fsmtest.TermStart(settings)
	start.ClusterId, start.MachineVersion = cluster, version
	f.StartTerm(start)
	f.host = f.must(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		Role: musterv1.Role_ROLE_HOST, Key: "a", Machine: "a", Host: &musterv1.HostSpec{Slots: 1}, Nonce: make([]byte, 16),
		Issued: f.State.Number(),
	}}}).GetJoin().GetProc()
	return f
}

func (f *fated) must(c *musterv1.Command) *musterv1.Outcome {
	f.t.Helper()
	out := f.Apply(c)[0]
	require.Nil(f.t, out.GetRefusal())
	return out
}

func (f *fated) meta() *musterv1.RequestMeta {
	f.ids++
	return &musterv1.RequestMeta{Id: fmt.Appendf(nil, "%16d", f.ids), Issued: f.State.Number()}
}

// run creates a world, which ends an hour later.
func (f *fated) run(name string) *musterv1.LogFatesQuery_World {
	f.must(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
		Meta: f.meta(), Spec: &musterv1.WorldSpec{World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}},
	}}})
	rec := f.State.Record(fsm.AllRights(), name, 0)
	w := &musterv1.LogFatesQuery_World{Generation: rec.Generation, Created: rec.Created, ClusterId: f.State.ClusterID()}
	f.is(fateKept, w)
	f.ClockNs += int64(time.Hour)
	f.must(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: f.meta(), Worlds: []string{name}}}})
	return w
}

func (f *fated) delete(name string) {
	f.must(&musterv1.Command{Body: &musterv1.Command_DeleteWorld{DeleteWorld: &musterv1.DeleteWorldRequest{Meta: f.meta(), World: name}}})
}

// is requires the fate of a world, and returns by when it had ended.
func (f *fated) is(want musterv1.LogFates_Kind, w *musterv1.LogFatesQuery_World) time.Duration {
	f.t.Helper()
	fate := f.State.LogFates(f.host, []*musterv1.LogFatesQuery_World{w}).GetFates()[0]
	require.Equal(f.t, want.String(), fate.Kind.String())
	return time.Duration(fate.EndedByNs)
}

func TestLogFates(t *testing.T) {
	f := newFated(t, "c1", fsm.MachineVersion)
	displaced, deleted, expired := f.run("displaced"), f.run("deleted"), f.run("expired")
	require.Equal(t, time.Hour, f.is(fateDropped, displaced))
	f.is(fateKept, deleted)
	f.delete("deleted")
	f.is(fateGone, deleted)
	again := f.run("deleted")
	f.is(fateGone, deleted)
	f.is(fateKept, again)

	f.ClockNs = int64(27*time.Hour + time.Second)
	f.must(&musterv1.Command{Body: &musterv1.Command_Due{Due: &musterv1.Due{Ended: []uint64{expired.Generation}}}})
	f.is(fateGone, expired)
	require.EqualValues(t, 3*time.Hour+time.Second, f.State.LogFates(f.host, nil).ExpiredBeforeNs)

	for i := range 50 { // the cluster drops the events
		f.run(fmt.Sprint("later", i))
	}
	require.Greater(t, f.is(fateDropped, displaced), time.Hour)
	require.Greater(t, f.is(fateDropped, deleted), 2*time.Hour)
	f.is(fateUnknown, &musterv1.LogFatesQuery_World{Generation: deleted.Generation, Created: deleted.Created, ClusterId: "c2"})
	require.Nil(t, f.State.LogFates(&musterv1.ProcRef{Rank: 99}, nil))
}

func TestLogFates_RulesOfVersion1(t *testing.T) {
	f := newFated(t, "c1", 1)
	w := f.run("w")
	f.delete("w")
	require.Equal(t, time.Hour, f.is(fateDropped, w), "it may have been displaced")
}

func TestLogFates_AfterARestore(t *testing.T) {
	f := newFated(t, "c1", fsm.MachineVersion)
	saved := f.run("saved")
	f.save(t)
	lost := f.run("lost")
	f.delete("saved")
	f.restore(t)
	f.is(fateKept, saved)
	f.is(fateUnknown, lost)
	for i := range 50 {
		f.run(fmt.Sprint("later", i))
	}
	f.is(fateUnknown, lost)

	// Another cluster draws the generation of the lost world again, with the same name.
	other := newFated(t, "c2", fsm.MachineVersion)
	other.records, other.header, other.trailer = f.records, f.header, f.trailer
	other.restore(t)
	twin := other.run("lost")
	require.Equal(t, lost.Generation, twin.Generation)
	other.is(fateUnknown, lost)
	other.delete("lost")
	other.delete("saved")
	other.is(fateGone, twin)
	other.is(fateGone, saved)
	other.is(fateUnknown, lost)
}
