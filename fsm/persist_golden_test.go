package fsm_test

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
)

// Logs and state files of every released version always lead to the same state. Write a golden
// once, with MUSTER_GOLDEN=name go test ./fsm -run TestGolden, and never change it after a release.
// Each line of NAME.log is an entry (index, term, base64), NAME.state the state after the last one,
// and NAME.digest its digest.
func TestGolden(t *testing.T) {
	const dir = "testdata/golden"
	if name := os.Getenv("MUSTER_GOLDEN"); name != "" {
		writeGolden(t, filepath.Join(dir, name))
	}
	logs, err := filepath.Glob(dir + "/*.log")
	require.NoError(t, err)
	require.NotEmpty(t, logs)
	for _, path := range logs {
		base := strings.TrimSuffix(path, ".log")
		t.Run(filepath.Base(base), func(t *testing.T) { checkGolden(t, base) })
	}
}

func checkGolden(t *testing.T, base string) {
	log, err := fsmtest.ReadLog(base + ".log")
	require.NoError(t, err)
	file, err := os.ReadFile(base + ".state")
	require.NoError(t, err)
	want, err := os.ReadFile(base + ".digest")
	require.NoError(t, err)

	replayed := fsm.New()
	for _, l := range log {
		_, err = l.Apply(replayed)
		require.NoError(t, err)
	}
	require.Equal(t, string(want), digestLine(replayed))
	loaded, err := fsm.Decode(bytes.NewReader(file))
	require.NoError(t, err)
	require.Equal(t, string(want), digestLine(loaded))
	for _, s := range []*fsm.State{replayed, loaded} {
		again, err := fsmtest.Encode(s)
		require.NoError(t, err)
		require.True(t, bytes.Equal(file, again), "the state encodes differently")
	}
}

func digestLine(s *fsm.State) string {
	d := s.Digest()
	return hex.EncodeToString(d[:]) + "\n"
}

func writeGolden(t *testing.T, base string) {
	_, err := os.Stat(base + ".log")
	require.ErrorIs(t, err, os.ErrNotExist, "goldens are never changed")
	g := newGenerator(2026)
	for range 400 {
		g.Step()
	}
	g.Start(nil)
	file, err := fsmtest.Encode(g.State)
	require.NoError(t, err)
	var log strings.Builder
	for _, l := range g.Log {
		fmt.Fprintf(&log, "%d %d %s\n", l.Index, l.Term, base64.StdEncoding.EncodeToString(l.Entry))
	}
	require.NoError(t, os.MkdirAll(filepath.Dir(base), 0o755))
	for suffix, data := range map[string][]byte{".log": []byte(log.String()), ".state": file, ".digest": []byte(digestLine(g.State))} {
		require.NoError(t, os.WriteFile(base+suffix, data, 0o644))
	}
}
