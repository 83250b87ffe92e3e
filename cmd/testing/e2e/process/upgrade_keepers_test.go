package process

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// A keeper runs as long as its program, through any number of upgrades. So an agent must take over
// the keepers of all releases, even of those whose agents the servers refuse. "make
// test-old-keepers" runs the tests named TestUpgrade_OldKeepers… with each of those releases.

// TestUpgrade_OldKeepersAreTakenOver: the programs keep their process ids and their output, get
// signals, and end with their exit codes.
func TestUpgrade_OldKeepersAreTakenOver(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := oldRelease(t)
	const script = `trap 'echo signal in $$' USR1; trap 'echo stopped in $$; exit' TERM
echo started as $$; echo $PPID $$ >$DIR/pids
until [ -e $DIR/end ]; do sleep 0.1; done; echo failed in $$; exit 17`
	for _, way := range []string{"reload", "crash"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			c := releasedServer(t, old, longLease...)
			agent := startInstalledAgent(t, c, old, "machine-a", "--slots", "4")
			dirs, ids := map[string]string{}, map[string][]int{}
			for _, world := range []string{"stopped", "later", "meanwhile"} {
				dirs[world] = c.create(t, world, 1, script, "--grace", "20s")
				c.wait(t, 0, world, "live")
				ids[world] = pids(t, c, dirs[world], 2)
			}
			c.upgradeAtOnce()
			if way == "reload" {
				touch(t, dirs["meanwhile"], "end")
				agent.reload(Binary(t))
			} else {
				agent.Kill()
				touch(t, dirs["meanwhile"], "end")
				requireGone(t, c, ids["meanwhile"][1:])
				agent.install(Binary(t))
				agent.Again()
				c.joined(agent.Program)
			}
			c.awaitSession("later")
			output := func(world string) string {
				return strings.ReplaceAll(c.must("logs", world+"/0"), strconv.Itoa(ids[world][1]), "PID")
			}
			for _, world := range []string{"stopped", "later"} {
				require.True(t, alive(ids[world][0]), "the old keeper has ended")
				c.succeeds("world", "signal", world, "USR1")
				c.Eventually("the signal", func() bool { return strings.Contains(output(world), "signal") })
			}
			c.succeeds("world", "stop", "stopped", "--wait", "--timeout", "30s")
			require.Equal(t, "started as PID\nsignal in PID\nstopped in PID", output("stopped"))
			touch(t, dirs["later"], "end")
			for world, want := range map[string]string{"later": "signal in PID\nfailed in PID", "meanwhile": "failed in PID"} {
				require.Contains(t, c.wait(t, 1, world, "completed"), "exited with code 17")
				require.Equal(t, "started as PID\n"+want, output(world))
			}
			c.create(t, "next", 4, "true")
			c.wait(t, 0, "next", "completed")
			require.Zero(t, agent.Stop())
			requireGone(t, c, slices.Concat(ids["stopped"], ids["later"], ids["meanwhile"]))
		})
	}
}

// TestUpgrade_OldKeepersLoseTheirStateDirectory: the keeper of the release runs out its --keep.
func TestUpgrade_OldKeepersLoseTheirStateDirectory(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	old := oldRelease(t)
	for name, emptied := range map[string]bool{"new": false, "emptied": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, state := releasedServer(t, old, "--lease", "4s"), t.TempDir()
			flags := slices.Concat(withDevice, []string{"--state-dir", state, "--keep", "5s", "--take-over=" + strconv.FormatBool(!emptied)})
			first := startBinary(t, old, "a", append([]string{"host", "--servers", c.Addresses(), "--machine", "a"}, flags...)...)
			_, pid := runOnDevice(t, c, "old")
			queueAfter(t, c, pid)
			first.Kill()
			c.upgradeAtOnce()
			if emptied {
				require.NoError(t, os.RemoveAll(state))
			} else {
				flags = append(flags, "--state-dir", t.TempDir())
			}
			second, _ := startHost(t, c, "a", flags...)
			c.wait(t, 0, "next", "completed")
			require.Zero(t, second.Stop())
		})
	}
}
