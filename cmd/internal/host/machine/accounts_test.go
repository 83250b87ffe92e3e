package machine

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAccount_OfADirectoryService(t *testing.T) {
	dir := t.TempDir()
	for name, script := range map[string]string{
		"getent": `case $3 in
			remote-ann) echo remote-ann:*:70001:70000:Ann:/net/ann:/bin/sh ;;
			passwd) case $5 in remote-service) ;; remote-unsure) exit 9 ;; *) exit 2 ;; esac ;; # -s systemd
			remote-student|remote-service|remote-unsure) echo $3:*:62000:62000:::/bin/sh ;;
			remote-root) echo remote-root:*:0:0:::/bin/sh ;;
			remote-none) echo remote-none:*:4294967295:1:::/bin/sh ;;
			remote-short) echo remote-short:70002 ;;
			remote-broken) exit 1 ;;
			remote-slow) exec /bin/sleep 1000 ;;
			*) exit 2 ;;
		esac`,
		"id": "echo 70000 70100",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
	}
	t.Setenv("PATH", dir)
	// Virtual time stands still while a command runs, so no timeout can expire.
	synctest.Test(t, func(t *testing.T) {
		u, err := lookUpAccount(t.Context(), "remote-ann")
		require.NoError(t, err)
		require.Equal(t, &User{Name: "remote-ann", Home: "/net/ann", Credential: syscall.Credential{Uid: 70001, Gid: 70000, Groups: []uint32{70000, 70100}}}, u)
		_, err = lookUpAccount(t.Context(), "remote-student")
		require.NoError(t, err, "a person in the range of dynamic users")
		for name, want := range map[string]string{
			"remote-service": "system user", "remote-unsure": ErrNoAnswer.Error(),
			"root": "system user", "remote-root": "system user", "remote-none": "invalid id", "remote-short": "2 fields",
			"remote-broken": ErrNoAnswer.Error(), "remote-other": "there is no user remote-other",
		} {
			_, err := lookUpAccount(t.Context(), name)
			require.ErrorContains(t, err, want, name)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := lookUpAccount(ctx, "remote-slow")
	require.ErrorIs(t, err, ErrNoAnswer)
}

func TestAccount_SystemUsers(t *testing.T) {
	for defs, want := range map[string]map[uint32]bool{
		"":                               {0: true, 999: true, 1000: false, 61184: false, 65535: true, NobodyID: true, 1 << 16: false, 1<<32 - 2: true},
		"# UID_MIN 1\nUID_MIN\t\t 500\n": {499: true, 500: false},
		"SYS_UID_MIN 100\nUID_MIN x\n":   {999: true},
		"UID_MIN 0":                      {0: true, 1: false},
	} {
		for uid, isSystem := range want {
			require.Equal(t, isSystem, isSystemUser(uid, defs), "%d with %q", uid, defs)
		}
	}
}

// A slow lookup holds up no other user. An outage keeps the last answer, and a removal does for a
// while.
func TestAccounts_ShareAndKeepAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failure error
		lookups := 0
		c := &Accounts{LookUp: func(_ context.Context, name string) (*User, error) {
			if name == "slow" {
				time.Sleep(accountTimeout)
				return nil, ErrNoAnswer
			}
			if lookups++; failure != nil {
				return nil, failure
			}
			return &User{Name: name}, nil
		}}
		refresh := func(name string) error {
			_, err := c.Refresh(t.Context(), name)
			return err
		}
		slow, began := make(chan error), time.Now()
		go func() { slow <- refresh("slow") }()
		synctest.Wait()
		require.NoError(t, errors.Join(refresh("ann"), refresh("ann")))
		require.Equal(t, 1, lookups)
		require.Zero(t, time.Since(began))
		require.ErrorIs(t, <-slow, ErrNoAnswer)

		failure = fmt.Errorf("getent: %w", ErrNoAnswer)
		require.NoError(t, refresh("ann"))
		require.NotNil(t, c.Known("ann"))
		time.Sleep(accountValid)
		failure = fmt.Errorf("%w ann", errUnknownUser)
		require.NoError(t, refresh("ann"), "an outage looks the same")
		time.Sleep(accountGrace)
		require.ErrorIs(t, refresh("ann"), failure)
		require.Nil(t, c.Known("ann"))
	})
}
