package process

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

var release = flag.String("release", "", "write the archives of this release below testdata/formats")

// An archive of a release has a secret, and for each log store a data directory with a state file.
// From v1.1.0 on, STORE.teams has the files of keepAnswers. From v1.2.0 on, STORE.pools has the
// tokens of poolWork, and STORE.state.records is the file of keepRecords. From v1.3.0 on,
// STORE.batches has the tokens of batchWork.
const archives = "testdata/formats"

var logStores = []string{"boltdb", "wal"}

// archived starts the server of an unpacked archive. run runs a verb against it that must succeed.
func archived(t *testing.T, dir, store string, flags ...string) (c *Cluster, run func(...string) string) {
	addresses, err := scratch.FreeAddresses(1)
	require.NoError(t, err)
	secret := filepath.Join(dir, "secret")
	s := NewServer(t, "n1", addresses[0], "--secret-file", secret, "--log-store", store, "--open-metrics",
		"--snapshot-bytes", "160000", "--lease", "10m", "--delivery-timeout", "10m")
	s.Flags = append(s.Flags, flags...)
	s.Dir = filepath.Join(dir, store)
	c = &Cluster{t: t, Servers: []*Server{s}, access: client.Config{SecretFile: secret}}
	c.client = c.Client()
	s.Start()
	c.WaitReady()
	return c, func(args ...string) string { return c.succeeds(append([]string{"--secret-file", secret}, args...)...) }
}

func tar(t *testing.T, args ...string) {
	out, err := exec.Command("tar", args...).CombinedOutput()
	require.NoError(t, err, "%s", out)
}

// pack writes the archive of -release into a folder. It refuses to replace one.
func pack(t *testing.T, dir, folder string) {
	packed := filepath.Join(t.TempDir(), "archive.tar.gz")
	tar(t, "-czf", packed, "--owner=0", "--group=0", "-C", dir, ".")
	content, err := os.ReadFile(packed)
	require.NoError(t, err)
	file, err := os.OpenFile(filepath.Join(folder, *release+".tar.gz"), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	require.NoError(t, err, "the archive of a release is never made again")
	_, err = file.Write(content)
	require.NoError(t, errors.Join(err, file.Close()))
}

// forEachArchive runs a subtest with a copy of each archive in a folder.
func forEachArchive(t *testing.T, folder string, test func(t *testing.T, dir string)) {
	files, _ := filepath.Glob(filepath.Join(folder, "*.tar.gz"))
	require.NotEmpty(t, files)
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			dir := t.TempDir()
			tar(t, "-xzf", file, "-C", dir)
			test(t, dir)
		})
	}
}

// keepAnswers stores what the release reports of some work, beside the token of its team.
func keepAnswers(w teamWork) {
	text, err := json.MarshalIndent(w.answers(), "", " ")
	require.NoError(w.t, errors.Join(err, os.WriteFile(filepath.Join(w.dir, w.team+".json"), text, 0o600)))
}

// archivedWork returns the work whose answers a directory has, after it has checked them.
func archivedWork(t *testing.T, c *Cluster, dir string) (all []teamWork) {
	files, _ := filepath.Glob(filepath.Join(dir, "*.json"))
	require.Equal(t, strings.Contains(t.Name(), "72d4c91"), len(files) == 0, "only v1.0.0 has no jobs")
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		w := teamWork{c, t, strings.TrimSuffix(filepath.Base(file), ".json"), dir}
		w.requireWhole(decoded(t, string(text)))
		all = append(all, w)
	}
	return all
}

// awaitNextMillisecond waits until the clock of the state has advanced by that much. An account
// counts whole milliseconds of that clock, and a restore shifts its mark by a fraction of one. So
// until the next log entry, a running world's account may be 1 ms below that in the file.
func awaitNextMillisecond(c *Cluster) {
	clock := func() time.Duration {
		ctx, cancel := context.WithTimeout(c.t.Context(), patience)
		defer cancel()
		view, err := c.client.Cluster().View(ctx, &musterv1.ViewRequest{})
		require.NoError(c.t, err)
		return time.Duration(view.GetClockNs())
	}
	began := clock()
	c.Eventually("a later cluster time", func() bool { return clock() >= began+time.Millisecond })
}

// startArchivedHost starts the host of the servers' archives, with an empty state directory.
func startArchivedHost(t *testing.T, c *Cluster) *Program {
	agent, _ := startHost(t, c, "machine-a", append([]string{"--secret-file", c.access.SecretFile, "--keep", "100ms", "--take-over"}, teamHost...)...)
	c.joined(agent)
	return agent
}

// TestFormats_WriteServers is a part of "make formats". Both the snapshot and the log after it get
// each kind of work.
func TestFormats_WriteServers(t *testing.T) {
	need.RealTime(t)
	if *release == "" {
		t.Skip("it writes the archive of a new release: make formats RELEASE=NUMBER")
	}
	dir := t.TempDir()
	require.NoError(t, tlsconf.WritePrivate(filepath.Join(dir, "secret"), tlsconf.NewSecret().Text()))
	for _, store := range logStores {
		c, run := archived(t, dir, store, absentRelay(t)...)
		agents := []*Program{startArchivedHost(t, c)}
		work := func(part string) teamWork {
			for _, w := range [][2]string{{"live", "exec sleep 600"}, {"completed", "true"}, {"ended", "exit 17"}} {
				run("world", "create", part+"-"+w[0], "--procs", "2", "--label", "part="+part, "--cwd", "/", "--", "sh", "-c", w[1])
				run("world", "wait", part+"-"+w[0], "--for", w[0], "--timeout", "30s")
			}
			run("access", "add", part, "--role", "reader")
			w := teamWork{c, t, part, filepath.Join(dir, store+".teams")}
			w.begin(Binary(t))
			pool := newPoolWork(t, c, part+"-pool", filepath.Join(dir, store+".pools"))
			agents = append(agents, pool.startHost(Binary(t), t.TempDir(), "--keep", "100ms"))
			pool.begin(Binary(t))
			batch := newBatchWork(t, c, part+"-batch", filepath.Join(dir, store+".batches"))
			agents = append(agents, batch.startHost(Binary(t), t.TempDir(), "--keep", "100ms"))
			batch.beginForArchive()
			return w
		}
		snapshotBytes := func() float64 { return c.Servers[0].metric("muster_state_bytes") }
		inSnapshot := work("snapshot")
		before := snapshotBytes()
		for i := range 20 {
			run("world", "create", fmt.Sprint("large-", i), "--procs", "100", "--cwd", "/", "--", "echo", strings.Repeat("x", 8000))
		}
		c.Eventually("a snapshot", func() bool { return snapshotBytes() > before })
		before = snapshotBytes()
		inLog := work("log")
		run("cordon", "machine-a")
		run("cluster", "set", "retention=48h", "visibility=pool", "default-partition=main")
		for _, agent := range agents {
			agent.Kill()
		}
		keepAnswers(inSnapshot)
		keepAnswers(inLog)
		require.Equal(t, before, snapshotBytes(), "a second snapshot has the work of the log; raise --snapshot-bytes")
		run("state", "save", filepath.Join(dir, store+".state"))
		keepRecords(t, filepath.Join(dir, store+".state"))
		require.Zero(t, c.Servers[0].Stop())
	}
	pack(t, dir, archives)
}

// TestFormats_OfAllReleases: this binary reaches the saved state from the data directory of each
// release, and restores its state file. Then a new agent finishes the work of the teams.
func TestFormats_OfAllReleases(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	forEachArchive(t, archives, func(t *testing.T, dir string) {
		for _, store := range logStores {
			c, run := archived(t, dir, store)
			saved := filepath.Join(dir, store+".state")
			requireServedRules(t, c, saved)
			run("state", "diff", saved)
			requireRecords(t, saved)
			teams, pools := filepath.Join(dir, store+".teams"), filepath.Join(dir, store+".pools")
			archivedPoolWork(t, c, pools)
			for _, w := range archivedWork(t, c, teams) {
				w.administer("team delete TEAM")
			}
			run("world", "delete", "snapshot-ended")
			run("state", "restore", saved, "--yes")
			run("state", "diff", saved)
			awaitNextMillisecond(c)
			require.Regexp(t, `log-live +Live`, run("world", "list"))
			require.Contains(t, run("explain", "snapshot-ended"), "exited with code 17")
			if work := archivedWork(t, c, teams); len(work) > 0 {
				run("uncordon", "machine-a")
				agent := startArchivedHost(t, c)
				for _, w := range work {
					w.finish(2, "new")
				}
				require.Zero(t, agent.Stop())
			}
			for _, w := range archivedPoolWork(t, c, pools) {
				agent := w.startHost(Binary(t), t.TempDir(), "--keep", "100ms", "--take-over")
				w.finish()
				require.Zero(t, agent.Stop())
			}
			for _, w := range archivedBatchWork(t, c, filepath.Join(dir, store+".batches")) {
				agent := w.startHost(Binary(t), t.TempDir(), "--keep", "100ms", "--take-over")
				w.finish()
				require.Zero(t, agent.Stop())
			}
			require.Zero(t, c.Servers[0].Stop())
		}
	})
}

// TestFormats_NewerRulesAreRefused is the short version of TestUpgrade_RulesMove.
func TestFormats_NewerRulesAreRefused(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	s := NewServer(t, "n1", "127.0.0.1:0")
	store, err := storage.Open(s.Dir, s.Name, storage.Bolt)
	require.NoError(t, err)
	require.NoError(t, errors.Join(store.SetRules(fsm.MachineVersion+1), store.Close()))
	for _, s.Flags = range [][]string{nil, {"--check"}} {
		s.Start()
		require.Equal(t, 1, s.Ended())
		require.Contains(t, s.Log()[s.from:], "this binary is too old")
	}
}
