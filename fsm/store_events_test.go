package fsm_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// underRules returns a new cluster that follows a version of the rules.
func underRules(version uint32) *restoring {
	r, start := &restoring{Machine: fsmtest.NewMachine()}, fsmtest.TermStart(nil)
	start.MachineVersion = version
	r.StartTerm(start)
	return r
}

// createNotifying creates a world with a receiver, and returns its generation.
func (r *restoring) createNotifying(world string, procs uint32) uint64 {
	return r.Apply(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
		Meta: r.meta(), Spec: &musterv1.WorldSpec{
			World: world, Shape: &musterv1.Shape{Dims: []uint32{procs}}, ProcsPerHost: 1, Notify: "http://a/",
		},
	}}})[0].GetUpsertWorld().GetGeneration()
}

func (r *restoring) notified(n *musterv1.Notified) {
	r.Apply(&musterv1.Command{Body: &musterv1.Command_Notified{Notified: n}})
}

func TestBacklog_OutlivesItsWorld(t *testing.T) {
	for name, forget := range map[string]func(*restoring){
		"pushed out": func(r *restoring) { r.set("ended-worlds", 0) },
		"deleted": func(r *restoring) {
			r.Apply(&musterv1.Command{Body: &musterv1.Command_DeleteWorld{DeleteWorld: &musterv1.DeleteWorldRequest{Meta: r.meta(), World: "w"}}})
		},
		"retention": func(r *restoring) {
			r.ClockNs += int64(25 * time.Hour)
			r.Apply(&musterv1.Command{Body: &musterv1.Command_Due{Due: &musterv1.Due{Ended: []uint64{1}}}})
		},
	} {
		for version := uint32(1); version <= 2; version++ {
			r := underRules(version)
			generation := r.createNotifying("w", 1)
			r.stop("w")
			forget(r)
			r.save(t)
			r.restore(t)
			require.NoError(t, r.State.Check())
			require.Empty(t, r.State.Events(generation, 0), name)
			next := r.State.NextNotice(generation)
			if version == 1 {
				require.Nil(t, next, name)
				continue
			}
			require.Equal(t, "w", next.World, name)
			require.Equal(t, musterv1.Status_STATUS_STOPPED, next.Events[len(next.Events)-1].Status, name)
			r.notified(&musterv1.Notified{Generation: generation, Position: next.Position})
			due, _ := r.State.Unnotified("")
			require.Empty(t, due, name)
			require.Nil(t, r.State.NotifyLoss(), name)
		}
	}
}

func TestBacklog_KeepsTheLastEvents(t *testing.T) {
	r := underRules(2)
	r.set("world-events", 1000)
	r.set("ended-worlds", 0)
	name := strings.Repeat("w", 60)
	generation := r.createNotifying(name, 500)
	for rank := range uint32(400) {
		r.join(t, name, rank)
	}
	r.stop(name)
	r.ClockNs += int64(time.Hour)
	stop := r.State.Number()
	for timer := range r.State.OtherTimers() {
		stop = min(stop, timer.ID)
	}
	r.Apply(&musterv1.Command{Body: &musterv1.Command_Due{Due: &musterv1.Due{Stops: []uint64{stop}}}})
	require.Empty(t, r.State.Events(generation, 0))
	require.NoError(t, r.State.Check())
	require.NotZero(t, r.State.NextNotice(generation).Dropped)
	var last *musterv1.Event
	for next := r.State.NextNotice(generation); next != nil; next = r.State.NextNotice(generation) {
		last = next.Events[len(next.Events)-1]
		r.notified(&musterv1.Notified{Generation: generation, Position: next.Position})
	}
	require.Equal(t, musterv1.Status_STATUS_STOPPED, last.Status)
}

func TestBacklog_IsBounded(t *testing.T) {
	r := underRules(2)
	r.set("ended-worlds", 0)
	for i := range 1001 {
		require.Nil(t, r.State.NotifyLoss())
		r.createNotifying(fmt.Sprint("w", i), 1)
		r.stop(fmt.Sprint("w", i))
	}
	due, _ := r.State.Unnotified("")
	require.Len(t, due, 1000)
	require.Nil(t, r.State.NextNotice(1))
	require.Equal(t, "w0", r.State.NotifyLoss().GetWorld())
	require.NoError(t, r.State.Check())
}

// Skipped events count as missing until the receiver accepts a post.
func TestNotified_Skipped(t *testing.T) {
	for version, want := range map[uint32]uint64{1: 0, 2: 1} {
		r := underRules(version)
		generation := r.createNotifying("w", 1)
		r.stop("w")
		for range 2 {
			r.notified(&musterv1.Notified{Generation: generation, Position: 1, Skipped: true, Lost: 1, Cause: "refused"})
		}
		require.Equal(t, want, r.State.NextNotice(generation).Skipped)
		require.Equal(t, want, r.State.NotifyLoss().GetEvents())
		r.notified(&musterv1.Notified{Generation: generation, Position: 2})
		require.Zero(t, r.State.NextNotice(generation).Skipped)
	}
}

// Rules of version 1 store the names of their settings in a refusal, so they must not know it.
func TestSet_NotifyAllow(t *testing.T) {
	set := func(r *restoring, change *musterv1.SettingChange) string {
		q := &musterv1.SetRequest{Meta: r.meta(), Changes: []*musterv1.SettingChange{change}}
		return r.Apply(&musterv1.Command{Body: &musterv1.Command_Set{Set: q}})[0].GetRefusal().GetMessage()
	}
	require.Regexp(t, `^there is no setting .*, world-events, notify$`, set(underRules(1), &musterv1.SettingChange{Name: "notify-allow"}))
	r := underRules(2)
	require.Empty(t, set(r, &musterv1.SettingChange{Name: "notify-allow", List: strings.Repeat("a", 2048)}))
	require.NoError(t, r.State.Check())
	require.Contains(t, set(r, &musterv1.SettingChange{Name: "notify-allow", List: strings.Repeat("a", 2049)}), "at most 2048")
	require.Contains(t, set(r, &musterv1.SettingChange{Name: "notify-allow", Text: "http://a/"}), "in the field list")
	require.Equal(t, strings.Repeat("a", 2048), r.State.NextNotice(r.createNotifying("w", 1)).Allow)
}
