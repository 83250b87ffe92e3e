package keeper

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func withChannel(s *Spec) { s.Channel = true }

func TestChannel_CarriesNoticesAndTheReasonOfAStop(t *testing.T) {
	s := run(t, `trap '' TERM; touch "$DIR/ready"; dd count=2 status=none <&3`, withChannel)
	s.awaitStart()
	awaitReady(s)
	s.Tell([]byte("notice "))
	s.Stop(patience, "the host leaves")
	s.end()
	log, _ := os.ReadFile(s.spec.Log)
	require.Equal(t, `notice {"Stop":"the host leaves"}`, string(log))
}

func awaitReady(s *script) {
	ready := filepath.Join(filepath.Dir(s.spec.Log), "ready")
	require.Eventually(s.t, func() bool { return unix.Access(ready, unix.F_OK) == nil }, patience, 5*time.Millisecond)
}

func TestChannel_ReportsOutliveAKilledProgram(t *testing.T) {
	for isExplained, want := range map[bool]string{false: `\Ahalf\n\[muster: stopped at \S+: for \*\*\*\]\n\z`, true: `\Ahalf\z`} {
		path := filepath.Join(t.TempDir(), "out")
		report, _ := json.Marshal(Report{EndingFile: []byte(path), StopIsExplained: isExplained, Cancelled: true, WriteError: "full"})
		text := fmt.Sprintf(`printf half >%s; echo junk >&3; echo '%s' >&3; touch "$DIR/ready"; exec sleep 600`, path, report)
		s := run(t, text, withChannel, func(s *Spec) { s.Secrets = Strings{"hunter2"} })
		s.awaitStart()
		awaitReady(s)
		s.Tell([]byte("never read"))
		s.Explain("for hunter2")
		s.Kill()
		status := s.end()
		require.True(t, status.Cancelled)
		require.Equal(t, "full", status.LogFileError)
		written, _ := os.ReadFile(path)
		require.Regexp(t, want, string(written))
	}
}

func TestChannel_MemoryIsNamedEvenAfterAStop(t *testing.T) {
	c, err := newChannel()
	require.NoError(t, err)
	c.endingFile, c.stopIsExplained = filepath.Join(t.TempDir(), "out"), true
	k := &process{channel: c}
	go k.serveChannel(c)
	k.closeChannel("out of memory: raise --memory", "canceled")
	written, _ := os.ReadFile(c.endingFile)
	require.Regexp(t, `\A\[muster: stopped at \S+: out of memory: raise --mem\]\n\z`, string(written))
}

func TestStarter_DropsAKeeperThatWasChanged(t *testing.T) {
	var s Starter
	require.NoError(t, s.Prepare(0))
	defer s.Release()
	for change, isReusable := range map[string]bool{
		"true":                             true,
		"renice -n 19 -p $t":               false,
		"chrt --batch -p 0 $t":             false,
		"ionice -c 3 -p $t":                false,
		"prlimit --cpu=999: -p $t":         false,
		"echo 999 >/proc/$t/oom_score_adj": false,
	} {
		// The program waits for a signal, since a keeper restores some settings just after the start.
		text := "trap 'for t in $(ls /proc/$PPID/task); do " + change + "; done; exit' USR1; touch ready; while sleep 0.01; do :; done"
		dir := t.TempDir()
		spec := Spec{
			Program: "sh", Args: []string{"-c", text}, Env: os.Environ(), WorkingDirectory: dir, Log: filepath.Join(dir, "log"),
			Ulimits: &Ulimits{OpenFiles: new(uint64(200))},
		}
		p, err := s.Start(spec, "MUSTER_RUN=changed", nil)
		require.NoError(t, err)
		status, err := p.Wait(func() {
			awaitReady(&script{t: t, spec: spec})
			p.Signal(syscall.SIGUSR1)
		})
		p.Close()
		require.NoError(t, err)
		require.Equal(t, isReusable, status.Reusable, change)
	}
}

func TestForBatchScript(t *testing.T) {
	require.Equal(t, "full; raise '#MUSTER --max-processes'", ForBatchScript("full; raise --max-processes"))
	const quoted = "rank 1 exited with code 2: raise --memory"
	require.Equal(t, quoted, ForBatchScript(quoted))
}
