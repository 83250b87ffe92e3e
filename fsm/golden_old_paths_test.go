package fsm_test

import (
	"archive/zip"
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// The golden logs of the old paths.
//
// The scripts of a release show what its own rules do, so they seldom reach a path that only a
// later gate sets apart. For those paths, before_v8_by_COMMIT.zip has a log for each gate of
// version 8, under rules 7. The log has the name of its gate, and fails if the gate is deleted. It
// is made in three steps:
//
//  1. The entries come from v8.zip, in which each gate is reached. Only the versions that the nodes
//     announce are lowered.
//  2. The code of COMMIT, the last release, applies them, and writes the traces, states and
//     digests. So the results are those of the release, and not what this tree believes about it.
//  3. This tree must have the same results for all logs. For each gate, the archive keeps the
//     shortest log that fails if the gate is forced open.
//
// If no log is found for a gate, add a script that begins with "term version=7" and reaches the old
// path, and write both archives again. After the release, they never change.
//
// Some gates make the old rules ignore a new field. Only a newer leader writes that field, during a
// rolling upgrade, and the old release applies it as a follower. The names of such logs end in
// newerFields. Other gates refuse a new command, which the old release cannot apply at all. Their
// logs have the results of the first release that knew the command, under the old rules. So has the
// log of a gate that refuses a new field. For a new gate of these kinds, its script in v8.zip is
// enough.

const newerFields = "_with_newer_fields"

// TestRecordOldPaths writes the archive that MUSTER_OLD_PATHS names, such as before_v8_by_1860866f.
func TestRecordOldPaths(t *testing.T) {
	name := os.Getenv("MUSTER_OLD_PATHS")
	if name == "" {
		t.Skip("records golden logs for a release: set MUSTER_OLD_PATHS")
	}
	if !areGatesHooked() {
		rerunWithHookedGates(t)
		return
	}
	var version uint32
	var commit string
	_, err := fmt.Sscanf(name, "before_v%d_by_%s", &version, &commit)
	require.NoError(t, err, "MUSTER_OLD_PATHS must have the form before_vVERSION_by_COMMIT")
	path := filepath.Join(goldenDir, name+".zip")
	require.NoFileExists(t, path, "goldens are never changed")

	logs := t.TempDir()
	for _, g := range readArchive(t, fmt.Sprintf("%s/v%d.zip", goldenDir, version)) {
		text := logText(limitedTo(t, g.log, version-1))
		require.NoError(t, os.WriteFile(filepath.Join(logs, g.name+".log"), []byte(text), 0o600))
	}
	recorded := agreeing(t, recordWithRelease(t, commit, logs))

	var packed bytes.Buffer
	archive := zip.NewWriter(&packed)
	gates := gateVersions(t)
	for _, gate := range slices.Sorted(maps.Keys(gates)) {
		if gates[gate] != version {
			continue
		}
		g := bestForOldPath(gate, recorded)
		switch {
		case g == nil:
			t.Logf("no log of %s depends on the old path of %s", commit, gate)
		case strings.HasSuffix(g.name, newerFields):
			g.write(t, archive, gate+newerFields)
		default:
			g.write(t, archive, gate)
		}
	}
	require.NoError(t, archive.Close())
	require.NoError(t, os.WriteFile(path, packed.Bytes(), 0o644))
}

// limitedTo returns the log of a cluster whose nodes know no newer rules than a version.
func limitedTo(t *testing.T, log []fsmtest.Logged, version uint32) (older []fsmtest.Logged) {
	for _, l := range log {
		e := &musterv1.Entry{}
		require.NoError(t, proto.Unmarshal(l.Entry, e))
		for _, c := range e.Commands {
			if term := c.GetTermStart(); term != nil {
				term.MachineVersion = min(term.MachineVersion, version)
			}
			if node := c.GetNodeStart().GetNode(); node != nil {
				node.MachineVersion = min(node.MachineVersion, version)
			}
		}
		l.Entry = marshal(e)
		older = append(older, l)
	}
	return older
}

// recordWithRelease lets the code of a commit apply the logs in a directory.
func recordWithRelease(t *testing.T, commit, logs string) []*golden {
	run := func(dir string, args ...string) {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "LOGS="+logs)
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	tree := t.TempDir()
	run("..", "git", "archive", "-o", filepath.Join(tree, "release.tar"), commit)
	run(tree, "tar", "-xf", "release.tar")
	run(".", "cp", "testdata/recorder/record_test.go", filepath.Join(tree, "fsm"))
	run(tree, "go", "test", "-vet=off", "-count=1", "-run", "^TestRecordLogs$", "./fsm")
	return readArchive(t, filepath.Join(logs, "recorded.zip"))
}

// agreeing returns the goldens for which this tree has the results of the release. Any other one
// shows that a rule has changed without a gate, unless it has newer fields: the old rules refuse
// some of those, whereas the release ignores them. A log that restores a file may have newer fields
// in that file. It is reported too, and the archive is written without it.
func agreeing(t *testing.T, recorded []*golden) (same []surveyed) {
	for _, g := range recorded {
		s, err := survey(g)
		switch {
		case err == nil:
			same = append(same, s)
		case !strings.HasSuffix(g.name, newerFields):
			t.Errorf("%s: %v", g.name, err)
		}
	}
	return same
}

// bestForOldPath returns the shortest log that depends on the old path of a gate, or nil. It
// prefers a log that the release could have written as the leader.
func bestForOldPath(gate string, recorded []surveyed) *golden {
	byLength := slices.SortedStableFunc(slices.Values(recorded), func(a, b surveyed) int { return cmp.Compare(len(a.log), len(b.log)) })
	open := forcing{gate: gate, version: alwaysOpen}
	for _, hasNewerFields := range []bool{false, true} {
		for _, g := range byLength {
			if strings.HasSuffix(g.name, newerFields) == hasNewerFields && g.visits[gate] != nil && open.breaks(g.golden) {
				return g.golden
			}
		}
	}
	return nil
}
