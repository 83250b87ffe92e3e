package process

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// rewriteLog replaces a text in the log of a stopped server by one of the same length.
func rewriteLog(t *testing.T, s *Server, from, to string) {
	log, err := raftboltdb.NewBoltStore(filepath.Join(s.Dir, "raft.db"))
	require.NoError(t, err)
	defer log.Close()
	last, err := log.LastIndex()
	require.NoError(t, err)
	for index := uint64(1); index <= last; index++ {
		var entry raft.Log
		require.NoError(t, log.GetLog(index, &entry))
		if bytes.Contains(entry.Data, []byte(from)) {
			entry.Data = bytes.ReplaceAll(entry.Data, []byte(from), []byte(to))
			entry.Extensions = nil // the checksum, which is optional
			require.NoError(t, log.StoreLog(&entry))
		}
	}
}

// followDiverged runs the commands of runbooks/diverged.md for n3. It returns the kinds of files
// whose comparison shows that the cluster lacks the world "precious".
func followDiverged(t *testing.T, c *Cluster) (kinds []string) {
	page, err := os.ReadFile("../../../../deploy/docs/runbooks/diverged.md")
	require.NoError(t, err)
	n3, home := c.Servers[2], t.TempDir()
	here := strings.NewReplacer("/var/lib/muster/data", n3.Dir, "10.0.0.1:7380", c.Servers[0].Address, "runuser -u muster -- ", "")
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	var out []byte
	for _, block := range regexp.MustCompile("(?s)```sh example\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], "systemctl stop") {
			require.Zero(t, n3.Stop())
			continue
		}
		cmd := exec.CommandContext(ctx, "bash", "-ec", `muster() { "$0" "$@"; }`+"\n"+here.Replace(block[1]), Binary(t))
		cmd.Dir, cmd.Env = home, append(os.Environ(), "MUSTER_SERVERS="+n3.Address)
		out, err = cmd.CombinedOutput()
		require.NoError(t, err, "%s%s", block[1], out)
	}
	t.Logf("%s", out)
	for comparison := range strings.SplitSeq(string(out), "diverged/") {
		if regexp.MustCompile(`removed +world +precious`).MatchString(comparison) {
			kind, _, _ := strings.Cut(comparison, "-")
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// TestRunbook_Diverged: n3 has applied another entry than the majority, as after a lost write.
func TestRunbook_Diverged(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t)
	n3 := c.Servers[2]
	c.succeeds("world", "create", "ordinary", "--procs", "2")
	c.RequireConverged()
	require.Zero(t, n3.Stop())
	rewriteLog(t, n3, "ordinary", "precious")
	n3.Start()
	c.shows(`node n3: parked: .* saved in `+regexp.QuoteMeta(n3.Dir)+`/diverged-\S+\.state; do not restart .*diverged\.md`, "status")
	require.Equal(t, []string{"disk", "diverged", "memory"}, followDiverged(t, c))

	// The leader has overwritten the entry, and the server has restarted before the operator arrives.
	rewriteLog(t, n3, "precious", "ordinary")
	n3.Start()
	c.RequireConverged()
	require.Equal(t, []string{"diverged"}, followDiverged(t, c))

	require.NoError(t, os.Rename(n3.Dir, n3.Dir+".lost"))
	n3.Start()
	c.shows("this node's data directory is empty", "status")
	c.succeeds("cluster", "rejoin", "n3", "--timeout", "1m")
	c.RequireConverged()
	c.WaitReady()
}
