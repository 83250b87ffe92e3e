package agent

import (
	"context"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// An outage is the fault of the host, and `muster run` needs no account.
func TestUserOf_WithoutADirectoryService(t *testing.T) {
	all, order := &users{state: statedir.None()}, &musterv1.SpawnOrder{UnixUser: "ann"}
	all.accounts.LookUp = func(context.Context, string) (*machine.User, error) { return nil, machine.ErrNoAnswer }
	_, err := all.ofOrder(order)
	require.ErrorAs(t, err, &unwellError{})

	all.ownOnly = true
	u, err := all.ofOrder(order)
	require.NoError(t, err)
	require.Nil(t, u)
	require.Contains(t, all.features(), "unix-users")
}

// An agent of root takes any user, and another agent only its own.
func TestUserOf_DependsOnTheAgent(t *testing.T) {
	own := uint32(os.Geteuid())
	all := &users{state: statedir.None()}
	all.accounts.LookUp = func(_ context.Context, name string) (*machine.User, error) {
		return &machine.User{Name: name, Credential: syscall.Credential{Uid: own + map[string]uint32{"other": 1}[name]}}, nil
	}
	u, err := all.ofOrder(&musterv1.SpawnOrder{UnixUser: "same"})
	require.NoError(t, err)
	require.Nil(t, u)

	u, err = all.ofOrder(&musterv1.SpawnOrder{UnixUser: "other"})
	_, asRoot := all.ofOrder(&musterv1.SpawnOrder{Unprivileged: true})
	if own == 0 {
		require.NoError(t, err)
		require.Equal(t, "other", u.Name)
		require.ErrorContains(t, asRoot, "would run it as root")
		require.Empty(t, all.features())
		return
	}
	require.ErrorIs(t, err, client.ErrNoUser)
	require.NoError(t, asRoot)
	require.Equal(t, []string{"unix-users", "unprivileged"}, all.features())
}
