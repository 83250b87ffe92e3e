package process

import (
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"
	"muster/transport/tlsconf"
)

// TestTwoDisksLost: an operator recovers a cluster that lost two of three disks, and a program
// keeps running.
func TestTwoDisksLost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	startHost(t, c, "machine-a", "--world", "w")
	dir := c.create(t, "w", 2, `echo x >> $DIR/$RANK.begun; exec sleep 1000`)
	c.wait(t, 0, "w", "live")
	c.RequireConverged()
	survivor := c.Servers[0]
	for _, s := range c.Servers[1:] {
		s.Kill()
		s.Wipe()
		s.Start()
	}

	file := filepath.Join(t.TempDir(), "recovered.state")
	code, _, errs := c.Muster("state", "save", "--stale", file) // passes over the empty servers
	require.Zero(t, code, errs)
	require.Regexp(t, `This is the state at number \d+, according to node n1, `, errs)
	code, _, errs = c.Muster("server", "recover", "--data-dir", survivor.Dir, "--save", file)
	require.Equal(t, 1, code)
	require.Contains(t, errs, "is held by another process")
	for _, s := range c.Servers {
		require.Zero(t, s.Stop())
	}
	code, _, errs = c.Muster("server", "recover", "--data-dir", survivor.Dir, "--save", file)
	require.Zero(t, code, errs)
	require.Regexp(t, `This is the state at number \d+, after log entry \d+ of \d+\.\nThe log ends in term [1-9]`, errs)

	for _, s := range c.Servers {
		s.Wipe()
		s.Flags = append(s.Flags, "--await-restore")
		s.Start()
	}
	c.WaitReady()
	c.Eventually("the host asking to join", func() bool {
		response, err := http.Get("http://" + c.Leader().Address + "/metrics")
		require.NoError(t, err)
		defer response.Body.Close()
		metrics, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return strings.Contains(string(metrics), `muster_proposals_refused_total{reason="restoring"}`) &&
			!strings.Contains(string(metrics), `muster_proposals_refused_total{reason="restoring"} 0`)
	})
	c.succeeds("state", "restore", file, "--yes")
	c.wait(t, 0, "w", "live")
	c.RequireConverged()
	require.Equal(t, [4]int{1, 1}, lines(dir, "begun"), "the programs were started again")
}

func TestRecover_DuringARotation(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	secret := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, tlsconf.WritePrivate(secret, tlsconf.NewSecret().Text()+"\n"))
	free, err := scratch.FreeAddresses(1)
	require.NoError(t, err)
	s := NewServer(t, "n1", free[0], "--secret-file", secret)
	must := func(args ...string) string {
		code, out, errs := s.Muster(append(args, "--secret-file", secret)...)
		require.Zero(t, code, errs)
		return out
	}
	s.Start()
	must("access", "add", "ann", "--role", "reader", "--lasting")
	for _, step := range [][]string{{"secret", "new", "--add", secret}, {"secret", "rotate"}} {
		must(step...)
		require.Zero(t, s.Stop())
		must("server", "recover", "--data-dir", s.Dir)
		s.Start()
		require.Contains(t, must("access", "list"), "ann")
	}
	require.Contains(t, must("status"), "muster secret retire")
}
