package storage

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/crc64"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
)

// A snapshot is a directory named TERM-INDEX-TIME. Raft's description in it has a checksum of the
// state, but none of its own. With a wrong index or term, a node would delete its log, or win an
// election with entries that it lacks. So a further file has that checksum. A snapshot of an older
// release is compared with what it repeats instead. Snapshots are ordered by their names alone.

const (
	descriptionFile = "meta.json"
	checksumFile    = "meta.sum"
)

// description is the content of descriptionFile.
type description struct {
	raft.SnapshotMeta
	CRC []byte // of the state
}

// descriptionChecksum leaves out the state's size and checksum, which are compared with the state.
func descriptionChecksum(m raft.SnapshotMeta) []byte {
	text := fmt.Appendf(nil, "%d %d %d", m.Term, m.Index, m.ConfigurationIndex)
	for _, s := range m.Configuration.Servers {
		text = fmt.Appendf(text, " %d %s %s", s.Suffrage, s.ID, s.Address)
	}
	return fmt.Appendf(nil, "%08x\n", crc32.Checksum(text, castagnoli))
}

// snapshotNames returns id, term and index of a data directory's complete snapshots, newest first.
func snapshotNames(dir string) (all []raft.SnapshotMeta, err error) {
	path := filepath.Join(dir, snapshotsDir)
	entries, err := os.ReadDir(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		m := raft.SnapshotMeta{ID: e.Name()}
		if _, err := fmt.Sscanf(m.ID, "%d-%d-%d\n", &m.Term, &m.Index, new(int64)); err == nil {
			all = append(all, m)
		}
	}
	slices.SortFunc(all, newestFirst)
	return all, asDamage(path, err)
}

func newestFirst(a, b raft.SnapshotMeta) int {
	return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.ID, a.ID))
}

// readSnapshots is snapshotNames for a caller that can do with those that are readable.
func readSnapshots(dir string) []raft.SnapshotMeta {
	names, _ := snapshotNames(dir)
	return names
}

// describeSnapshots returns the descriptions that are sound, newest first. That must include the
// newest snapshot, since the log may lack what it has.
func describeSnapshots(dir string) (sound []raft.SnapshotMeta, err error) {
	names, err := snapshotNames(dir)
	for i, name := range names {
		d, readErr := readDescription(dir, name)
		if readErr == nil {
			sound = append(sound, d.SnapshotMeta)
		} else if i == 0 {
			return nil, readErr
		}
	}
	return sound, err
}

// addChecksum protects the sound description of an older release from now on.
func addChecksum(dir string, m raft.SnapshotMeta) {
	path := filepath.Join(dir, snapshotsDir, m.ID, checksumFile)
	if found, _ := exists(path); !found && writeSynced(path+partialSuffix, descriptionChecksum(m)) == nil {
		_ = os.Rename(path+partialSuffix, path) // The next start tries again.
	}
}

// readDescription returns the checked description of one of snapshotNames.
func readDescription(dir string, name raft.SnapshotMeta) (d description, err error) {
	path := filepath.Join(dir, snapshotsDir, name.ID, descriptionFile)
	text, err := readSmall(path)
	if err != nil {
		return d, err
	}
	if err := json.Unmarshal(text, &d); err != nil {
		damage := newDamage(path, err)
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			damage.Offset = max(syntax.Offset-1, 0)
		}
		return d, damage
	}
	matchesName := d.ID == name.ID && d.Term == name.Term && d.Index == name.Index
	if !matchesName || d.Version != raft.SnapshotVersionMax {
		return d, newDamage(path, errors.New("it does not describe the snapshot that its directory names"))
	}
	sum, err := readSmall(filepath.Join(filepath.Dir(path), checksumFile))
	if errors.Is(err, os.ErrNotExist) {
		return d, asDamage(path, d.checkMembers())
	}
	if err == nil && !bytes.Equal(sum, descriptionChecksum(d.SnapshotMeta)) {
		err = newDamage(path, errChecksum)
	}
	return d, err
}

// checkMembers uses that each address is the server's id, and that Raft lists the voters twice.
func (d description) checkMembers() error {
	var voters, repeated []string
	for _, s := range d.Configuration.Servers {
		if string(s.Address) != string(s.ID) {
			return fmt.Errorf("server %q has the address %q", s.ID, s.Address)
		}
		if s.Suffrage == raft.Voter {
			voters = append(voters, string(s.ID))
		}
	}
	err := codec.NewDecoderBytes(d.Peers, msgpack).Decode(&repeated)
	if err != nil || !slices.Equal(voters, repeated) || d.ConfigurationIndex > d.Index {
		return errors.New("its lists of the members contradict each other")
	}
	return nil
}

// checkSnapshot reads all files of a snapshot.
func checkSnapshot(dir string, name raft.SnapshotMeta, pace Pace) error {
	d, err := readDescription(dir, name)
	if err != nil {
		return err
	}
	return readDirect(filepath.Join(dir, snapshotsDir, name.ID, stateFile), pace, func(r io.Reader) error {
		sum := crc64.New(crc64.MakeTable(crc64.ECMA))
		// The size may be damaged, and a tiny buffer would take a read from the disk for every few bytes.
		buffer := min(max(d.Size, 64<<10), 1<<20)
		size, err := io.Copy(sum, bufio.NewReaderSize(r, int(buffer)))
		if err == nil && (size != d.Size || !bytes.Equal(sum.Sum(nil), d.CRC)) {
			return errChecksum
		}
		return err
	})
}
