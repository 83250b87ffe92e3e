package keeper

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// A process inherits its session keyring, and may read all keys in it, whoever owns them. So a
// program of another user gets a new keyring. Root owns the new keyring, since a user's default
// quota of 200 keys would limit the number of their ranks.

// agentsKeyring is the session keyring with which the keeper was started; 0 until it is needed.
var agentsKeyring int

// joinKeyring gives this thread an empty session keyring until leave is called.
func joinKeyring() (leave func(), err error) {
	// A thread cannot rejoin its former keyring. So the agent's keyring is linked into the thread
	// keyring, which no program inherits. leave links it back, for later programs of the agent's user.
	linkAgentsKeyring(unix.KEY_SPEC_THREAD_KEYRING)
	switch err := replaceKeyring(); err {
	case nil:
	case unix.ENOSYS, unix.EPERM: // the program cannot use keyrings either, as in most containers
		return func() {}, nil
	default:
		return nil, machineError{fmt.Errorf("create its keyring: %w; check the limits in /proc/sys/kernel/keys", err)}
	}
	return func() {
		if replaceKeyring() != nil {
			stranded = true // the keeper then takes no other program
			return
		}
		linkAgentsKeyring(unix.KEY_SPEC_SESSION_KEYRING)
	}, nil
}

func replaceKeyring() error {
	_, err := unix.KeyctlInt(unix.KEYCTL_JOIN_SESSION_KEYRING, 0, 0, 0, 0) // without a name, no other process can join it
	return err
}

func linkAgentsKeyring(into int) {
	if agentsKeyring == 0 {
		agentsKeyring, _ = unix.KeyctlGetKeyringID(unix.KEY_SPEC_SESSION_KEYRING, false)
	}
	if agentsKeyring > 0 {
		_, _ = unix.KeyctlInt(unix.KEYCTL_LINK, agentsKeyring, into, 0, 0)
	}
}
