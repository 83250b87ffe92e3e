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
	{"a stale record counts", "sound", "", edits{"storage/inspect.go": withTrue("in.ballot.hasChecksum")}},
	{"a page may hide its last keys", lostWrite, "", edits{"storage/pages.go": withFalse("start != keysAt")}},
	{"the log's bucket may vanish", lostWrite, "", edits{"storage/bolt.go": withFalse("!hasKnownBuckets")}},
	{"the list of segments is believed", wrongData, "", edits{"storage/segment_list.go": {"asDamage(path, list.check())", "nil"}}},

	// In doubt.
	{"a torn meta page raises no doubt", lostWrite + ",vote,term", "", edits{"storage/pages.go": {"w.isTorn = true", ""}}},
	{"a torn frame raises no doubt", lostWrite, "", edits{"storage/segment_list.go": withFalse(`len(bytes.TrimLeft(rest, "\x00")) > 0`)}},
	{"a missing tail raises no doubt", lostWrite, "", edits{"storage/segment_list.go": {`torn = atEnd("it is missing or cut off")`, ""}}},
	{"a restart forgets the doubt", lostWrite, "TestDoubt_ElectsNoLeaderWithoutTheLostWrite", edits{
		"storage/identity.go": {`json:"doubt,omitempty"`, `json:"-"`},
	}},
	{"a node in doubt votes", lostWrite, "", edits{"peers/transport.go": {"t.interceptInDoubt(rpc)", "false"}}},
	{"a node in doubt stands", lostWrite, "TestDoubt_ElectsNoLeaderWithoutTheLostWrite", edits{"peers/doubt.go": {"return errInDoubt", ""}}},
	{"a node in doubt votes again in its term", "vote", "", edits{"storage/doubt.go": {"return s.spendVote()", "return nil"}}},
	{"a node in doubt returns to an earlier term", "term", "", edits{"storage/doubt.go": withFalse("reached > s.Term()")}},
	{"a bound leaves out a silent voter", lostWrite, "", edits{"doubt.go": withFalse("len(silent) > 0")}},
	{"any log reaches the bound", lostWrite, "", edits{"storage/doubt.go": {" && last.Compare(*d.Bound) >= 0", ""}}},

	// While it runs.
	{"a deleted log takes entries", "durable", "", edits{"storage/filelog_write.go": {"StoreLogs(logs), f.checkNames())", "StoreLogs(logs))"}}},
	{"bbolt writes to a damaged tree", "durable", "", edits{"storage/bolt.go": {
		"c, err := readBolt(db.file, from, to, nil)", "c, err := content{}, error(nil)",
	}}},
	{"the log is not scrubbed", "sound", "TestScrub_ReplacesRotOnAllServers", edits{"storage/scrub.go": {", c.s.files.scrub(pace))", ")"}}},
	{"the snapshot is not scrubbed", "sound", "", edits{"storage/scrub.go": {"c.scrubSnapshot(pace), ", ""}}},
	{"a rewrite drops the vote", "vote,sound", "", edits{"storage/rewrite.go": {
		"range f.values {", "range f.values {\nif string(key) == string(voteKey) { continue }",
	}}},

	// After a failed write.
	{"a sealed tail stays the tail", "progress", "", edits{"storage/wal.go": withFalse("tail.indexStart > 0")}},
	{"the WAL is not opened again", "sound,progress", "", edits{"storage/filelog_write.go": {"err := f.reopenWAL()", "err := error(nil)"}}},
	{"bbolt reuses pages after a failed sync", "durable", "", edits{"storage/filelog_write.go": {"err := f.bolt.settle()", "err := error(nil)"}}},

	// In a repair.
	{"a repair does not ask the leader", "permission", "", edits{"repair.go": {`err := n.requestRepair("")`, "var err error"}}},
	{"a repair keeps the server's id", wrongData, "", edits{"storage/repair.go": {"next := newIdentity(old.Name)", "next := old"}}},
	{"a repair does not resume", "starts", "", edits{"storage/store.go": {
		"	if id.Repair.Moving {\n", "	if id.Repair.Moving {\nnext := id\nnext.Repair.Moving = false\n_ = next.save(dir)\n",
	}}},
}

func TestDiskMutants_AreCaught(t *testing.T) {
	need.Long(t, "disk-mutants")
	requireCaught(t, "TestDiskSearch", diskMutants)
}
