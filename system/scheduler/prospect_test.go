package scheduler_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A victim has room for two. One half goes to its preemptor, and "heavy" waits for the other half.
// Meanwhile a world of a team with less usage arrives, and must find room of its own.
func TestProspect_IsNotLostToLaterWorlds(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a", "b", "c", "d", "e", "f")
	p.SetTeam("borrows", quota(0))
	p.SetTeam("heavy", quota(2))
	p.SetTeam("light", quota(10))
	p.use(team("heavy"), 2, time.Hour)
	p.fill(6, 2, team("borrows"))
	p.Run(minRun)
	for i := range 6 {
		p.Save(fmt.Sprint("low-", i)) // as a victim it may now wait for its next save
	}

	p.create("preempts", 1, team("light"))
	p.create("heavy", 1, team("heavy"))
	p.Run(preemptWait / 2)
	promised := p.startsIn("heavy")
	p.create("later", 1, team("light"))
	require.Equal(t, promised, p.startsIn("heavy"))

	require.Len(t, p.victims(func() { p.Run(preemptWait/2 + time.Second) }), 1)
	require.True(t, p.Runs("heavy"))
	require.False(t, p.Runs("later"))

	require.Len(t, p.victims(func() { p.Run(preemptWait / 2) }), 1)
	require.True(t, p.Runs("later"))
}

// "large" has reserved a and b. "small" comes after it, and waits for the borrower on c.
func TestProspect_OvertakesNoReservation(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a,model=new", "b,model=new", "c")
	p.SetTeam("borrows", quota(0))
	p.SetTeam("owns", quota(10))
	p.create("ends-first", 2, on("model=new"), limit(time.Hour))
	p.create("ends-next", 2, on("model=new"), limit(time.Hour))
	p.fill(1, 2, team("borrows"))
	p.create("large", 4, team("owns"), on("model=new"))
	p.create("small", 2, team("owns"))
	require.Contains(t, p.Result.Why(p.position("small")), "min-run still protects")

	p.Exit("ends-first", 0)
	require.Equal(t, []string{"large", "small"}, p.queue())
	p.Exit("ends-next", 0)
	p.has("large", "a:2 b:2")
}

// "large" only waits for its quota. "small" would end in time for it if it started at once, but
// min-run protects its victim.
func TestProspect_OvertakesNoReservationInItsTeam(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(2, 2, "a,model=old", "b,model=old").hosts(4, 4, "c,model=new")
	p.SetTeam("borrows", quota(0))
	p.SetTeam("owns", quota(4))
	p.create("runs", 2, team("owns"), on("model=old"), limit(time.Hour))
	p.fill(1, 2, team("borrows"), on("model=old"))
	p.create("large", 4, team("owns"), on("model=new"))
	p.create("small", 2, team("owns"), on("model=old"), limit(58*time.Minute))
	require.Contains(t, p.Result.Why(p.position("small")), "min-run still protects")

	p.Run(time.Hour + time.Minute)
	require.True(t, p.Runs("large"))
}

// "train" has lost b, and waits for c. It stays before "later", so it must not grow in its turn.
func TestProspect_LetsNoReplacementGrow(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(1, 1, "a", "b")
	p.SetTeam("borrows", quota(0))
	p.SetTeam("vision", quota(4))
	p.SetTeam("audio", quota(4))
	p.elastic("train", 2, 4, perHost(1), asAnn)
	p.Run(time.Hour)
	p.Manual = true
	p.hosts(1, 1, "c").fill(1, 1, team("borrows"))
	p.Manual = false
	p.Settle()
	p.RemoveHost("b")
	p.create("later", 1, gpus(1), team("audio"))
	require.Contains(t, p.Result.Why(p.position("train")), "min-run still protects")

	p.Manual = true
	p.hosts(1, 1, "d", "e")
	p.Manual = false
	p.Settle()
	require.Len(t, p.World("train").Places, 2)
	require.True(t, p.Runs("later"))
}
