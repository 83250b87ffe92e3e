package storage

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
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
//	damaged    anything else. The node does not start, unless a snapshot covers the damaged entries.
//	           See repair.go and covered.go.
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
	addresses map[string]string

	// covered is damage that a snapshot covers. If it is set, the log has only the entries from
	// keptFrom on, which are in kept.
	covered  *Damage
	keptFrom uint64
	kept     []*raft.Log
}

// inspect checks a data directory, and changes nothing. An empty kind accepts either log store.
func inspect(dir string, id Identity, kind LogKind) (*inspection, error) {
	unlock, err := lockDir(dir, syscall.LOCK_SH)
	if err != nil {
		return nil, err
	}
	defer unlock()
	in, err := readDirectory(dir, id, kind)
	if err != nil {
		return nil, err
	}
	if in.ballot.term > 0 && !in.ballot.hasChecksum { // The first check has skipped what it could not read.
		if _, err := CheckRelease(dir); err != nil {
			return nil, err
		}
	}
	if in.addresses, err = readAddresses(dir); err != nil {
		return nil, err
	}
	return in, in.check()
}

// readDirectory reads the files. It leaves out damaged entries if a snapshot covers them.
func readDirectory(dir string, id Identity, kind LogKind) (*inspection, error) {
	in := &inspection{dir: dir, identity: id}
	err := in.read(kind)
	if damage, ok := errors.AsType[*Damage](err); ok && in.hasEntriesIn(damage.Path) {
		if rest := in.readUncovered(kind, damage); rest != nil {
			return rest, nil
		}
	}
	// Damage in the last write of a WAL passes for a torn write, although it may be in a covered
	// entry.
	if torn := in.log.torn; err == nil && in.inWAL && torn != nil && in.log.last < in.recorded.Index {
		if rest := in.readUncovered(kind, torn); rest != nil && rest.log.torn == nil {
			return rest, nil
		}
	}
	return in, err
}

func (in *inspection) hasEntriesIn(path string) bool {
	if in.inWAL {
		return filepath.Ext(path) == segmentSuffix
	}
	return path == in.boltPath()
}

func (in *inspection) check() error {
	return cmp.Or(in.checkCluster(), in.checkEnd(), in.checkSnapshot())
}

func (in *inspection) boltPath() string { return filepath.Join(in.dir, boltFile) }

func (in *inspection) read(kind LogKind) (err error) {
	if in.snapshots, err = snapshotNames(in.dir); err != nil {
		return err
	}
	if in.inWAL, err = exists(filepath.Join(in.dir, walDir)); err != nil {
		return err
	}
	if in.bolt, err = in.readBolt(); err != nil {
		return err
	}
	if in.ballot, err = readBallot(in.bolt.values); err != nil {
		return newDamage(in.boltPath(), err)
	}
	if in.ballot.hasChecksum {
		if in.recorded, err = readLogEnd(in.dir); err != nil {
			return err
		}
	}
	if err := checkLogKind(in.dir, kind, in.bolt.last > 0, in.inWAL); err != nil {
		return err
	}
	in.log = in.bolt
	if in.inWAL || kind == WAL { // After a migration, raft.db alone would pass for an empty log.
		in.log, err = in.readWAL()
	}
	return err
}

func (in *inspection) readBolt() (content, error) {
	switch {
	case in.inWAL: // Any entries are left over from a migration.
		return readBoltFile(in.boltPath(), nil)
	case in.covered != nil:
		return in.keepFromBolt()
	}
	return verifyBoltFile(in.boltPath())
}

func (in *inspection) readWAL() (content, error) {
	if in.covered != nil {
		return in.keepFromWAL()
	}
	return readWAL(filepath.Join(in.dir, walDir))
}

// values returns the term, the vote and the cluster id, as they are stored.
func (in *inspection) values() map[string][]byte {
	values := map[string][]byte{}
	maps.Copy(values, in.bolt.values)
	if cluster, isStored := in.log.values[string(clusterKey)]; isStored {
		values[string(clusterKey)] = cluster
	}
	return values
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

// doubt returns the doubt with which the node starts, or nil. A further torn write voids the bound,
// since the node may have acknowledged entries beyond it.
func (in *inspection) doubt() *Doubt {
	stored, cause := in.identity.Doubt, in.torn()
	switch {
	case cause == "" && stored == nil:
		return nil
	case cause == "" && stored.Known != nil:
		return stored
	case cause == "": // It is from v1.5.0.
		return stored.Knowing(in.addresses)
	}
	next := &Doubt{Cause: cause}
	if stored != nil {
		next.Known = stored.Known
	}
	next = next.Knowing(in.addresses)
	if hasRecord := in.recorded.Index > 0; !hasRecord {
		next.Known.MayLackMore = true
	}
	return next
}

// accept must precede the opening of a log store. It stores a doubt, and then lowers the record to
// what is left. It raises nothing, since the files may not be synced yet.
func (in *inspection) accept() (*endRecord, error) {
	if doubt := in.doubt(); doubt != in.identity.Doubt {
		in.identity.Doubt = doubt
		if err := in.identity.save(in.dir); err != nil {
			return nil, err
		}
	}
	return createEndRecord(in.dir, logEnd{
		Index: min(in.recorded.Index, in.reach()), BeforeLastWrite: in.recorded.BeforeLastWrite,
		Term: min(in.recorded.Term, in.ballot.term), VotedTerm: min(in.recorded.VotedTerm, in.ballot.votedTerm()),
	})
}
