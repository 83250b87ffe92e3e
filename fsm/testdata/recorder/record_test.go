package fsm_test

// TestRecordOldPaths copies this file into the package fsm of an earlier release, and runs it
// there. So it may use only what that release has.

import (
	"archive/zip"
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// TestRecordLogs writes recorded.zip into the directory LOGS, with the results of this release for
// each log there. A log with fields that this release does not know is recorded without them, and
// also with them.
func TestRecordLogs(t *testing.T) {
	dir := os.Getenv("LOGS")
	paths, err := filepath.Glob(filepath.Join(dir, "*.log"))
	require.NoError(t, err)
	var packed bytes.Buffer
	archive := zip.NewWriter(&packed)
	for _, path := range paths {
		name := strings.TrimSuffix(filepath.Base(path), ".log")
		log, err := fsmtest.ReadLog(path)
		require.NoError(t, err)
		known, newer := entriesOfKnownCommands(t, log)
		if endsInSavableState(t, known) {
			writeGolden(t, archive, name, known)
		}
		hasNewerFields := !slices.EqualFunc(known, newer, func(a, b fsmtest.Logged) bool { return len(a.Entry) == len(b.Entry) })
		if hasNewerFields && endsInSavableState(t, newer) {
			writeGolden(t, archive, name+"_with_newer_fields", newer)
		}
	}
	require.NoError(t, archive.Close())
	require.NoError(t, os.WriteFile(filepath.Join(dir, "recorded.zip"), packed.Bytes(), 0o600))
}

// entriesOfKnownCommands returns the entries that this release can apply, without unknown fields
// and with them.
func entriesOfKnownCommands(t *testing.T, log []fsmtest.Logged) (known, newer []fsmtest.Logged) {
	for _, l := range log {
		e := &musterv1.Entry{}
		require.NoError(t, proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(l.Entry, e))
		if slices.ContainsFunc(e.Commands, func(c *musterv1.Command) bool { return c.Body == nil }) {
			continue
		}
		stripped, err := proto.MarshalOptions{Deterministic: true}.Marshal(e)
		require.NoError(t, err)
		known = append(known, fsmtest.Logged{Index: l.Index, Term: l.Term, Entry: stripped})
		newer = append(newer, l)
	}
	return known, newer
}

// endsInSavableState reports false for a log that ends in the middle of a restore.
func endsInSavableState(t *testing.T, log []fsmtest.Logged) bool {
	s := fsm.New()
	for _, l := range log {
		_, err := l.Apply(s)
		require.NoError(t, err)
	}
	_, err := fsmtest.Encode(s)
	return err == nil
}
