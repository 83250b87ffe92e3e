package keeper

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/testing/need"
)

// trainer notes each signal in $DIR/heard, and runs until there is a file $DIR/end.
const trainer = `sh -c 'for s in TERM USR1 USR2; do trap "echo $s >>$DIR/heard" $s; done; echo up >$DIR/up
while [ ! -e $DIR/end ]; do sleep 0.02; done; exit 0'`

// heardOnly checks that the trainer gets one signal, and no other one when its script has ended.
func (s *script) heardOnly(want string, status Status) {
	s.t.Helper()
	require.Equal(s.t, want, s.file("heard"))
	require.Eventually(s.t, func() bool { return !runs(status.Program) }, patience, 5*time.Millisecond)
	s.StopNow(patience)
	time.Sleep(4 * broadcastDelay) // a second signal would come by then
	s.touch("end")
	s.end()
	require.Equal(s.t, want, s.file("heard"))
}

func TestStop_ChildrenGetTheSignalOnce(t *testing.T) {
	need.RealTime(t) // signals of outsiders count for a window of time
	const dies, traps = trainer + " & wait", "trap 'exit 3' TERM USR1; " + trainer + " & wait"
	const fails = trainer + " & until [ -e $DIR/fail ]; do sleep 0.02; done"
	stop := func(s *script) { s.StopNow(patience) }
	pass := func(s *script) { s.Signal(s.spec.StopSignal) }
	broadcast := func(s *script) {
		require.NoError(s.t, unix.Kill(s.status().Keeper, s.spec.StopSignal))
		time.Sleep(2 * broadcastDelay) // the keeper must notice it first, also on a busy machine
		require.NoError(s.t, unix.Kill(-s.status().Program, s.spec.StopSignal))
		s.StopNow(patience)
	}
	for name, c := range map[string]struct {
		text  string
		group bool
		act   func(*script)
	}{
		"a script that dies":                {dies, false, stop},
		"a script that exits":               {traps, false, stop},
		"in another group":                  {"setsid " + dies, false, stop},
		"with all processes":                {traps, false, broadcast},
		"group, a script that dies":         {dies, true, stop},
		"group, a script that exits":        {traps, true, stop},
		"group, in another group":           {"setsid " + dies, true, stop},
		"group, with all processes":         {traps, true, broadcast},
		"group, passed on":                  {dies, true, pass},
		"group, a script that ends earlier": {fails, true, func(s *script) { s.touch("fail") }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := run(t, c.text, func(s *Spec) { s.SignalGroup, s.StopSignal = c.group, syscall.SIGUSR1 })
			s.file("up")
			status := s.status()
			c.act(s)
			s.heardOnly("USR1", status)
		})
	}
}

// The script runs its trap only when the trainer has ended.
func TestStop_BehindATrap(t *testing.T) {
	t.Parallel()
	s := run(t, `trap : USR2; trap 'exit 3' TERM; `+trainer+`; true`, func(s *Spec) { s.SignalGroup = true })
	s.file("up")
	s.Signal(syscall.SIGUSR2)
	require.Equal(t, "USR2", s.file("heard"))
	s.StopNow(patience)
	require.Eventually(t, func() bool { return s.file("heard") == "USR2\nTERM" }, patience, 5*time.Millisecond)
	s.touch("end")
	require.EqualValues(t, 3, s.end().Code)
}

func TestStop_ChildrenThatGoOnAreKilled(t *testing.T) {
	need.RealTime(t) // proc.KillTimeout bounds the wait for the killed
	for name, signal := range map[string]syscall.Signal{"ignored after &": syscall.SIGINT, "only a checkpoint": syscall.SIGUSR1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := run(t, trainer+" & echo $! >$DIR/child; wait", func(s *Spec) { s.StopSignal = signal })
			s.file("up")
			child := s.pid("child")
			s.StopNow(500 * time.Millisecond)
			require.Empty(t, s.end().Left)
			require.False(t, runs(child))
		})
	}
}
