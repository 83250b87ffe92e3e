package daemon

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// inChild runs the rest of a test in a process of its own, since signals and exec affect all of it.
func inChild(t *testing.T, do func()) (output string, err error) {
	if os.Getenv("DAEMON_TEST_CHILD") != "" {
		do()
		os.Exit(0)
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "DAEMON_TEST_CHILD=1")
	text, err := child.CombinedOutput()
	return string(text), err
}

// An agent that replaced itself after SIGQUIT would let "systemctl restart" wait for five minutes.
func TestExec_RefusesAfterARequestToEnd(t *testing.T) {
	for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM} {
		t.Run(s.String(), func(t *testing.T) {
			output, err := inChild(t, func() {
				signals := make(chan os.Signal, 1)
				NotifyEnd(signals, s)
				fmt.Println(errors.Is(Exec("/no/such/binary", nil), syscall.ENOENT))
				_ = syscall.Kill(os.Getpid(), s) // The failure has restored the handler.
				<-signals
				fmt.Println(Exec("/bin/false", nil))
			})
			require.NoError(t, err, output)
			require.Equal(t, "true\n"+ErrEnding.Error()+"\n", output)
		})
	}
}

func TestResetSignals_LeavesNoHandler(t *testing.T) {
	_, err := inChild(t, func() {
		NotifyEnd(make(chan os.Signal, 1), syscall.SIGTERM)
		resetSignals(syscall.SIGTERM)
		_ = syscall.Kill(os.Getpid(), syscall.SIGTERM)
	})
	require.EqualError(t, err, "signal: terminated")
}
