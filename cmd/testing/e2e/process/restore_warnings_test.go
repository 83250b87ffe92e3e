package process

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"
	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

func TestRestore_WarnsOfAnotherSecret(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	dir := t.TempDir()
	secret, before, during := filepath.Join(dir, "secret"), filepath.Join(dir, "before"), filepath.Join(dir, "during")
	require.NoError(t, tlsconf.WritePrivate(secret, tlsconf.NewSecret().Text()+"\n"))
	free, err := scratch.FreeAddresses(1)
	require.NoError(t, err)
	s := NewServer(t, "n1", free[0], "--secret-file", secret)
	must := func(args ...string) string {
		code, out, errs := s.Muster(append([]string{"--secret-file", secret, "--timeout", patience.String()}, args...)...)
		require.Zero(t, code, errs)
		return out + errs
	}
	s.Start()
	must("submit", "--name", "train", "--", "true")
	must("state", "save", before)
	must("secret", "new", "--add", secret)
	twoSecrets := regexp.MustCompile(`"fingerprints":\s*\[\s*"[^"]+",`)
	require.Eventually(t, func() bool {
		_, status, _ := s.Muster("--secret-file", secret, "status", "-o", "json")
		return twoSecrets.MatchString(status)
	}, patience, 50*time.Millisecond)
	must("secret", "rotate")
	must("state", "save", during)
	for _, flag := range []string{"--plan", "--yes"} {
		require.NotContains(t, must("state", "restore", before, flag), "secret", "it is not retired yet")
	}
	must("secret", "retire")
	require.Regexp(t, `train .* fails .* another secret`, must("state", "restore", before, "--plan"))
	require.Contains(t, must("state", "restore", before, "--plan", "-o", "json"), `"kind": "secret"`)
	for _, flag := range []string{"--plan", "--yes"} {
		require.Contains(t, must("state", "restore", before, flag), "saved with the secret")
		require.Contains(t, must("state", "restore", during, flag), "saved during a rotation")
	}
}

func TestRestore_WarnsOfAManager(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t, "--lease", "1h", "--delivery-timeout", "1h")
	file := filepath.Join(t.TempDir(), "state")
	cfg := client.MemberConfig{World: "boss", Mode: musterv1.Mode_MODE_MANAGING_SYSTEM}
	manager, err := c.Client().Join(t.Context(), cfg)
	require.NoError(t, err)
	c.must("state", "save", file)
	require.NoError(t, manager.Leave(t.Context()))

	const warning = `boss\S* manages the system .* stops all jobs 1h`
	require.Regexp(t, warning, c.must("state", "restore", file, "--plan"))
	code, _, errs := c.Muster("state", "restore", file, "--yes")
	require.Zero(t, code, errs)
	require.Regexp(t, warning, errs)

	// The warning's remedy works.
	manager, err = c.Client().Join(t.Context(), cfg)
	require.NoError(t, err)
	require.NoError(t, manager.Leave(t.Context()))
	c.must("world", "create", "later", "--procs", "1")
	c.must("state", "save", file)
	require.NotContains(t, c.must("state", "restore", file, "--plan"), "Warning")
}

// TestVerify_AgreesWithRestore: the checksums of all these files match.
func TestVerify_AgreesWithRestore(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	saved := []byte(c.succeeds("state", "save", "-"))
	for _, test := range []struct {
		name  string
		code  int
		alter func(*musterv1.SnapshotHeader, *musterv1.CoreRecord)
	}{
		{"unchanged", 0, func(*musterv1.SnapshotHeader, *musterv1.CoreRecord) {}},
		{"another header", 1, func(h *musterv1.SnapshotHeader, _ *musterv1.CoreRecord) { h.Epoch++ }},
		{"huge number", 1, func(h *musterv1.SnapshotHeader, core *musterv1.CoreRecord) { h.Number, core.Number = 1<<60, 1<<60 }},
	} {
		bodies, header, _ := fsmtest.Records(saved)
		records := make([]musterv1.Record, len(bodies))
		for i, body := range bodies {
			require.NoError(t, proto.Unmarshal(body, &records[i]))
		}
		test.alter(header, records[0].GetCore())
		var altered bytes.Buffer
		require.NoError(t, fsm.WriteFile(&altered, header, func(write func(*musterv1.Record)) {
			for i := range records {
				write(&records[i])
			}
		}))
		file := filepath.Join(t.TempDir(), "state")
		require.NoError(t, os.WriteFile(file, altered.Bytes(), 0o600))
		c.must("state", "inspect", file)
		for _, args := range [][]string{{"verify"}, {"restore", "--plan"}, {"restore", "--yes"}} {
			code, _, errs := c.Muster(append(append([]string{"state"}, args...), file)...)
			require.Equal(t, test.code, code, "%s: %v: %s", test.name, args, errs)
		}
	}
}
