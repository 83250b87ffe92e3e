package fsm_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// Random jobs, each of which fits the pool alone, all complete although the pool shrinks.
func TestJobs_NeverWaitForEachOtherForEver(t *testing.T) {
	t.Parallel()
	for seed := uint64(1360); seed < 1400; seed++ { // in 1382 a trainer loses both stores
		rng := rand.New(rand.NewPCG(seed, 0))
		s := &script{Machine: fsmtest.NewMachine(), present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}}
		s.Manual = true
		var played strings.Builder
		do := func(format string, args ...any) string {
			fmt.Fprintf(&played, format+"\n", args...)
			printed, err := s.line(fmt.Sprintf(format, args...))
			require.NoError(t, err, "%s", &played)
			return printed
		}
		do("term")
		do("quiet set reserve-after:2s")
		do("quiet join host:a slots=3 ; join host:b slots=3 ; join host:c slots=%d", 1+rng.IntN(6))
		jobs := 2 + rng.IntN(4)
		for j := range jobs {
			after := []string{"", "after=store:live", "after=prepare:completed", "after=prepare:completed,store:live"}
			do("quiet submit j%d primary=trainer + store restart=all replicas=%d min=1 + prepare restart=all + trainer restart=all shape=3 per=%d %s",
				j, 1+rng.IntN(2), 1+2*rng.IntN(2), after[rng.IntN(len(after))])
		}
		for second, drainAt := 0, rng.IntN(6); len(poolWorlds(s.State)) > 0; second++ {
			if second == 200 {
				t.Fatalf("seed %d: the jobs do not end:\n%s%s", seed, do("worlds"), do("queue"))
			}
			if do("at %ds", second); second == drainAt {
				do("quiet drain c")
			}
			do("quiet tick")
			do("quiet obey")
			for _, w := range poolWorlds(s.State) {
				if rec := w.Record; canComplete(s.State, rec) && rng.IntN(3) == 0 {
					for rank := range fsm.Size(rec.Spec) {
						do("quiet exited %s/%d", rec.World, rank)
					}
				}
			}
			require.NoError(t, s.State.Check())
		}
		require.Equal(t, jobs, strings.Count(do("jobs"), "Completed: trainer completed"), "seed %d", seed)
	}
}

// canComplete reports whether a world runs that is no store. A trainer needs a store that runs.
func canComplete(s *fsm.State, w *musterv1.WorldRecord) bool {
	isLive := func(name string) bool {
		now, _ := s.PoolWorld(s.Generation(name))
		return now.Record.GetCondition().GetStatus() == musterv1.Status_STATUS_LIVE
	}
	hasStore := isLive(w.Replica.Job+"-store-0") || isLive(w.Replica.Job+"-store-1")
	return isLive(w.World) && (w.Replica.Role == "prepare" || w.Replica.Role == "trainer" && hasStore)
}
