package agent

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

// notify replaces the notices of the host.
func (l *leader) notify(runs ...*musterv1.Notices_Notice) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Notices{Notices: &musterv1.Notices{Host: theHost, Runs: runs}}})
}

// A script sees a preemption come and go, and gets each warning once.
func TestNotices_ReachTheProgram(t *testing.T) {
	need.RealTime(t) // the agent has a lease and timeouts
	t.Run("with a state directory", func(t *testing.T) { testNotices(t, openStateDir(t)) })
	t.Run("without one", func(t *testing.T) { testNotices(t, statedir.None()) })
}

func testNotices(t *testing.T, state *statedir.Dir) {
	log := filepath.Join(t.TempDir(), "log")
	l, _ := startAgent(t, state, nil, `exec >`+log+`; trap 'echo USR1' USR1; trap 'echo USR2' USR2; echo ready
		until [ -e "$MUSTER_PREEMPTED" ]; do sleep 0.01; done; echo "until $(cat $MUSTER_PREEMPTED)"
		echo 7 save >$MUSTER_PROGRESS; while [ -e "$MUSTER_PREEMPTED" ]; do sleep 0.01; done; echo withdrawn
		while :; do sleep 0.01; done`)
	var text []byte
	await := func(want string) {
		require.Eventually(t, func() bool {
			text, _ = os.ReadFile(log)
			return strings.Contains(string(text), want)
		}, patience, 5*time.Millisecond, want)
	}
	await("ready")
	warning := &musterv1.Notices_Notice{Order: 1, Warning: 50, WarnSignal: uint32(syscall.SIGUSR1)}
	l.notify(warning)
	await("USR1")
	earliest := time.Now().Add(time.Hour).Unix()
	l.notify(&musterv1.Notices_Notice{
		Order: 1, Warning: 50, WarnSignal: warning.WarnSignal, Preempted: true, PreemptedInNs: int64(time.Hour),
	})
	l.await(t, 0, func(r *musterv1.RankProgress) bool { return r.Phase == "save" && r.SavedAgeNs == nil })
	l.notify()
	await("withdrawn")
	l.notify(warning)
	l.notify(&musterv1.Notices_Notice{Order: 1, Warning: 60, WarnSignal: uint32(syscall.SIGUSR2)})
	await("USR2")
	words := strings.Fields(string(text))
	require.Equal(t, []string{"ready", "USR1", "until", words[3], "withdrawn", "USR2"}, words)
	deadline, err := strconv.ParseInt(words[3], 10, 64)
	require.NoError(t, err)
	require.GreaterOrEqual(t, deadline, earliest)
	require.LessOrEqual(t, deadline, time.Now().Add(time.Hour).Unix())
}

func TestSaves_Update(t *testing.T) {
	t.Parallel()
	path, began := filepath.Join(t.TempDir(), "progress"), time.Now().Truncate(time.Second)
	at := func(seconds int) time.Time { return began.Add(time.Duration(seconds) * time.Second) }
	count := func(saves, seconds int) {
		require.NoError(t, os.WriteFile(path+savesSuffix, make([]byte, saves), 0o600))
		require.NoError(t, os.Chtimes(path+savesSuffix, at(seconds), at(seconds)))
	}
	var s saves
	require.False(t, s.update(machine.Local(), path, false, at(1)))
	require.True(t, s.update(machine.Local(), path, true, at(2)))
	require.WithinDuration(t, at(1), s.ended, 0, "it was last seen saving then")

	count(0, 3)
	require.False(t, s.update(machine.Local(), path, true, at(4)), "a phase within the save of an SDK")
	count(2, 5)
	require.True(t, s.update(machine.Local(), path, false, at(6)), "saves between two polls")
	require.WithinDuration(t, at(5), s.ended, 0)
	require.False(t, s.update(machine.Local(), path, false, at(7)))

	s.preempted = true
	count(3, 6)
	require.True(t, s.update(machine.Local(), path, false, at(8)))
	require.WithinDuration(t, at(8), s.ended, 0, "the clock of the file system may lag")
}
