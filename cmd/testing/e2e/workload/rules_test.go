package workload

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A gate with too high a version would excuse a bug under rules that have fixed it.
func TestGates_HaveTheVersionsOfTheStateMachine(t *testing.T) {
	ours, err := os.ReadFile("rules.go")
	require.NoError(t, err)
	theirs, err := os.ReadFile("../../../../fsm/rules_log_versions.go")
	require.NoError(t, err)
	block := regexp.MustCompile(`(?s)// The gates that.*?\n\)`).Find(ours)
	gates := regexp.MustCompile(`(\w+) += (\d+)`).FindAllSubmatch(block, -1)
	require.NotEmpty(t, gates)
	for _, gate := range gates {
		declaration := regexp.MustCompile(`(?i)\t` + string(gate[1]) + ` += version` + string(gate[2]) + `\n`)
		require.True(t, declaration.Match(theirs), "fsm has no gate %s of version %s", gate[1], gate[2])
	}
}

func TestRulesHistory_CutsASpanAtTheUpgrade(t *testing.T) {
	var r rulesHistory
	require.True(t, r.mayLack(1, second(100)), "nothing is known")
	r.learn(2, second(1))
	r.learn(5, second(20))
	r.learn(2, second(30)) // the answer of a server that lags
	require.EqualValues(t, 5, r.known())
	require.False(t, r.mayLack(2, second(10)))
	require.True(t, r.mayLack(3, second(10)))
	require.False(t, r.mayLack(5, second(20)))
	require.True(t, r.mayLack(6, second(100)))
	span, exists := r.before(4, Span{From: second(10)})
	require.True(t, exists)
	require.Equal(t, Span{second(10), second(20)}, span)
}

func TestPoolProgress_ExcusesALostPortOnlyUnderOlderRules(t *testing.T) {
	for name, c := range map[string]struct {
		rules     uint32
		address   string
		port      uint32
		master    musterv1.Health
		isExcused bool
	}{
		"a new agent under rules 6": {rules: 6, address: "h1", master: musterv1.Health_HEALTH_COMPLETED, isExcused: true},
		"a new agent under rules 7": {rules: 7, address: "h1", master: musterv1.Health_HEALTH_COMPLETED},
		"a gone host under rules 5": {rules: 5, master: musterv1.Health_HEALTH_COMPLETED, isExcused: true},
		"a gone host under rules 6": {rules: 6, master: musterv1.Health_HEALTH_COMPLETED},
		"the port is known":         {rules: 5, address: "h1", port: 7000, master: musterv1.Health_HEALTH_COMPLETED},
		"rank 0 is to start again":  {rules: 5, address: "h1"},
	} {
		s := newPoolStory()
		s.upgrade(c.rules, 18)
		s.end(Completed, 15)
		s.is(musterv1.Status_STATUS_STARTING)
		s.job.Shape.Dims[0] = 2
		s.world.MasterAddress, s.world.MasterPort, s.world.Procs[0].Health = c.address, c.port, c.master
		late, done := s.progress(s.sightings[1], s.allRuns())
		require.Contains(t, late, "job-1", name)
		require.Equal(t, c.isExcused, slices.Contains(done, s.world), name)
	}
}

func TestJobChecks_ExcuseALateStartOnlyUnderOlderRules(t *testing.T) {
	for name, c := range map[string]struct {
		rules      uint32
		generation uint64
		violations int
	}{
		"an earlier world under rules 2": {rules: 2, generation: 1},
		"an earlier world under rules 3": {rules: 3, generation: 1, violations: 1},
		"a later world under rules 2":    {rules: 2, generation: 3, violations: 1},
	} {
		h := newJobHistory(NewRecord())
		spec := &musterv1.JobSpec{Job: "set-1", Roles: []*musterv1.RoleSpec{{Name: "prepare"}}}
		world := fsm.ReplicaName(spec, spec.Roles[0], 0)
		h.sets["set-1"], h.completed[world] = &set{JobSpec: spec, rules: c.rules}, second(10)
		h.checkRuns([]Run{
			{Span: Span{second(5), second(9)}, Job: "set-1", World: world, Generation: 2, End: Completed},
			{Span: Span{From: second(11)}, Job: "set-1", World: world, Generation: c.generation},
		})
		require.Len(t, h.record.Violations(), c.violations, name)
	}
}

func TestJobChecks_OnlyOlderJobsShareTheirRestarts(t *testing.T) {
	role := &musterv1.RoleSpec{JobRestarts: 2}
	after := func(restarts, rules uint32) *set {
		return &set{rules: rules, last: &musterv1.JobView{Restarts: restarts}}
	}
	require.True(t, after(2, 2).sharesRestarts(role))
	require.False(t, after(1, 2).sharesRestarts(role), "a restart is left")
	require.False(t, after(2, 3).sharesRestarts(role))
	require.False(t, after(2, 2).sharesRestarts(&musterv1.RoleSpec{}), "its worlds have restarts of their own")
}
