package process

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

func (c *Cluster) raftLog(flags ...string) *musterv1.RaftLogResponse {
	c.t.Helper()
	list := &musterv1.RaftLogResponse{}
	require.NoError(c.t, protojson.Unmarshal([]byte(c.succeeds(append([]string{"cluster", "log", "-o", "json"}, flags...)...)), list))
	return list
}

func TestClusterLog_ListsMutationsWithoutSecrets(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	agent, _ := startHost(t, c, "a", "--user", ownUser)
	c.joined(agent)
	url, _ := startReceiver(t)
	token := c.must("access", "add", "ann", "--role", "operator", "--team", "lab", "--lasting")
	ann := c.callerWith("MUSTER_SECRET=", "MUSTER_TOKEN="+token, "KEY=CANARY")
	ann.must(t, "submit", "--name", "train", "--env", "PLAIN=CANARY", "--secret-env", "KEY", "--label", "note=CANARY",
		"--", "sh", "-c", "exec sleep 1000 # CANARY")
	c.wait(t, 0, "train", "live")
	ann.must(t, "exec", "train", "--", "echo", "CANARY")
	ann.must(t, "world", "stop", "train", "--reason", "CANARY", "--wait")
	ann.must(t, "sbatch", "--job-name", "sweep", "--array", "0-1", "--output", os.DevNull, "--wrap", "true CANARY")
	c.succeeds("cluster", "set", "notify="+url+"/CANARY")
	c.refuses("there is no identity", "access", "revoke", token)

	out := c.succeeds("cluster", "log")
	require.Regexp(t, `^INDEX +TERM +TIME +CALLER +KIND +SUBJECT\n`, out)
	require.Regexp(t, `(?s)20\S+Z +- +term-start +leader n\d\n.* join +host a\n.*\n\d+ +\d+ +20\S+Z +ann +upsert-world +train\n.* ann +stop +train\n`+
		`.* ann +submit-job +\S*sweep\S*\n.* set +notify\n.* revoke +\(hidden\)\n`, out)
	require.NotRegexp(t, ` (tick|heartbeat) `, out)
	c.shows(` heartbeat +host 0\n`, "cluster", "log", "--all", "--from", "1")
	for _, format := range []string{"table", "json"} {
		all := c.succeeds("cluster", "log", "--all", "--from", "1", "-o", format)
		for _, secret := range []string{"CANARY", "sleep", token, url} {
			require.NotContains(t, all, secret)
		}
	}

	ann.refused(t, "cannot read the Raft log", "cluster", "log")
	reader := c.must("access", "add", "rita", "--role", "reader", "--lasting")
	c.callerWith("MUSTER_SECRET=", "MUSTER_TOKEN="+reader).refused(t, "cannot read the Raft log", "cluster", "log", "--follow")
	admin := c.must("access", "add", "ada", "--role", "operator", "--lasting")
	require.Contains(t, c.callerWith("MUSTER_SECRET=", "MUSTER_TOKEN="+admin).must(t, "cluster", "log"), "ada: operator")

	// A restore replaces the state, and is itself a part of the log.
	file := filepath.Join(t.TempDir(), "muster.state")
	c.succeeds("state", "save", file)
	c.succeeds("state", "restore", file, "--yes")
	out = c.succeeds("cluster", "log", "--from", "1")
	require.Regexp(t, `(?s)upsert-world +train\n.* restore-begin .* restore-chunk .* restore-commit `, out)
	require.NotContains(t, out, "CANARY")
}

func TestClusterLog_FollowSurvivesAFailover(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	follower := Start(t, "follower", "cluster", "log", "--servers", c.Addresses(), "--all", "--from", "1", "--follow", "-o", "json")
	create := func(world string) {
		c.succeeds("world", "create", world, "--procs", "1", "--timeout", "1m")
		c.Eventually("the entry of "+world, func() bool { return strings.Contains(follower.Log(), `"subject":"`+world+`"`) })
	}
	create("first")
	c.succeeds("cluster", "transfer-leader")
	create("second")
	c.Leader().Kill()
	create("third")
	follower.Stop()

	lines := strings.Split(strings.TrimSpace(follower.Log()), "\n")
	want := c.raftLog("--all", "--from", "1").Entries
	terms := map[uint64]bool{}
	for i, line := range lines {
		entry := &musterv1.RaftLogEntry{}
		require.NoError(t, protojson.Unmarshal([]byte(line), entry), line)
		require.EqualValues(t, i+1, entry.Index, "an entry is lost or repeated")
		require.Equal(t, want[i].String(), entry.String())
		terms[entry.Term] = true
	}
	require.GreaterOrEqual(t, len(terms), 3)
}

// fingerprints describes all files below a directory, with their times of modification.
func fingerprints(t *testing.T, dir string) map[string]string {
	all := map[string]string{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		require.NoError(t, err)
		info, err := entry.Info()
		require.NoError(t, err)
		var content []byte
		if info.Mode().IsRegular() {
			content, err = os.ReadFile(path)
		}
		all[path] = fmt.Sprint(info.Mode(), info.ModTime(), sha256.Sum256(content))
		return err
	}))
	return all
}

func TestClusterLog_OfAStoppedServer(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	for _, store := range []string{"boltdb", "wal"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			c := New(t, "--log-store", store, oneSnapshot)
			s := c.follower()
			c.snapshotWith("large")
			c.succeeds("world", "create", "small", "--procs", "1")
			c.RequireConverged()
			c.refuses("is held by another process", "cluster", "log", "--data-dir", s.Dir)
			s.Kill()

			before := fingerprints(t, s.Dir)
			stopped := c.raftLog("--data-dir", s.Dir, "--all", "--from", "1").Entries
			require.Regexp(t, `(?s)upsert-world +large\n.*upsert-world +small`, c.succeeds("cluster", "log", "--data-dir", s.Dir))
			require.Equal(t, before, fingerprints(t, s.Dir))

			committed := c.raftLog("--all", "--from", "1").Entries
			for i, entry := range stopped {
				if !entry.MaybeUncommitted {
					require.Equal(t, committed[i].String(), entry.String())
				}
			}
			require.False(t, stopped[0].MaybeUncommitted)
		})
	}
}

func TestClusterLog_SaysWhereItWasCompacted(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	const trailingLogs = 4096 // the entries that a snapshot leaves in the log
	c := OneServer(t, "--snapshot-bytes", "20000", "--log-store", "wal")
	c.succeeds("world", "create", "early", "--procs", "1")
	require.NotContains(t, c.succeeds("cluster", "log"), "compaction")
	cluster := c.Client().Cluster()
	write := func(entries int) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		for range entries {
			_, err := cluster.Stop(ctx, &musterv1.StopRequest{Worlds: []string{"none"}})
			require.NoError(t, err)
		}
	}
	for range trailingLogs / 64 {
		write(64)
	}
	c.Eventually("a compaction", func() bool {
		write(64)
		return c.raftLog().FirstIndex > 100
	})

	code, _, errs := c.Muster("cluster", "log", "--from", "1", "--follow", "--timeout", "3s", "-o", "json")
	require.Zero(t, code, errs)
	require.Regexp(t, `entries 1 to \d+ are missing`, errs)
	live := c.succeeds("cluster", "log", "--from", "1")
	require.Zero(t, c.Servers[0].Stop())
	stopped := c.succeeds("cluster", "log", "--from", "1", "--all", "--data-dir", c.Servers[0].Dir)
	for _, out := range []string{live, stopped} {
		require.Regexp(t, `^The log begins at index \d+: compaction has replaced`, out)
		require.NotContains(t, out, "early")
		require.Greater(t, strings.Count(out, "\n"), trailingLogs/2)
	}
	require.True(t, strings.HasSuffix(stopped, "(not known to be committed)\n"))
}
