package collectives

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const patience, poll = time.Minute, 10 * time.Millisecond

func withoutSecret(text string) string { return strings.ReplaceAll(text, "secret", "***") }

// connected returns a Watch, and a process of it.
func connected(t *testing.T) (w *Watch, hook net.Conn) {
	dir, err := os.Open(t.TempDir())
	require.NoError(t, err)
	defer dir.Close()
	w = &Watch{}
	go w.Serve(t.Context(), filepath.Join(dir.Name(), "socket"), nil)
	require.Eventually(t, func() bool {
		hook, err = net.Dial("unix", fmt.Sprintf("/proc/self/fd/%d/socket", dir.Fd()))
		return err == nil
	}, patience, poll)
	t.Cleanup(func() { _ = hook.Close() })
	return w, hook
}

func TestWatch_BadReportsEndItsSigns(t *testing.T) {
	for report, why := range map[string]string{
		"\x00\n":                              "cannot be read",
		`{"rank": -1}` + "\n":                 "cannot be read",
		strings.Repeat("[", 2*maxReport):      "more than 512 KiB",
		`{"problem": "a\u001bsecret"}` + "\n": "a?***",
	} {
		w, hook := connected(t)
		fmt.Fprintln(hook, `{"rank": 0, "active": true, "advanced": true}`)
		require.Eventually(t, func() bool { return w.Life().IsActive }, patience, poll)
		require.Empty(t, w.Unwatched(withoutSecret))
		fmt.Fprint(hook, report)
		require.Eventually(t, func() bool { return strings.Contains(w.Unwatched(withoutSecret), why) }, patience, poll)
		require.False(t, w.Life().IsActive)
		require.True(t, w.Life().IsBlind)
	}
}

func TestWatch_BlamesNoProcessForItsRecorder(t *testing.T) {
	w, hook := connected(t)
	fmt.Fprintln(hook, `{"rank": 0, "active": true, "reading": true}`)
	require.Eventually(t, func() bool { return strings.Contains(w.Unwatched(withoutSecret), "does not answer") }, patience, poll)
	require.Empty(t, w.Participants(t.Context(), withoutSecret, nil))
}
