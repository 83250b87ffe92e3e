package fsm_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// A world that restarts all ranks and a job of one role meet the same troubles, and are compared
// after each. W is the world, H its host, and "+1s" lets that time pass.
func TestJob_RestartsLikeAWorld(t *testing.T) {
	const (
		crash   = "obey, exited W/0 code=1"
		hang    = "obey, +6s, progress W/0 age=6s stall=blocked, +1s, obey"
		missing = "confirm host:H, exited W/0 code=127 failure=no_such_file"
		urgent  = "obey, +1m, upsert urgent shape=3 per=1 exec port=7000 priority=5, obey, stop urgent, obey"
	)
	for name, c := range map[string]struct {
		steps []string
		want  string
	}{
		"crash":           {[]string{crash, "+1s", crash, "+2s", crash}, "Failed in attempt 3, charged 2"},
		"hang":            {[]string{hang, "+1s", hang, "+2s", hang}, "Failed in attempt 3, charged 2"},
		"lost host":       {[]string{crash, "+1s", "obey, at 1m, expire host:H", "obey"}, "Live in attempt 3, charged 1"},
		"drain":           {[]string{crash, "+1s", "obey, drain H, obey"}, "Live in attempt 3, charged 1"},
		"preemption":      {[]string{crash, "+1s", urgent}, "Live in attempt 3, charged 1"},
		"missing program": {[]string{missing, missing, missing}, "Failed in attempt 3, charged 0"},
		"give-up-on":      {[]string{crash, "+1s", "obey, exited W/0 code=64"}, "Failed in attempt 2, charged 1"},
		"time limit":      {[]string{"obey, +40m", crash, "+1s", "obey, +20m, obey"}, "Failed in attempt 2, charged 1"},
		"requeue":         {[]string{"obey, +40m", crash, "+1s", "obey, +20m, obey", "+59m", "+1m, obey"}, "Failed in attempt 3, charged 1"},
		"window":          {[]string{crash, "+1s", crash, "+2s", "obey, +55m, " + crash}, "Restarting in attempt 4, charged 1"},
		"progress":        {[]string{crash, "+1s", crash, "+2s", "obey, progress W/0 step=5, " + crash}, "Restarting in attempt 4, charged 1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			requeue := map[string]string{"requeue": " requeue=1"}[name]
			world := fatesOf(t, "upsert W exec"+requeue, c.steps)
			require.Contains(t, world[len(world)-1], c.want)
			require.Equal(t, world, fatesOf(t, "submit j + r restarts=instead"+requeue, c.steps))
		})
	}
}

// fatesOf creates the world j-r-0 with a command, and describes it after each step.
func fatesOf(t *testing.T, create string, steps []string) (fates []string) {
	s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}}
	s.Manual = true
	setup := "term, set min-run:0s, join host:a slots=1, join host:b slots=1, join host:c slots=1, " + create +
		" shape=1 port=7000 preemptible restart=all max=2 pause=1s window=50m giveup=64 hang=5s time=1h"
	now, host, w := time.Duration(0), "", &musterv1.WorldView{}
	for _, step := range append([]string{setup}, steps...) {
		for line := range strings.SplitSeq(step, ", ") {
			lines := []string{strings.NewReplacer("W", "j-r-0", "H", host).Replace(line)}
			if passed, err := time.ParseDuration(line); err == nil {
				now += passed + time.Millisecond // a timer acts only after its deadline
				lines = []string{"at " + now.String(), "report host:a host:b host:c", "due all"}
			}
			for _, line := range lines {
				_, err := s.line(line)
				require.NoError(t, err, line)
			}
			require.NoError(t, s.roundTrip())
			view, err := s.State.View(&musterv1.ViewRequest{NameContains: "j-r-0", IncludeEnded: true})
			require.NoError(t, err)
			for _, v := range view.Worlds {
				if v.Generation >= w.Generation {
					w = v
				}
			}
			if len(w.Procs) > 0 {
				host = w.Procs[0].Machine
			}
		}
		charged, causes := w.Restarts, []string{w.FirstCause.GetText()}
		for _, j := range s.State.Jobs(fsm.AllRights(), &musterv1.JobsRequest{IncludeEnded: true}).Jobs {
			charged += j.Roles[0].Restarts
			if w.Condition.Status == musterv1.Status_STATUS_FAILED {
				require.Equal(t, w.Condition.Status, j.Condition.Status)
				require.Equal(t, w.FirstCause.Text, j.FirstCause.Text)
			}
		}
		for _, c := range w.EarlierCauses {
			causes = append(causes, c.Text)
		}
		fates = append(fates, fmt.Sprintf("%s in attempt %d, charged %d, paused until %d, causes %q",
			fsm.StatusName(w.Condition.Status), w.Attempt, charged, w.PausedUntilNs, causes))
	}
	return fates
}
