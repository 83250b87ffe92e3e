package keeper

import (
	"io/fs"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// A user's file system can answer a lookup or an exec with any error.
func TestFault_NoErrorOfAPathIsTheMachines(t *testing.T) {
	t.Parallel()
	for _, errno := range []syscall.Errno{unix.EIO, unix.ESTALE, unix.ENOTCONN, unix.ENOSPC, unix.ENOMEM, unix.EAGAIN, unix.EMFILE, unix.ENFILE} {
		require.False(t, isMachineError(&fs.PathError{Op: "stat", Path: "/home/ann", Err: errno}), errno)
		_, err := forkInside(nil, &syscall.SysProcAttr{}, func() (int, error) { return 0, errno })
		require.ErrorIs(t, err, errno)
		require.False(t, isMachineError(err), errno)
	}
}

func TestKeyring_IsNewForEachStartOfAUser(t *testing.T) {
	agentsKeyring = 0
	runtime.LockOSThread() // the thread ends with the test, and so do its keyrings
	if err := replaceKeyring(); err != nil {
		t.Skip("run it outside a container that forbids keyrings:", err)
	}
	// start adds a key as a program would, and returns those that it has found.
	start := func(name string, user *syscall.Credential) (found []string) {
		_, err := forkInside(nil, &syscall.SysProcAttr{Credential: user}, func() (int, error) {
			for _, key := range []string{"agent", "ann", "bob"} {
				if _, err := unix.KeyctlSearch(unix.KEY_SPEC_SESSION_KEYRING, "user", key, 0); err == nil {
					found = append(found, key)
				}
			}
			return unix.AddKey("user", name, []byte("ticket"), unix.KEY_SPEC_SESSION_KEYRING)
		})
		require.NoError(t, err)
		return found
	}
	start("agent", nil)
	require.Empty(t, start("ann", &syscall.Credential{Uid: 1}))
	require.Empty(t, start("bob", &syscall.Credential{Uid: 2}))
	require.Equal(t, []string{"agent"}, start("agent", nil))
}
