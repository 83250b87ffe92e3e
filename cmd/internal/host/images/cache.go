package images

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/puller"
	"muster/cmd/internal/host/machine"
)

// The cache has one directory, an entry, for each Source.CacheKey. A pull waits for its turn,
// empties the entry, and then writes begunFile, rootfsDir and noteFile in that order. The image is
// whole from then on. After a reboot it is whole only if syncedFile exists, which is written in the
// background. The next sweep deletes an entry that is neither whole nor locked.

const (
	cacheDir, rootfsDir, noteFile = "cache", "rootfs", "image.json"
	// begunFile is older than all files of its image, and is never read. So a cleaner of /var/tmp
	// that has deleted any of them for its age has also deleted this one.
	begunFile = "begun"
	// syncedFile means that the image is on the disk. A start does not wait for that.
	syncedFile = "synced"
	// pullDir is locked by the process that pulls. Other processes try the lock every pullPoll.
	pullDir  = "pull"
	pullPoll = 100 * time.Millisecond
	// maxPullers bounds the concurrent pulls of one owner, since their memory counts toward no job.
	maxPullers = 4
)

// cacheNote is the content of noteFile, and describes a whole image. Agents of later releases read
// it. The modification time of the file records the last use of the image.
type cacheNote struct {
	puller.Result
	// Name is for operators.
	Name string
	// Boot identifies the boot of the pull. Without syncedFile, a reboot invalidates the image.
	Boot string
}

var thisMachine = machine.Local()

// readNote returns the note of a cache entry, and reports whether its image is whole.
func readNote(dir string) (note cacheNote, isWhole bool) {
	if !readJSON(filepath.Join(dir, noteFile), &note) || !exists(filepath.Join(dir, begunFile)) {
		return note, false
	}
	return note, exists(filepath.Join(dir, syncedFile)) || note.Boot == thisMachine.Boot()
}

// Has implements Engine.
func (l *Local) Has(source Source) bool {
	_, isWhole := readNote(l.path(cacheDir, source.CacheKey()))
	return isWhole
}

// useImage returns the locked entry of an image, or ErrNotCached.
func (l *Local) useImage(source Source) (*os.File, cacheNote, error) {
	entry, err := l.lockEntry(source)
	if err != nil {
		return nil, cacheNote{}, err
	}
	note, isWhole := readNote(entry.Name())
	if !isWhole {
		unlock(entry)
		return nil, note, ErrNotCached
	}
	noteUse(entry.Name())
	return entry, note, nil
}

func noteUse(dir string) {
	now := time.Now()
	_ = os.Chtimes(filepath.Join(dir, noteFile), now, now) // a failure only hastens the eviction
}

func (l *Local) lockEntry(source Source) (*os.File, error) {
	if err := l.makeDirs(); err != nil {
		return nil, err
	}
	entry, err := lockShared(l.path(cacheDir, source.CacheKey()))
	return entry, l.diskError(err)
}

// diskError adds the remedy to an error from a file in Dir. It returns nil for nil.
func (l *Local) diskError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w; free space in %s, or give the host another --image-dir", err, l.Dir)
}

// Pull implements Engine.
func (l *Local) Pull(ctx context.Context, source Source, progress func(done, total uint64)) (err error) {
	entry, err := l.lockEntry(source)
	if err != nil {
		return err
	}
	dir := entry.Name()
	m := &meter{report: progress}
	// The room is released last. Otherwise other pulls would find the disk full, and nobody to wait
	// for.
	defer l.space.release(dir, m)
	defer l.sweep() // deletes this entry if the pull has failed
	defer unlock(entry)
	var release func()
	m.withoutStall(func() { release, err = l.awaitTurn(ctx, dir, source.Owner) })
	if err != nil {
		return l.diskError(err)
	}
	defer release()
	if _, isWhole := readNote(dir); isWhole {
		return nil
	}
	if err := resetEntry(dir, source); err != nil {
		return l.diskError(err)
	}
	reserve := func(size machine.Space) (err error) {
		m.withoutStall(func() { err = l.reserve(dir, size, m, source.try.uncounted...) })
		return err
	}
	if err := reserve(source.try.needs); err != nil {
		return err
	}
	result, err := puller.Pull(ctx, puller.Request{
		Image: source.Image, Credentials: source.Credentials, User: source.User, Dir: filepath.Join(dir, rootfsDir),
		BlobDir: l.blobDirOf(source), Retry: source.try.retry, Progress: m.advance,
		Reserve: func(bytes, files uint64) error {
			return reserve(machine.Space{Bytes: int64(bytes), Files: int64(files)})
		},
	})
	if err != nil {
		return err
	}
	note := cacheNote{Result: result, Name: source.Image.GetName(), Boot: thisMachine.Boot()}
	if err := writeJSON(filepath.Join(dir, noteFile), note); err != nil {
		return l.diskError(err)
	}
	if root, err := os.OpenRoot(dir); err == nil {
		go syncEntry(root)
	}
	return nil
}

// awaitTurn waits for one of the owner's maxPullers slots, and for the pull lock of the entry dir.
func (l *Local) awaitTurn(ctx context.Context, dir, owner string) (release func(), _ error) {
	path := filepath.Join(dir, pullDir)
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, err
	}
	stored, _ := l.pullers.LoadOrStore(owner, make(chan struct{}, maxPullers))
	pullers := stored.(chan struct{})
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case pullers <- struct{}{}:
		}
		turn, err := lockUnused(path)
		if err == nil {
			return func() {
				unlock(turn)
				<-pullers
			}, nil
		}
		<-pullers
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, err
		}
		time.Sleep(pullPoll)
	}
}

// resetEntry replaces what an earlier pull has left with an empty rootfsDir.
func resetEntry(dir string, source Source) error {
	for _, name := range []string{noteFile, syncedFile, rootfsDir, begunFile} {
		if err := machine.RemoveTree(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return cmp.Or(
		os.WriteFile(filepath.Join(dir, begunFile), nil, 0o600),
		makeUsersDir(filepath.Join(dir, rootfsDir), source.User),
	)
}

// syncEntry flushes an image to the disk and then writes syncedFile. It takes an open directory,
// since the path may belong to a later pull by the time the flush ends.
func syncEntry(entry *os.Root) {
	defer entry.Close()
	if thisMachine.Sync(entry.Name()) == nil {
		_ = entry.WriteFile(syncedFile, nil, 0o600) // else the next boot pulls it again
	}
}

// sweep deletes the entries that have no whole image, and that no pull writes to.
func (l *Local) sweep() {
	entries, _ := os.ReadDir(l.path(cacheDir))
	for _, entry := range entries {
		dir := l.path(cacheDir, entry.Name())
		if _, isWhole := readNote(dir); !isWhole {
			evict(dir)
		}
	}
}
