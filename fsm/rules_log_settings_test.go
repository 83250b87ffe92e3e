package fsm_test

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// An error names two timeouts that collide. The nearest values that do not collide are accepted.
func TestValidateSettings_Collisions(t *testing.T) {
	seconds := func(n float64) int64 { return int64(n * float64(time.Second)) }
	for _, c := range []struct {
		name    string
		change  func(s *musterv1.Settings, by int64)
		problem string // with one nanosecond more than is allowed
	}{
		{"reports and grace", func(s *musterv1.Settings, by int64) { s.Timeouts.ReportIntervalNs = seconds(4) + by },
			"report interval 4.000000001s and lease 10s collide"},
		{"delivery", func(s *musterv1.Settings, by int64) { s.Timeouts.DeliveryNs = seconds(10) - by },
			"lease 10s and delivery timeout 9.999999999s collide"},
		{"disk fence", func(s *musterv1.Settings, by int64) {
			s.Timeouts.ReportIntervalNs, s.GraceNs, s.Timeouts.LeaseNs = seconds(0.1), 0, seconds(3)-by
		}, "lease 2.999999999s: must be 3s to 24h0m0s"},
		{"orphans before the lease", func(s *musterv1.Settings, by int64) { s.OrphanStop, s.OrphanNs = true, seconds(10)+1-by },
			"orphan timeout 10s and lease 10s collide"},
		{"orphans after the eviction", func(s *musterv1.Settings, by int64) { s.OrphanStop, s.OrphanNs = true, seconds(310)+by },
			"orphan timeout 5m10.000000001s and lease 10s collide"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := fsm.DefaultSettings()
			c.change(s, 0)
			require.NoError(t, fsm.ValidateSettings(s))
			c.change(s, 1)
			require.ErrorContains(t, fsm.ValidateSettings(s), c.problem)
		})
	}
	s := fsm.DefaultSettings()
	require.NoError(t, fsm.ValidateSettings(s))
	s.OrphanNs = 1
	require.NoError(t, fsm.ValidateSettings(s), "without orphan stop the timeout does not matter")
	s.OrphanStop, s.OrphanNs, s.Timeouts.EvictionNs = true, seconds(1e6), fsm.Never
	require.NoError(t, fsm.ValidateSettings(s))
}

// Every setting has a range, in which the cluster can be operated, and the error names it.
func TestValidateSettings_Ranges(t *testing.T) {
	ranges := map[string]string{
		"report-interval": "100ms to 24h0m0s", "lease": "3s to 24h0m0s", "grace": "0s to 24h0m0s", "delivery-timeout": "1s to 24h0m0s",
		"start-timeout": "1s to 8760h0m0s", "eviction-timeout": "1s to 8760h0m0s", "proc-timeout": "100ms to 24h0m0s", "stop-margin": "0s to 1h0m0s",
		"orphan-timeout": "0s to 8760h0m0s", "brake-percent": "1 to 100", "brake-minimum": "0 to 16777216", "request-window": "10s to 24h0m0s",
		"request-table": "1000 to 1048576", "retention": "0s to 8760h0m0s", "ended-worlds": "0 to 10000", "events": "100 to 100000",
		"world-events": "1 to 1000", "reserve-after": "0s to 8760h0m0s", "shared-members": "2 to 1073741824", "max-host-failures": "0 to 16",
		"min-run": "0s to 8760h0m0s", "preempt-wait": "0s to 24h0m0s",
		"max-grace": "0s to 24h0m0s", "history": "0s to 87600h0m0s", "promote-after": "1s to 8760h0m0s", "upload-limit": "1KiB to 4GiB", "upload-space": "1KiB to 1TiB",
	}
	for _, setting := range fsm.ListSettings(fsm.DefaultSettings()) {
		if setting.Kind != fsm.SettingDuration && setting.Kind != fsm.SettingCount && setting.Kind != fsm.SettingSize {
			continue
		}
		require.Contains(t, ranges, setting.Name)
		extremes := []int64{0, math.MaxUint32}
		if setting.Kind == fsm.SettingDuration {
			extremes = []int64{math.MinInt64, -2, math.MaxInt64}
		}
		if setting.Kind == fsm.SettingSize {
			extremes = []int64{1, math.MaxInt64}
		}
		refused := 0
		for _, value := range extremes {
			s := fsm.DefaultSettings()
			require.NoError(t, fsm.ApplyChange(s, &musterv1.SettingChange{Name: setting.Name, Value: value}))
			if err := fsm.ValidateSettings(s); err != nil {
				refused++
				require.ErrorContains(t, err, setting.Name+" ")
				require.ErrorContains(t, err, ": must be "+ranges[setting.Name])
			}
		}
		require.NotZero(t, refused, setting.Name)
	}
}

// A shorter retention also applies to worlds that have ended before.
func TestSet_ShorterRetention(t *testing.T) {
	m := fsmtest.NewMachine()
	m.Start(nil)
	meta := func(id string) *musterv1.RequestMeta {
		return &musterv1.RequestMeta{Id: []byte(fmt.Sprintf("%16s", id)), Issued: m.State.Number()}
	}
	m.Apply(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
		Meta: meta("create"), Spec: &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1},
	}}})
	m.Apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: meta("stop"), Worlds: []string{"w"}}}})
	a := m.Append(m.Seal(&musterv1.Command{Body: &musterv1.Command_Set{Set: &musterv1.SetRequest{
		Meta: meta("set"), Changes: []*musterv1.SettingChange{{Name: "retention", Value: int64(time.Minute)}},
	}}}))
	require.Contains(t, a.Effects.Timers, fsm.Timer{Kind: fsm.TimerRetention, ID: 1, AtNs: int64(time.Minute)})
}

// A shorter grace also shortens the leases that the present grace prolongs.
func TestSet_ShorterGrace(t *testing.T) {
	m := fsmtest.NewMachine()
	m.Start(nil)
	p := m.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		World: "w", Key: "k", Nonce: make([]byte, 16), Issued: m.State.Number(),
	}}})[0].GetJoin().GetProc()
	set := func(id string, grace time.Duration) fsm.Applied {
		return m.Append(m.Seal(&musterv1.Command{Body: &musterv1.Command_Set{Set: &musterv1.SetRequest{
			Meta:    &musterv1.RequestMeta{Id: []byte(fmt.Sprintf("%16s", id)), Issued: m.State.Number()},
			Changes: []*musterv1.SettingChange{{Name: "grace", Value: int64(grace)}},
		}}}))
	}
	require.Empty(t, set("before", 1500*time.Millisecond).Effects.Timers, "the lease ends after the first grace")
	m.ClockNs = int64(9 * time.Second)
	m.Apply(&musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}})
	m.Start(nil)
	a := set("within", 500*time.Millisecond)
	require.Equal(t, []fsm.Timer{{Kind: fsm.TimerMember, ID: p.GetIncarnation(), AtNs: int64(10*time.Second + 500*time.Millisecond)}}, a.Effects.Timers)
}

// The first causes of 64 failed actors are kept. If there are more, the count is 65.
func TestFailedActors_AtMost64(t *testing.T) {
	m := fsmtest.NewMachine()
	m.Start(nil)
	p := m.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		World: "w", Key: "k", Nonce: make([]byte, 16), Issued: m.State.Number(),
	}}})[0].GetJoin().GetProc()
	fail := func(pid uint64, cause string) {
		m.Apply(&musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Reports: []*musterv1.ProcReport{
			{Proc: p, FailedActors: []*musterv1.FailedActor{{Actor: "trainer", Pid: pid, Cause: cause}}},
		}}}})
	}
	for pid := range uint64(64) {
		fail(pid, "first")
		fail(pid, "second")
	}
	view := func() *musterv1.ProcView { return m.State.Supervision("w", false).Answer().GetProcs()[0] }
	require.Equal(t, uint32(64), view().GetFailedActorCount())
	for range 2 {
		fail(64, "one too many")
		require.Equal(t, uint32(65), view().GetFailedActorCount())
		require.Len(t, view().GetFailedActors(), 64)
	}
	for _, f := range view().GetFailedActors() {
		require.Equal(t, "first", f.GetCause())
	}

	// The state does not know the 65th actor, so the member must not become healthy without it.
	m.Apply(&musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Reports: []*musterv1.ProcReport{
		{Proc: p, RecoveredActors: view().GetFailedActors()},
	}}}})
	require.Equal(t, uint32(65), view().GetFailedActorCount())
}

// beginTerm begins a term with voters and a leader that knows a version of the rules.
func beginTerm(m *fsmtest.Machine, version uint32, voters ...string) error {
	m.Term++
	_, err := m.State.Apply(uint64(1000+m.Term), m.Term, &musterv1.Entry{Format: fsm.EntryFormat, Commands: []*musterv1.Command{{Body: &musterv1.Command_TermStart{
		TermStart: &musterv1.TermStart{UnixMicros: 1, ClusterId: "c", ExecutionId: "x", Voters: voters, MachineVersion: version},
	}}}})
	return err
}

func register(m *fsmtest.Machine, server, name string, version uint32) {
	m.Apply(&musterv1.Command{Body: &musterv1.Command_NodeStart{NodeStart: &musterv1.NodeStart{Node: &musterv1.NodeRecord{
		ServerId: server, Name: name, MachineVersion: version,
	}}}})
}

// The rules move to a later version when the leader and all voters know it. A binary that does not
// know it returns an error.
func TestMachineVersion_MovesWithAllVoters(t *testing.T) {
	const later = fsm.MachineVersion + 1
	m := fsmtest.NewMachine()
	require.NoError(t, beginTerm(m, fsm.MachineVersion, "a-1", "b-1"))
	register(m, "a-1", "a", later)
	require.NoError(t, beginTerm(m, later, "a-1", "b-1"), "b has not registered")
	register(m, "b-1", "b", fsm.MachineVersion)
	require.NoError(t, beginTerm(m, later, "a-1", "b-1"), "b does not know the version")
	register(m, "b-2", "b", later)
	require.NoError(t, beginTerm(m, later, "a-1", "b-1"), "the earlier server called b no longer counts")
	require.NoError(t, beginTerm(m, fsm.MachineVersion, "a-1", "b-2"), "the leader does not know the version, though all have registered it")
	require.Equal(t, uint32(fsm.MachineVersion), m.State.MachineVersion())
	require.ErrorContains(t, beginTerm(m, later, "a-1", "b-2"), "run a newer version")
}
