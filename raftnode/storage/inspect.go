package storage

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/raft"
)

// The log stores change their files as they open them, and overwrite the traces of a loss. So a
// start first reads the files without them. There are three outcomes:
//
//	sound      also after a killed process, unless that was creating or writing a segment
//	in doubt   the last write is torn. A power cut does that to a write that nobody has relied on,
//	           and a bad disk to one that was acknowledged. See doubt.go.
//	damaged    anything else. The node does not start. See repair.go.
//
// For example, the record says that the last write took the log from 40 to 42. A log that ends at
// 40 is in doubt if it has a torn write, and else damaged. One that ends at 39 is always damaged.

// inspection is what a data directory has.
type inspection struct {
	dir       string
	identity  Identity
	bolt      content // of raft.db
	log       content // of the WAL if there is one, and else of raft.db
	inWAL     bool
	ballot    ballot
	snapshots []raft.SnapshotMeta // by their names
	recorded  logEnd
}

// inspect checks a data directory, and changes nothing. An empty kind accepts either log store.
func inspect(dir string, id Identity, kind LogKind) (*inspection, error) {
	unlock, err := lockDir(dir, syscall.LOCK_SH)
	if err != nil {
		return nil, err
	}
	defer unlock()
	in := &inspection{dir: dir, identity: id}
	if err := in.read(kind); err != nil {
		return nil, err
	}
	return in, cmp.Or(in.checkCluster(), in.checkEnd(), in.checkSnapshot())
}

func (in *inspection) boltPath() string { return filepath.Join(in.dir, boltFile) }

func (in *inspection) read(kind LogKind) (err error) {
	if in.bolt, err = readBoltFile(in.boltPath(), nil); err != nil {
		return err
	}
	if in.ballot, err = readBallot(in.bolt.values); err != nil {
		return newDamage(in.boltPath(), err)
	}
	if in.ballot.hasChecksum {
		in.recorded = readLogEnd(in.dir)
	}
	if in.snapshots, err = snapshotNames(in.dir); err != nil {
		return err
	}
	if in.inWAL, err = exists(filepath.Join(in.dir, walDir)); err != nil {
		return err
	}
	if err := checkLogKind(in.dir, kind, in.bolt.last > 0, in.inWAL); err != nil {
		return err
	}
	in.log = in.bolt
	if in.inWAL || kind == WAL { // After a migration, raft.db alone would pass for an empty log.
		in.log, err = readWAL(filepath.Join(in.dir, walDir))
	}
	return err
}

// snapshotIndex returns where a snapshot ends, counted from the newest; 0 if there are fewer.
func (in *inspection) snapshotIndex(age int) uint64 {
	if age >= len(in.snapshots) {
		return 0
	}
	return in.snapshots[age].Index
}

func (in *inspection) reach() uint64 { return max(in.log.last, in.snapshotIndex(0)) }

// checkCluster refuses a directory that has lost a whole part.
func (in *inspection) checkCluster() error {
	cluster := in.identity.ClusterID
	isUsed := in.ballot.term > 0 || in.reach() > 0
	switch {
	case cluster == "" && isUsed:
		return newDamage(in.dir, fmt.Errorf("there is a log, but no %s that names its cluster", identityFile))
	case cluster == "":
		return nil
	case in.bolt.values == nil:
		return newDamage(in.boltPath(), errors.New("it is missing or empty, so the term and vote are lost"))
	case string(in.log.values[string(clusterKey)]) != cluster:
		return newDamage(in.dir, fmt.Errorf("%s names cluster %s, but the log is missing or belongs to another cluster", identityFile, cluster))
	}
	return nil
}

// checkEnd refuses a directory that has lost more than a torn write.
func (in *inspection) checkEnd() error {
	needed, path := in.recorded.Index, in.dir
	if in.log.torn != nil {
		needed, path = in.recorded.BeforeLastWrite, in.log.torn.Path
	}
	hasStood := in.ballot.vote != nil && string(in.ballot.vote[8:]) == in.identity.ServerID
	switch {
	case in.reach() < needed:
		return newDamage(path, fmt.Errorf("the log ends at index %d, but it had reached %d", in.reach(), in.recorded.Index))
	case in.reach() == 0 && hasStood:
		return newDamage(path, errors.New("the log is empty, but this server has stood for election"))
	case in.bolt.torn == nil:
		return asDamage(in.boltPath(), in.recorded.checkBallot(in.ballot))
	}
	return nil
}

// checkSnapshot requires that the newest snapshot is sound, and that the log follows it.
func (in *inspection) checkSnapshot() error {
	if newest := in.snapshotIndex(0); newest+1 < in.log.first {
		return newDamage(in.dir, fmt.Errorf("the log begins at index %d, but the newest readable snapshot ends at %d", in.log.first, newest))
	}
	if len(in.snapshots) == 0 {
		return nil
	}
	err := checkSnapshot(in.dir, in.snapshots[0], unpaced)
	if damage, ok := errors.AsType[*Damage](err); ok {
		damage.dispensable = in.log.first <= in.snapshotIndex(1)+1 && in.log.last >= in.snapshotIndex(0)
	}
	return err
}

// torn describes why the directory is in doubt; empty if it is not.
func (in *inspection) torn() string {
	torn := cmp.Or(in.log.torn, in.bolt.torn)
	switch {
	case torn == nil || in.identity.ClusterID == "":
		return ""
	case in.reach() < in.recorded.Index:
		return fmt.Sprintf("%s, and the log ends at index %d instead of %d", torn.Finding(), in.reach(), in.recorded.Index)
	}
	return torn.Finding()
}

// accept must precede the opening of a log store. It stores a doubt, and then lowers the record to
// what is left. It raises nothing, since the files may not be synced yet.
func (in *inspection) accept() (*endRecord, error) {
	if cause := in.torn(); cause != "" {
		in.identity.Doubt = &Doubt{Cause: cause}
		if err := in.identity.save(in.dir); err != nil {
			return nil, err
		}
	}
	return createEndRecord(in.dir, logEnd{
		Index: min(in.recorded.Index, in.reach()), BeforeLastWrite: in.recorded.BeforeLastWrite,
		Term: min(in.recorded.Term, in.ballot.term), VotedTerm: min(in.recorded.VotedTerm, in.ballot.votedTerm()),
	})
}
