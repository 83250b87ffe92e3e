package raftnode_test

import (
	"testing"

	"muster/cmd/testing/need"
)

// The checks that notice a lost write, and those that notice any use of wrong data.
const (
	lostWrite = "leader,commit,deletion"
	wrongData = lostWrite + ",log,term,vote,snapshot,apply,progress,starts,panic"
)

// withFalse and withTrue fix the value of a condition. Both keep its variables in use.
func withFalse(condition string) []string { return []string{condition, "(" + condition + ") && false"} }
func withTrue(condition string) []string  { return []string{condition, "(" + condition + ") || true"} }

var diskMutants = []mutant{
	// At the start.
	{"a description has no checksum", "snapshot", "", edits{
		"storage/descriptions.go": withFalse("!bytes.Equal(sum, descriptionChecksum(d.SnapshotMeta))"),
	}},
	{"an old description may differ from its name", wrongData, "", edits{"storage/descriptions.go": withFalse("!matchesName")}},
	{"an old description may have any members", "snapshot,progress", "", edits{"storage/descriptions.go": {"d.checkMembers())", "nil)"}}},
	{"the identity has no checksum", "starts,progress", "", edits{"storage/identity.go": withFalse("stored != strconv.Quote(computed)")}},
	{"term and vote have no checksum", "term,vote", "", edits{"storage/ballot.go": {
		"b.hasChecksum = matches && len(plain) == 8", "b.hasChecksum = matches || len(plain) == 8",
		"b.votedTerm() > b.term", "false",
		"cutChecksum(vote); matches", "cutChecksum(vote); matches || true",
	}}},
	{"a vote may vanish", "vote", "", edits{"storage/logend.go": withFalse("b.term < end.Term || b.votedTerm() < end.VotedTerm")}},
	{"an old term may be below the log's", "term", "", edits{
		"storage/store.go": withFalse("term < last && !hasChecksum"), "storage/ballot.go": withFalse("b.votedTerm() > b.term"),
	}},
	{"the log may end before its record", lostWrite, "", edits{"storage/inspect.go": withFalse("in.reach() < needed")}},
	{"the record is not lowered", "sound", "", edits{"storage/logend.go": {"r.Index = min(r.Index, index)", ""}}},
	{"a stale record counts", "sound", "", edits{"storage/inspect.go": {"if in.ballot.hasChecksum {", "if true {"}}},
	{"a page may hide its last keys", lostWrite, "", edits{"storage/pages.go": withFalse("start != keysAt")}},
	{"the log's bucket may vanish", lostWrite, "", edits{"storage/bolt.go": withFalse("!hasKnownBuckets")}},
	{"the list of segments is believed", wrongData, "", edits{"storage/segment_list.go": {"asDamage(path, list.check())", "nil"}}},

	// With damage that a snapshot covers.
	{"covered damage needs a repair", "covered", "", edits{"storage/inspect.go": withFalse("ok && in.hasEntriesIn(damage.Path)")}},
	{"entries after the snapshot may be missing", "", "storage.TestCovered_NeedsAWholeRest", edits{"storage/covered.go": {
		"		if l.Index != next {\n			return errIncomplete\n		}\n		next++", "next = l.Index + 1",
	}}},
	{"the log's end needs no record", "", "storage.TestCovered_NeedsAWholeRest", edits{"storage/covered.go": withFalse("!hasRecord")}},
	{"the rest may be of a replaced log", "", "storage.TestCovered_KeepsNoReplacedLog", edits{
		"storage/covered.go": withFalse("!in.continues(snapshot)"),
	}},
	{"the vote is dropped with covered entries", "vote,covered", "", edits{"storage/covered.go": {
		"	next, err := kept.writeCopy(", "delete(kept.values, string(voteKey))\nnext, err := kept.writeCopy(",
	}}},
	{"the covered log is deleted before its copy exists", "covered", "", edits{"storage/covered.go": {
		`	"math"`, `"math"; "os"`,
		"	next, err := kept.writeCopy(", "_ = os.RemoveAll(filepath.Join(in.dir, walDir))\nnext, err := kept.writeCopy(",
	}}},

	// In doubt.
	{"a torn meta page raises no doubt", lostWrite + ",vote,term", "", edits{"storage/pages.go": {"w.isTorn = true", ""}}},
	{"a torn frame raises no doubt", lostWrite, "", edits{"storage/segment_list.go": withFalse(`len(bytes.TrimLeft(rest, "\x00")) > 0`)}},
	{"a missing tail raises no doubt", lostWrite, "", edits{"storage/segment_list.go": {`torn = atEnd("it is missing or cut off")`, ""}}},
	{"a restart forgets the doubt", lostWrite, "TestDoubt_ElectsNoLeaderWithoutTheLostWrite", edits{
		"storage/identity.go": {`json:"doubt,omitempty"`, `json:"-"`},
	}},
	{"a node in doubt votes", lostWrite, "", edits{"peers/transport.go": {"t.interceptInDoubt(rpc)", "false"}}},
	{"a node in doubt stands", lostWrite, "TestDoubt_ElectsNoLeaderWithoutTheLostWrite", edits{
		"peers/doubt.go": {"return errInDoubt", ""}, "node.go": withFalse("n.isInDoubt()"),
	}},
	{"a node in doubt votes again in its term", "vote", "", edits{"storage/doubt.go": {"return s.spendVote()", "return nil"}}},
	{"a node in doubt returns to an earlier term", "term", "", edits{"storage/doubt.go": withFalse("reached > s.Term()")}},
	{"a bound leaves out a silent voter", lostWrite, "", edits{"doubt.go": withTrue("len(missing) == 0")}},
	{"the only voter of a log stands in doubt", lostWrite + ",spare", "TestDoubt_TheFirstServerDoesNotLeadAlone", edits{
		"failover.go": {" && !f.n.isInDoubt()", ""}, "node.go": withFalse("n.isInDoubt()"),
	}},
	{"the suspect log names the voters", "", "TestDoubt_TheFirstServerDoesNotLeadAlone", edits{
		"doubt.go": {"q.widen(e.WithSnapshot(applied))", "q.widen(storage.Electorate{}.WithSnapshot(applied))"},
	}},
	{"an uncommitted removal counts", lostWrite, "TestDoubt_TrustsNoUncommittedRemoval", edits{
		"doubt_inquiry.go": {"voters := q.electorate.IDs()", "voters := q.newest().Log.Voters"},
	}},
	{"the only voter ignores its spare", "spare,leader", "TestDoubt_TheOnlyVoterAsksItsSpare", edits{
		"doubt_inquiry.go": {" || q.mayHaveCommittedAlone(w.Log)", ""},
	}},
	{"newer configurations are ignored", "", "TestDoubt_WaitsForAVoterThatOnlyOthersKnow", edits{"doubt_inquiry.go": {
		"		committed := storage.Position{", "if w != nil { continue }\ncommitted := storage.Position{",
	}}},
	{"under a leader the bound is the own log", "", "TestDoubt_UnderALeaderLastsUntilTheLogIsComplete", edits{"doubt.go": {
		"doubt.Bound = new(endOf(holder.Log))", "if doubt.Bound = new(endOf(holder.Log)); len(missing) > 0 { *doubt.Bound = endOf(q.own) }",
	}}},
	{"a leader counts without a majority", "", "TestDoubt_TrustsNoLeaderWithoutAMajority", edits{
		"doubt_inquiry.go": withTrue("followers > len(leader.Log.Voters)/2"),
	}},
	{"positions are compared without their terms", "", "TestDoubt_ComparesTermsBeforeIndexes", edits{
		"storage/doubt.go": {"cmp.Compare(p.Term, other.Term), ", ""},
	}},
	{"a second torn write keeps the bound", "", "TestDoubt_ASecondTornWriteNeedsANewBound", edits{
		"storage/inspect.go": {"next.Known = stored.Known", "next.Known, next.Bound = stored.Known, stored.Bound"},
	}},
	{"any log reaches the bound", lostWrite, "", edits{"storage/doubt.go": {" && last.Compare(*d.Bound) >= 0", ""}}},

	// While it runs.
	{"a deleted log takes entries", "durable", "", edits{"storage/filelog_write.go": {"StoreLogs(logs), f.checkNames())", "StoreLogs(logs))"}}},
	{"bbolt writes to a damaged tree", "durable", "", edits{"storage/bolt.go": {
		"c, err := readBolt(db.file, from, to, nil)", "c, err := content{}, error(nil)",
	}}},
	{"the log is not scrubbed", "sound", "TestScrub_ReplacesRotOnAllServers", edits{"storage/scrub.go": {", c.s.files.scrub(pace))", ")"}}},
	{"the snapshot is not scrubbed", "sound", "", edits{"storage/scrub.go": {"c.scrubSnapshot(pace), ", ""}}},
	{"a rewrite drops unapplied entries", "", "TestScrub_KeepsUnappliedEntries", edits{
		"storage/rewrite.go": {"min(from, oldestRecent, f.last)", "min(oldestRecent, f.last)"},
	}},
	{"a rewrite drops the vote", "vote,sound", "", edits{"storage/rewrite.go": {
		"range f.values {", "range f.values {\nif string(key) == string(voteKey) { continue }",
	}}},

	// After a failed read.
	{"an unreadable entry counts as absent", "deletion,log", "TestSnapshot_OfAnUnreadableEntryIsRefused", edits{
		"peers/snapshots.go": {"errors.Is(err, raft.ErrLogNotFound)", "err != nil"},
	}},
	{"a snapshot counts although it was not loaded", "", "TestSnapshot_CountsOnlyWhenItIsLoaded", edits{
		"storage/received.go": {"s.expected.Store(index)", ""},
	}},
	{"a node that waits for a repair never looks again", "progress", "TestRepair_EndsWhenTheFilesAreIntactAgain", edits{
		"repair.go": withFalse("!isGranted && began.After(nextCheck)"),
	}},

	// After a failed write.
	{"a sealed tail stays the tail", "progress", "", edits{"storage/wal.go": withFalse("tail.indexStart > 0")}},
	{"the WAL is not opened again", "sound,progress", "", edits{"storage/filelog_write.go": {"err := f.reopenWAL()", "err := error(nil)"}}},
	{"bbolt reuses pages after a failed sync", "durable", "", edits{"storage/filelog_write.go": {"err := f.bolt.settle()", "err := error(nil)"}}},

	// In a repair.
	{"a repair does not ask the leader", "permission", "", edits{"repair.go": {`err := n.requestRepair("")`, "var err error"}}},
	{"a repair needs no sound majority", "", "TestRepair_WaitsForASoundMajority", edits{
		"repair.go": withFalse("sound <= len(n.voters())/2"),
	}},
	{"a removed server repairs its way back", "removed", "TestRepair_UndoesNoRemoval", edits{
		"repair.go": {"case !isMember:", "case !isMember:\nreturn nil\ncase false:"},
	}},
	{"a repair keeps the server's id", wrongData, "", edits{"storage/repair.go": {"next := newIdentity(old.Name)", "next := old"}}},
	{"a repair does not resume", "starts", "", edits{"storage/store.go": {
		"	if id.Repair.Moving {\n", "	if id.Repair.Moving {\nnext := id\nnext.Repair.Moving = false\n_ = next.save(dir)\n",
	}}},
}

func TestDiskMutants_AreCaught(t *testing.T) {
	need.Long(t, "disk-mutants")
	requireCaught(t, "TestDiskSearch", diskMutants)
}
