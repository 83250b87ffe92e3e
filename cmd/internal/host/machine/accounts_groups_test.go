package machine

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLocalAccount_HasTheGroupsOfTheNameService(t *testing.T) {
	// Virtual time stands still while a command runs, so no timeout can expire.
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		local, err := LocalAccount(t.Context(), "root")
		require.NoError(t, err, "a machine without id has only its files")
		var known account
		groups := func(id string) []uint32 {
			require.NoError(t, os.WriteFile(filepath.Join(dir, "id"), []byte("#!/bin/sh\n"+id), 0o700))
			known.record(LocalAccount(t.Context(), "root"))
			require.NoError(t, known.err)
			return known.user.Groups
		}
		require.Equal(t, local.Groups, groups("exit 1"))
		require.Equal(t, []uint32{0, 70100}, groups("echo 0 70100"))
		require.Equal(t, []uint32{0, 70100}, groups("exit 1"), "the last answer outlasts an outage")
		require.Equal(t, []uint32{0}, groups("echo 0"))
	})
}

func TestAccounts_ShareASlowLookupThatItsCallerHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		lookups := 0
		c := &Accounts{LookUp: func(ctx context.Context, name string) (*User, error) {
			lookups++
			time.Sleep(accountTimeout)
			return &User{Name: name}, ctx.Err()
		}}
		stopped, stop := context.WithCancel(t.Context())
		stop()
		_, err := c.Refresh(stopped, "ann")
		require.ErrorIs(t, err, context.Canceled)
		for range 2 {
			_, err = c.Refresh(t.Context(), "ann")
			require.NoError(t, err)
			time.Sleep(2 * accountValid)
		}
		require.Equal(t, 1, lookups)
	})
}
