package process

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

var tortureSeed = flag.Uint64("seed", 0, "the seed of the faults of the torture tests; 0 draws one")

// drawSeed returns the seed of a torture test, and prints it.
func drawSeed(t *testing.T) uint64 {
	seed := cmp.Or(*tortureSeed, rand.Uint64())
	t.Logf("seed %d", seed)
	return seed
}

// TestTorture runs twenty worlds of eight programs each on a pool of eight hosts, which has room
// for four worlds at a time. Meanwhile it kills the leader every three seconds, and an agent every
// second. Every fourth world fails once, and starts again. Each rank of each attempt must run
// exactly once, and all worlds must complete. "make torture" runs it.
//
// An agent is started again at once, with its state directory. If it stayed away for longer than
// its lease, other hosts could get the ranks that it had not begun.
func TestTorture(t *testing.T) {
	need.Long(t, "torture")
	t.Parallel()
	const worlds, ranks, hosts = 20, 8, 8
	const program = `echo begin $MUSTER_ATTEMPT >>$DIR/$RANK
		if [ $((SEED % 4)).$MUSTER_ATTEMPT = 0.1 ]; then
			[ $RANK = 3 ] || exec sleep 1000
			until [ $(cat $DIR/? | wc -l) -ge $WORLD_SIZE ]; do sleep 0.2; done
			exit 1
		fi
		sleep $((5 + (3 * RANK + 7 * SEED) % 8)); echo end >>$DIR/$RANK`
	const limit = 5 * time.Minute
	random := rand.New(rand.NewPCG(drawSeed(t), 0))
	c := NewIn(t, DiskDir(t), "--lease", "10s", "--election-timeout", "1s") // a busy machine can take 200 ms to store a vote
	var agents []*Program
	var dirs []hostDir
	for i := range hosts {
		agent, dir := startHost(t, c, fmt.Sprint("machine-", i), "--slots", "4")
		agents, dirs = append(agents, agent), append(dirs, dir)
	}
	results := t.TempDir()
	var running sync.WaitGroup
	for i := range worlds {
		running.Go(func() {
			time.Sleep(time.Duration(i) * 1310 * time.Millisecond) // at another time after each kill
			world, dir := fmt.Sprint("w", i), filepath.Join(results, strconv.Itoa(i))
			assert.NoError(t, os.Mkdir(dir, 0o700))
			code, _, errs := c.Muster("world", "create", world, "--procs", strconv.Itoa(ranks), "--procs-per-host", "2",
				"--restart", "all", "--timeout", "50s", "--env", "DIR="+dir, "--env", fmt.Sprint("SEED=", i), "--", "sh", "-c", program)
			assert.Zero(t, code, errs)
			code, out := 4, "" // as after a timeout
			for began := time.Now(); code == 4 && time.Since(began) < limit; {
				code, out, errs = c.Muster("world", "wait", world, "--for", "completed", "--timeout", "30s")
			}
			assert.Zero(t, code, "%s%s", out, errs)
		})
	}
	completed := make(chan struct{})
	go func() { running.Wait(); close(completed) }()

	leaders, killed := 0, 0
	for tick, second := time.NewTicker(time.Second), 0; ; second++ {
		select {
		case <-completed:
		case <-tick.C:
			if second%3 == 0 {
				leader := c.Leader()
				leader.Kill()
				leader.Start()
				leaders++
			}
			agent := agents[random.IntN(hosts)]
			// SIGHUP would kill an agent that has only just started.
			if random.IntN(4) == 0 && strings.Contains(agent.Log()[agent.from:], " joined: ") {
				agent.from = len(agent.Log())
				agent.Signal(syscall.SIGHUP) // it replaces itself
			} else {
				agent.Kill()
				agent.Again()
			}
			killed++
			continue
		}
		tick.Stop()
		break
	}
	t.Logf("the leader was killed %d times, and agents %d times", leaders, killed)
	require.GreaterOrEqual(t, leaders, 10)
	for world := range worlds {
		want := "begin 1\nend\n"
		if world%4 == 0 {
			want = "begin 1\nbegin 2\nend\n"
		}
		for rank := range ranks {
			text, err := os.ReadFile(filepath.Join(results, strconv.Itoa(world), strconv.Itoa(rank)))
			assert.NoError(t, err)
			assert.Equal(t, want, string(text), "w%d/%d has not run exactly once", world, rank)
		}
	}
	c.WaitReady()
	c.joined(agents...)
	for i, agent := range agents {
		require.Zero(t, agent.Stop())
		left, err := os.ReadDir(filepath.Join(string(dirs[i]), "ranks"))
		require.NoError(t, err)
		require.Empty(t, left, "agent %d keeps ranks that have ended", i)
	}
	c.RequireConverged()
}
