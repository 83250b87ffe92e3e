package forecast

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func TestTry_ForecastsEachKindOfJobWithoutCreatingIt(t *testing.T) {
	settings := fsm.DefaultSettings()
	settings.EndedWorlds = 0
	c := newCluster(t, 2, settings)
	c.complete("ann", spec("forgotten", 1, 0), minute)
	c.submit(c.world("ann", spec("short", 4, hour)))
	c.submit(c.world("ann", spec("long", 4, 3*hour)))
	after := func(name string) *musterv1.JobSpec {
		job := jobOfOne(spec("new", 2, hour))
		job.After = []*musterv1.Dependency{{Name: name}}
		return job
	}
	withContent := spec("new", 2, hour)
	withContent.Environment = &musterv1.Environment{Variables: []byte("A=b")}
	withContent.Upload = &musterv1.Upload{Hash: make([]byte, 32)}

	for name, test := range map[string]struct {
		submit *musterv1.Command
		wait   time.Duration
		hosts  int
	}{
		"plain":                 {c.world("ann", spec("new", 8, hour)), 3 * hour, 2},
		"with content":          {c.world("ann", withContent), hour, 1},
		"array":                 {c.job("ann", array(spec("new", 2, hour), 1000, 0)), hour, 1},
		"after a running job":   {c.job("ann", after("long")), 3 * hour, 1},
		"after a forgotten job": {c.job("ann", after("forgotten")), hour, 1},
	} {
		digest, submitted := c.State.Digest(), proto.CloneOf(test.submit)
		trial := c.try(test.submit)
		require.Nil(t, trial.Refusal, name)
		require.Equal(t, waits(test.wait, test.wait), c.waits(trial.Times), name)
		require.Len(t, trial.Hosts, test.hosts, name)
		require.Equal(t, digest, c.State.Digest(), name)
		require.True(t, proto.Equal(submitted, test.submit), name)
	}
}

func TestTry_AppliesTheRightsDefaultsAndLimitsOfTheCaller(t *testing.T) {
	c := newCluster(t, 1, nil)
	c.SetTeam("a", &musterv1.TeamLimits{DefaultTimeNs: int64(10 * minute), MaxTimeNs: int64(5 * hour)})
	c.submit(c.world("ann", spec("running", 2, hour)))
	c.submit(c.world("ann", spec("large", 4, hour)))
	c.Run(minute)

	require.Equal(t, waits(0, 0), c.waits(c.try(c.world("ann", spec("new", 1, 0))).Times), "its default limit fits in before")
	require.Contains(t, c.try(c.world("ann", spec("new", 1, 6*hour))).Refusal.GetMessage(), "may run for 5h")

	stranger := c.world("ann", spec("new", 1, hour))
	stranger.Caller = &musterv1.Caller{Kind: stranger.Caller.Kind, Name: "nobody"}
	require.NotNil(t, c.try(stranger).Refusal)
}

func TestTry_AdvisesWhatStartsAJobAtOnce(t *testing.T) {
	newBusy := func() *cluster {
		c := newCluster(t, 1, nil)
		c.submit(c.world("ann", spec("running", 2, 2*hour)))
		c.submit(c.world("ann", spec("large", 4, hour)))
		c.Run(30 * minute)
		return c
	}
	c := newBusy()
	trial := c.try(c.world("bob", spec("new", 1, 5*hour)))
	require.Equal(t, waits(150*minute, 150*minute), c.waits(trial.Times))
	require.Equal(t, 90*minute, time.Duration(trial.ShorterLimitNs))
	require.True(t, trial.StartsPreemptible)

	preemptible := spec("new", 1, 5*hour)
	preemptible.Preemptible = true
	for w, starts := range map[*musterv1.WorldSpec]bool{spec("new", 1, 90*minute): true, spec("new", 1, 91*minute): false, preemptible: true} {
		real := newBusy()
		real.submit(real.world("bob", w))
		require.Equal(t, starts, real.Runs("new"), w)
	}

	tooLarge := c.try(c.world("bob", spec("new", 3, 5*hour)))
	require.Zero(t, tooLarge.ShorterLimitNs)
	require.False(t, tooLarge.StartsPreemptible)
}
