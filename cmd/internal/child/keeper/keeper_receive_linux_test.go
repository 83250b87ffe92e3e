package keeper

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func TestReceive_RefusesASpecWithoutFiles(t *testing.T) {
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	require.NoError(t, err)
	agent, keeper := os.NewFile(uintptr(ends[0]), "agent"), os.NewFile(uintptr(ends[1]), "keeper")
	defer agent.Close()
	defer keeper.Close()
	message, err := encodeSpec(Spec{})
	require.NoError(t, err)
	_, err = agent.Write(message)
	require.NoError(t, err)

	_, _, err = receive(keeper)
	require.EqualError(t, err, "a spec came with 0 lists of files instead of one")
}
