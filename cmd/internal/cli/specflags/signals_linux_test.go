package specflags

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func TestParseSignal_HasTheNumbersOfLinux(t *testing.T) {
	for n := 1; n < 32; n++ {
		require.EqualValues(t, n, ParseSignal(unix.SignalName(unix.Signal(n))))
		require.EqualValues(t, n, ParseSignal(strconv.Itoa(n)))
	}
	for _, unknown := range []string{"", "0", "32", "SIG", "INFO"} {
		require.Zero(t, ParseSignal(unknown), unknown)
	}
}
