package node

import (
	"context"
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"muster/cmd/internal/node/paced"
	"muster/cmd/internal/sys/atomicfile"
	"muster/system/archives"
)

const archiveSuffix, draftPattern = ".tar.gz", ".draft-*"

// archiveDir is an archives.Store that keeps each archive in a file named by the archive's hash. It
// leaves other files alone. Create makes the directory if necessary.
type archiveDir string

// openArchiveDir returns the store at path, after deleting the drafts that a crash has left.
func openArchiveDir(path string) archiveDir {
	drafts, _ := fs.Glob(os.DirFS(path), draftPattern)
	for _, name := range drafts {
		_ = os.Remove(filepath.Join(path, name)) // the next start tries again
	}
	return archiveDir(path)
}

func (d archiveDir) pathOf(h archives.Hash) string {
	return filepath.Join(string(d), hex.EncodeToString(h[:])+archiveSuffix)
}

func (d archiveDir) Create() (archives.Draft, error) {
	if err := atomicfile.Mkdir(string(d)); err != nil {
		return nil, err
	}
	f, err := atomicfile.Create(string(d), draftPattern)
	if err != nil {
		return nil, err
	}
	return &archiveDraft{Writer: paced.NewWriter(f), dir: d, file: f}, nil
}

func (d archiveDir) Open(h archives.Hash) (archives.Content, error) {
	f, err := os.Open(d.pathOf(h))
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return struct {
		*io.SectionReader
		io.Closer
	}{io.NewSectionReader(f, 0, info.Size()), f}, nil
}

func (d archiveDir) Remove(h archives.Hash) error {
	if err := paced.Remove(context.Background(), d.pathOf(h)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (d archiveDir) List() (hashes []archives.Hash, _ error) {
	entries, err := os.ReadDir(string(d))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		h, _ := hex.DecodeString(strings.TrimSuffix(e.Name(), archiveSuffix))
		if len(h) == len(archives.Hash{}) && filepath.Base(d.pathOf(archives.Hash(h))) == e.Name() {
			hashes = append(hashes, archives.Hash(h))
		}
	}
	return hashes, err
}

// archiveDraft is an archive that is being written. It is synced in small pieces, so that a sync of
// the Raft log on the same disk waits for one piece at most.
type archiveDraft struct {
	*paced.Writer
	dir  archiveDir
	file atomicfile.File
}

func (d *archiveDraft) Commit(h archives.Hash) error {
	if err := d.Flush(); err != nil {
		return err
	}
	return d.file.Commit(d.dir.pathOf(h))
}

func (d *archiveDraft) Discard() {
	_ = d.Wait() // A piece may still be on its way to the file.
	_ = d.file.Close()
	_ = paced.Remove(context.Background(), d.file.Name()) // after Commit there is no such file
}
