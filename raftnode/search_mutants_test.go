package raftnode_test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/cmd/testing/plant"
	"muster/cmd/testing/replay"
)

var mutantTime = flag.Duration("mutant.time", 20*time.Minute, "time in which the search must catch each mutant")

const library = "github.com/hashicorp/raft"

// mutant takes a workaround away, or plants a fault. One without checks may name a test of package
// storage, as "storage.TestName".
type mutant struct {
	name   string
	checks string // of the search; one of them must catch it. Empty if that takes too long
	test   string // with its order of events, which must fail too; empty without one
	edits  edits
}

// edits are those of plant.Edit, by file. The files of the library begin with "raft/".
type edits map[string][]string

var raftsHeartbeatHandler = edits{"peers/heartbeats.go": {
	"SetHeartbeatHandler(func(raft.RPC)) {", "SetHeartbeatHandler(own func(raft.RPC)) {",
	"(t.handleHeartbeat)", "(own)",
}}

var workaroundMutants = []mutant{
	{"a heartbeat lets a late vote count", "leader", "TestHeartbeat_LateVoteElectsNobody", raftsHeartbeatHandler},
	{"a heartbeat stores an older term", "term", "TestHeartbeat_TermNeverGoesBack", raftsHeartbeatHandler},
	{"a heartbeat changes the term of a leader", "author", "TestHeartbeat_DeposedLeaderAppendsNothing", raftsHeartbeatHandler},
	{"every heartbeat waits for the disk", "election", "TestSilence_SlowDisks_NoElection", edits{"peers/heartbeats.go": {
		"if term > stored {", "if true {",
	}}},
	{"a busy node confirms a heartbeat of an old term", "response", "", edits{"peers/heartbeats.go": {
		"term == stored", "true",
	}}},
	{"a commit exceeds what was compared", "commit", "TestCommit_CoversOnlyComparedEntries", edits{"peers/transport.go": {
		"\t\tlimitCommit(q)\n", "",
	}}},
	{"a deposed leader goes on sending", "request,commit", "TestCommit_DeposedLeaderSendsNothing", edits{
		"peers/transport.go": {"term < t.network.cfg.Storage.Term()", "false"},
		"peers/pipeline.go":  {"*at == position{req.PrevLogEntry, req.PrevLogTerm}", "at.index == req.PrevLogEntry"},
	}},
	{"a second copy of a snapshot is installed", "deletion", "TestSnapshot_LateCopyDeletesNothing", edits{"peers/snapshots.go": {
		"at.index <= n.loaded", "at.index < n.loaded",
	}}},
	{"every snapshot is installed", "deletion,response,apply", "TestSnapshot_FollowerConfirmsWhatItHasCompacted", edits{"peers/snapshots.go": {
		"if hasEntry {", "if hasEntry && false {",
	}}},
	{"a snapshot of entries in the log is installed", "deletion", "TestSnapshot_OfEntriesInTheLogDeletesNothing", edits{"peers/snapshots.go": {
		"return entry.Term == at.term, nil", "return false, nil",
	}}},
	{"compacted entries are rejected", "progress", "TestSnapshot_FollowerConfirmsWhatItHasCompacted", edits{"peers/transport.go": {
		"t.network.skipCompacted(q)", "",
	}}},
	{"a write fails after a deleted suffix", "response,progress", "TestFailedWrite_AfterADeletedSuffix", edits{"storage/log.go": {
		"s.truncated.Load() || ", "",
	}}},
	{"the write of a configuration fails", "snapshot,leader,commit,progress", "TestFailedWrite_OfAConfiguration", edits{"storage/log.go": {
		"|| hasConfiguration", "|| hasConfiguration && false",
	}}},
	{"a visible write fails", "response,log,request,vote", "TestFailedWrite_ThatIsVisible", edits{"storage/log.go": {
		"|| isVisible", "|| isVisible && false",
	}}},
	{"the deletion of a suffix fails", "response,log,progress", "TestReplacedLog_IsDeletedAfterAFailure", edits{"storage/log.go": {
		"s.fence.insist(deletion", "s.fence.watch(deletion",
	}}},
	{"Raft gets requests before its restart", "response,vote,panic", "TestReplacedLog_RaftGetsNothingBeforeItsRestart", edits{"peers/transport.go": {
		"t.network.cfg.Storage.Outdated() {\n\t\trefuse", "false {\n\t\trefuse",
	}}},
	{"Raft does not restart after a snapshot", "response,vote,progress", "TestSnapshot_DivergentFollowerInstallsOnce", edits{"storage/fence.go": {
		"s.outdated.Store(true)", "",
	}}},
	{"a snapshot leaves the log", "response,log,vote,progress", "TestReplacedLog_RaftGetsNothingBeforeItsRestart", edits{"storage/log.go": {
		"IsMonotonic() bool { return true }", "IsMonotonic() bool { return false }",
	}}},
	{"a start keeps a log that conflicts", "response,request,vote,progress", "TestReplacedLog_IsDeletedAtTheStart", edits{"storage/replaced.go": {
		"entry.Term != snapshot.Term", "false",
	}}},
	{"a log gets a gap", "log", "", edits{
		"storage/replaced.go": {"return true, nil", "return false, nil"},
		"storage/log.go":      {"s.closeGap(logs)", "s.closeGap(nil)"},
	}},
	{"an own snapshot ends after a later one", "response,request,vote", "TestReplacedLog_OwnSnapshotEndsLast", edits{"applier.go": {
		"a.snapshotTurn <- struct{}{}\n\tdefer func() { <-a.snapshotTurn }()\n\ta.restores.Add(1)", "",
	}}},
	{"a stalled snapshot prevents an election", "minority", "TestStall_LeaderHangsDuringSnapshot", edits{"peers/streams.go": {
		"&calleeConn{Conn: c}", "c",
	}}},
	{"a stalled disk leaves the fence open", "minority", "TestFence_Hang_NewLeaderIn5s", edits{"storage/fence.go": {
		"f.late[w] = struct{}{}", "",
	}}},
	{"calls outlast Raft", "leak", "TestClose_EndsCallsThatRaftNeverAnswers", edits{"engine.go": {
		"field.CanSet()", "false",
	}}},
	{"a candidate never forgets a leader", "progress,minority", "TestElection_AfterTheWinnerOfADuelHasDied", edits{"failover.go": {
		"r.State() == raft.Candidate", "false",
	}}},
	{"a candidate takes new members", "members", "TestElection_CandidateKeepsItsMembers", edits{"status.go": {
		"r.State() == raft.Candidate", "false",
	}}},
	{"a vote takes two writes", "vote", "", edits{"storage/votes.go": {
		"s.pendingTerm = v\n", "s.pendingTerm = v\nif s.candidate != nil { return s.Set(lastVoteCandKey, s.candidate) }\n",
	}}},
	{"a server without a vote stands", "leader,members", "TestMembers_NonvoterDoesNotStand", edits{"peers/votes.go": {
		"return slices.Contains(t.network.cfg.Voters(), string(t.LocalAddr()))", "return true",
	}}},
	{"a spare gets entries before the first commit", "", "TestElection_AfterALeaderHasReachedOnlyASpare", edits{"peers/votes.go": {
		"return t.awaitCommit(anyIndex, req.Term)", "return nil",
	}}},
	{"a server that has not joined gets a vote", "", "TestAutopilot_PromotesNoServerThatHasNotJoined", edits{"survey.go": {
		`w.GetClusterId() != ""`, "true",
	}}},
	{"a read counts earlier messages", "read,barrier", "", edits{"read.go": {
		"last >= round", "last >= min(round, 0)",
	}}},
	{"a read counts servers without a vote", "read,barrier", "TestRead_NonvoterProvesNothing", edits{"read.go": {
		"n.voters(), 0", "n.members(), 0",
		"len(voters)/2", "len(n.voters())/2",
	}}},
	{"a read uses the index of an earlier term", "read,barrier", "TestRead_RaftIsInAnotherTerm", edits{"read.go": {
		"t.node.raft.Load().CurrentTerm() != t.number", "false",
	}}},
	{"a read does not wait for its index", "read,barrier", "", edits{"read.go": {
		"wait(ctx, index)", "wait(ctx, min(index, 0))",
	}}},
	{"a seal takes the term of the log", "write", "", edits{"applier.go": {
		"res = &applied{term: l.Term}\n", "res = &applied{term: l.Term}\ne.RaftTerm = l.Term\n",
	}}},
	{"a read depends on the real clock", "repeats", "", edits{"read.go": {
		"import (", "import (\n\"syscall\"",
		"last >= round", "last >= round && func(now syscall.Timeval) bool { return syscall.Gettimeofday(&now) != nil || now.Usec%8 > 0 }(syscall.Timeval{})",
	}}},
	{"a lost leadership counts as not applied", "write", "", edits{"group.go": {
		"errors.Is(err, raft.ErrNotLeader)", "errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost)",
	}}},
}

// libraryMutants are well-known mistakes in implementations of Raft.
var libraryMutants = []mutant{
	{"Raft commits entries of an earlier term", "commit", "", edits{"raft/commitment.go": {
		" && quorumMatchIndex >= c.startIndex", "",
	}}},
	{"Raft takes half for a majority", "commit", "", edits{"raft/commitment.go": {
		"(len(matched)-1)/2", "len(matched)/2",
	}}},
	{"Raft stands without a pre-vote", "election", "", edits{"raft/raft.go": {
		"!r.preVoteDisabled && ", "false && ",
	}}},
	{"Raft stores half a snapshot", "snapshot", "", edits{"raft/raft.go": {
		"n != req.Size", "false",
	}}},
	{"Raft votes twice", "vote", "", edits{"raft/raft.go": {
		"lastVoteTerm == req.Term && ", "lastVoteTerm > req.Term && ",
	}}},
	{"Raft truncates for a repeated append", "deletion", "", edits{"raft/raft.go": {
		"entry.Term != storeEntry.Term", "true",
	}}},
	{"Raft keeps a deleted configuration", "members,snapshot,leader,progress", "", edits{"raft/raft.go": {
		"entry.Index <= r.configurations.latestIndex", "false",
	}}},
}

func runGo(t *testing.T, args ...string) string {
	output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
	require.NoError(t, err, "%s", output)
	return strings.TrimSpace(string(output))
}

func libraryDir(t *testing.T) string { return runGo(t, "list", "-f={{.Dir}}", library) }

// apply returns the files of the mutant, by their paths.
func (m mutant) apply(t *testing.T, libraryDir string) map[string]string {
	texts := map[string]string{}
	for path, pairs := range m.edits {
		if name, isOfLibrary := strings.CutPrefix(path, "raft/"); isOfLibrary {
			path = filepath.Join(libraryDir, name)
		}
		texts[path] = plant.Edit(t, m.name, path, pairs)
	}
	return texts
}

// copyLibrary returns a copy, and the flag that uses it. Go refuses overlays in its module cache.
func copyLibrary(t *testing.T) (dir, flag string) {
	dir, module := t.TempDir(), t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS(libraryDir(t))))
	for _, name := range []string{"go.mod", "go.sum"} {
		text, err := os.ReadFile(filepath.Join("..", name))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(module, name), text, 0o600))
	}
	flag = "-modfile=" + filepath.Join(module, "go.mod")
	runGo(t, "mod", "edit", flag, "-replace="+library+"="+dir)
	return dir, flag
}

// TestMutants_FitTheSource notices at once when a change has outdated the text of a mutant.
func TestMutants_FitTheSource(t *testing.T) {
	dir := libraryDir(t)
	for _, m := range slices.Concat(workaroundMutants, libraryMutants, diskMutants) {
		t.Run(m.name, func(t *testing.T) { m.apply(t, dir) })
	}
}

// TestMutants_Compile leaves out the mutants of the library, which changes only with an upgrade.
func TestMutants_Compile(t *testing.T) {
	need.Long(t, "check-mutants")
	for _, m := range slices.Concat(workaroundMutants, diskMutants) {
		t.Run(m.name, func(t *testing.T) {
			for path := range m.edits {
				runGo(t, "build", plant.Overlay(t, m.apply(t, "")), "-gcflags=-N -l -dwarf=false", "./"+filepath.Dir(path))
			}
		})
	}
}

// TestMutants_AreCaught searches with each mutant, on fresh seeds with their usual mixes.
func TestMutants_AreCaught(t *testing.T) {
	need.Long(t, "raft-mutants")
	requireCaught(t, "TestSearch", slices.Concat(workaroundMutants, libraryMutants))
}

// requireCaught runs the test of a search with each mutant.
func requireCaught(t *testing.T, searchTest string, mutants []mutant) {
	dir, modfile := copyLibrary(t)
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			binary := filepath.Join(t.TempDir(), "mutant.test")
			test, isOfStorage := strings.CutPrefix(m.test, "storage.")
			tested := "."
			if isOfStorage {
				tested = "./storage"
			}
			runGo(t, "test", "-c", "-vet=off", "-ldflags=-s -w", "-o="+binary, modfile, replay.OverlayWith(t, m.apply(t, dir)), tested)
			if m.test != "" {
				output, _ := exec.CommandContext(t.Context(), binary, "-test.run=^"+test+"$", "-test.timeout=1m").CombinedOutput()
				assert.Regexp(t, "--- FAIL: "+test+"|panic: log not found", string(output))
			}
			if m.checks == "" {
				require.NotEmpty(t, m.test, "nothing catches the mutant")
				return
			}
			search := exec.CommandContext(t.Context(), binary, "-test.run=^"+searchTest+"$", "-search.seeds=", "-search.expect="+m.checks,
				fmt.Sprint("-search.time=", *mutantTime), fmt.Sprint("-search.workers=", *searchWorkers), "-search.episode="+*searchEpisode)
			if m.checks == "repeats" {
				search.Args = append(search.Args, "-search.twice=20")
			}
			output, err := search.CombinedOutput()
			require.NoError(t, err, "%s", output)
			fmt.Printf("%s: %s\n", m.name, regexp.MustCompile(`(?m)^caught by .*`).Find(output))
		})
	}
}
