package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"google.golang.org/protobuf/proto"

	"muster/proto/earlier"
	musterv1 "muster/proto/muster/v1"
)

// The data directory of the earlier release has the same files as a present one, but its entries
// would apply as empty ones. It is recognized without the log stores, since they write when they
// open a log, and wait for the lock of a running server.

// ErrEarlierRelease means that a data directory needs a migration.
var ErrEarlierRelease = errors.New("the data of the earlier release " + earlier.Release)

// CheckRelease returns ErrEarlierRelease if a directory has the data of the earlier release. It
// only reads, and leaves damage to Open.
//
// Release 72d4c91 took such a directory for that of an empty cluster. If that cluster has since
// been used or has taken a snapshot, it must keep running. The directory then passes with a
// warning.
func CheckRelease(dir string) (warning string, err error) {
	snapshot, isEarlier := newestSnapshot(dir)
	if !isEarlier {
		last := lastEntry(dir, earlier.IsEntry)
		if last == 0 {
			return "", nil
		}
		if snapshot > last || lastEntry(dir, isUse) > last {
			return fmt.Sprintf("%s has a cluster that began empty on top of %v; that data is ignored, and snapshots destroy it: "+
				"copy the directory if you need it (runbook: migrate.md)", dir, ErrEarlierRelease), nil
		}
	}
	return "", fmt.Errorf("%s has %w, whose format is different; nothing was changed: run the earlier servers again, "+
		"save the state with their binary (`muster state save`), and restore that file into a new cluster with empty data directories "+
		"(`muster state restore`) (runbook: migrate.md)", dir, ErrEarlierRelease)
}

// newestSnapshot examines the snapshot from which a server would start. Without one, index is 0.
func newestSnapshot(dir string) (index uint64, isEarlier bool) {
	snapshots := readSnapshots(dir)
	if len(snapshots) == 0 {
		return 0, false
	}
	file, err := openToRead(filepath.Join(dir, snapshotsDir, snapshots[0].ID, stateFile))
	if err != nil {
		return 0, false
	}
	defer file.Close()
	head, _ := io.ReadAll(io.LimitReader(file, earlier.HeadBytes))
	return snapshots[0].Index, earlier.IsStateFile(head)
}

// lastEntry returns the index of the last readable entry with commands that meets a condition; 0 if
// there is none.
func lastEntry(dir string, meets func(entry []byte) bool) (index uint64) {
	visit := func(l *raft.Log) {
		if l.Index > index && l.Type == raft.LogCommand && meets(l.Data) && matchesChecksum(l) {
			index = l.Index
		}
	}
	visitBoltEntries(filepath.Join(dir, boltFile), visit)
	visitWALEntries(filepath.Join(dir, walDir), visit)
	return index
}

// isUse reports whether an entry of a later release adds something that users would miss. Servers
// and hosts write entries by themselves, too.
func isUse(data []byte) bool {
	entry := &musterv1.Entry{}
	return proto.Unmarshal(data, entry) == nil && slices.ContainsFunc(entry.Commands, func(c *musterv1.Command) bool {
		procJoins := c.GetJoin() != nil && c.GetJoin().Role != musterv1.Role_ROLE_HOST
		return procJoins || c.GetUpsertWorld() != nil || c.GetRestoreCommit() != nil || c.GetInvite() != nil
	})
}

// visitBoltEntries visits the readable entries of a bbolt file, in no particular order.
func visitBoltEntries(path string, visit func(*raft.Log)) {
	_, _ = readBoltFile(path, func(_ uint64, k boltKey) error {
		if l, err := k.entry(); err == nil {
			visit(l)
		}
		return nil
	})
}

// visitWALEntries visits the readable entries of the segments in a directory.
func visitWALEntries(dir string, visit func(*raft.Log)) {
	for _, name := range segmentNames(dir) {
		b, _, _ := readSegment(filepath.Join(dir, name))
		f, _ := readFrames(bytes.NewReader(b), math.MaxUint64)
		for _, at := range f.entries[:f.intact] {
			var l raft.Log
			frame := b[at+frameHeader:][:binary.LittleEndian.Uint32(b[at+4:])]
			if withoutPanic(func() error { return (&wal.BinaryCodec{}).Decode(frame, &l) }) == nil {
				visit(&l)
			}
		}
	}
}
