package agent

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/archive"
	"muster/transport/client"
)

// A world with an upload gets one copy of it on each of its hosts:
//
//	archives/HASH                    the cache, which only the agent can enter
//	WORLD.GENERATION.ID/files/       the copy, which belongs to the user of the programs
//	WORLD.GENERATION.ID/copy.json    a copyNote; a copy without one is incomplete
//
// Later attempts find the copy as the earlier ones have left it. Only the agent can enter the
// directory of a copy until that is complete. After that it touches nothing below files/, except to
// delete all of it. So no link of a program can mislead it.
//
// upload_dirs.go chooses the directories, upload_fetch.go fills the cache, and upload_cleaner.go
// deletes.
const (
	archivesDir  = "archives"
	filesDir     = "files"
	copyNoteFile = "copy.json"
)

// uploadVariable names the copy for its programs.
const uploadVariable = "MUSTER_UPLOAD_DIR"

// copyNote describes a complete copy. Agents of later releases read it.
type copyNote struct {
	// Logs is the directory of its generation below --log-dir.
	Logs string
	// Boot is the Machine.Boot in which it was unpacked. It is valid only in that one until it is
	// Synced: a start does not wait for the disk.
	Boot   string
	Synced bool
}

// uploads is what an agent knows of archives and copies beyond their files. Safe for concurrent
// use.
type uploads struct {
	locks pathLocks

	mu    sync.Mutex
	users map[uint64]uint64 // the generations of the runs with an upload, by spawn order
	short shortage
}

// use keeps the copy of a run until release.
func (u *uploads) use(number uint64, order *musterv1.SpawnOrder) {
	if order.GetUpload() == nil {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.users == nil {
		u.users = map[uint64]uint64{}
	}
	u.users[number] = order.GetGeneration()
}

func (u *uploads) release(number uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.users, number)
}

func (u *uploads) wereUsed() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.users != nil
}

func (u *uploads) isUsed(generation uint64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, used := range u.users {
		if used == generation {
			return true
		}
	}
	return false
}

// copyOf returns the directory of an order's copy. Its name differs for each cluster, archive and
// user, so that no world inherits the copy of another.
func (a *Agent) copyOf(order *musterv1.SpawnOrder, u *User) (string, error) {
	parent, err := a.uploadDir(u)
	world, uid := order.GetProc().GetWorld(), -1
	if u != nil {
		uid = int(u.Uid)
	}
	id := sha256.Sum256(fmt.Appendln(nil, order.GetClusterId(), order.GetCreated(), world, order.GetUpload().GetHash(), uid))
	short := strings.ToValidUTF8(world[:min(len(world), 128)], "")
	return filepath.Join(parent, fmt.Sprintf("%s.%d.%x", short, order.GetGeneration(), id[:8])), err
}

// filesOf returns the copy that the programs of an order see; empty if they have none.
func (a *Agent) filesOf(order *musterv1.SpawnOrder) string {
	if order.GetUpload() == nil {
		return ""
	}
	u, _ := a.userOf(order)      // the start reports this error
	dir, _ := a.copyOf(order, u) // and the fetch this one
	return filepath.Join(dir, filesDir)
}

// directoryOf returns where the program of an order starts; empty means the agent's directory.
func (a *Agent) directoryOf(order *musterv1.SpawnOrder) string {
	return cmp.Or(order.GetExec().GetWorkingDirectory(), a.filesOf(order))
}

// withUploadDir returns the variables of a program with its uploadVariable, and with no other value
// of that.
func (a *Agent) withUploadDir(env []string, order *musterv1.SpawnOrder) []string {
	env = slices.DeleteFunc(env, func(v string) bool { return strings.HasPrefix(v, uploadVariable+"=") })
	if files := a.filesOf(order); files != "" {
		env = append(env, uploadVariable+"="+files)
	}
	return env
}

// worldFault is a failure that another host would have, too.
type worldFault struct{ error }

// fetch is the client.MemberConfig.Fetch of this host. It returns when ctx ends, even if a disk
// hangs.
func (a *Agent) fetch(ctx context.Context, rank *client.Rank) error {
	u, err := a.userOf(rank.Order)
	if err != nil || a.isClosed() {
		return nil // Spawn handles both
	}
	result := make(chan error, 1)
	a.running.Go(func() { result <- a.provideCopy(ctx, rank.Order, u) })
	select {
	case err = <-result:
	case <-ctx.Done():
	}
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	if _, ofWorld := errors.AsType[worldFault](err); ofWorld {
		a.logOf(rank).Warn("rank cannot be started", "error", err)
		return err
	}
	return a.blameHost(rank, err)
}

// provideCopy makes the copy of an order, unless it exists.
func (a *Agent) provideCopy(ctx context.Context, order *musterv1.SpawnOrder, u *User) error {
	dir, err := a.copyOf(order, u)
	if err != nil {
		return err
	}
	unlock, err := a.uploads.locks.lock(ctx, dir)
	if err != nil {
		return err
	}
	defer unlock()
	if a.isUsable(dir) {
		return nil
	}
	if err := a.createUploadDir(filepath.Dir(dir), u); err != nil {
		return err
	}
	// The cache is not synced, and the disk of a server may have damaged its archive.
	const tries = 3
	for try := 1; ; try++ {
		if err = a.deleteCopy(dir); err == nil {
			err = a.makeCopy(ctx, dir, order, u)
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, archive.ErrInvalid) || try == tries {
			break
		}
	}
	_ = a.deleteCopy(dir) // else the cleaner does
	return a.blameFor(err, filepath.Dir(dir), order.GetUpload())
}

// blameFor returns the error to report for a copy that could not be made below a directory. Other
// teams can read why a host is set aside, so such an error names neither the world nor its files.
func (a *Agent) blameFor(err error, dir string, upload *musterv1.Archive) error {
	errno, ofSystem := errors.AsType[syscall.Errno](err)
	switch {
	case errors.Is(err, archive.ErrInvalid):
		return worldFault{fmt.Errorf("its upload is damaged on the servers: %w", err)}
	case errno == syscall.EMLINK || errno == syscall.ENAMETOOLONG || errno == syscall.EILSEQ:
		return worldFault{fmt.Errorf("the file system of its host refuses an entry of its upload: %w", err)}
	case isFull(err):
		err = fmt.Errorf("an upload does not fit into %s: %w", dir, errno)
		a.noteShortage(dir, upload, err)
	case ofSystem:
		return fmt.Errorf("cannot store an upload in %s: %w; mend that, or give another --upload-dir", dir, errno)
	}
	return err
}

func (a *Agent) makeCopy(ctx context.Context, dir string, order *musterv1.SpawnOrder, u *User) error {
	machine, upload := a.cfg.State.machine, order.GetUpload()
	file, path, err := a.openArchive(ctx, order, filepath.Dir(dir))
	if err != nil {
		return err
	}
	defer file.Close()
	if err = a.needSpace(filepath.Dir(dir), upload.GetUnpackedBytes()); err == nil {
		err = machine.Unpack(dir, filesDir, interruptible{ctx, io.NewSectionReader(file, 0, int64(upload.GetBytes()))}, upload, u)
	}
	if err == nil {
		logs := filepath.Join(order.GetProc().GetWorld(), fmt.Sprintf("%d.%s", order.GetGeneration(), order.GetClusterId()))
		err = a.writeNote(dir, copyNote{Logs: logs, Boot: machine.Boot()}, Unsynced)
	}
	if errors.Is(err, archive.ErrInvalid) || isFull(err) {
		a.deleteArchive(path)
	}
	return err
}

// isUsable reports whether a copy is complete, and no crash of the machine can have damaged it.
func (a *Agent) isUsable(dir string) bool {
	machine := a.cfg.State.machine
	note, complete := a.readNote(dir)
	_, err := machine.Stat(filepath.Join(dir, filesDir), false)
	return complete && err == nil && (note.Synced || note.Boot == machine.Boot())
}

func (a *Agent) readNote(dir string) (note copyNote, found bool) {
	text, err := a.cfg.State.machine.ReadFile(filepath.Join(dir, copyNoteFile))
	return note, err == nil && json.Unmarshal(text, &note) == nil
}

func (a *Agent) writeNote(dir string, note copyNote, mode WriteMode) error {
	text, _ := json.Marshal(note) // cannot fail
	return a.cfg.State.machine.WriteFile(filepath.Join(dir, copyNoteFile), text, mode)
}

// deleteCopy deletes the note first, so that a part of the copy never counts as complete.
func (a *Agent) deleteCopy(dir string) error {
	if err := a.cfg.State.machine.RemoveAll(filepath.Join(dir, copyNoteFile)); err != nil {
		return err
	}
	return a.cfg.State.machine.RemoveAll(dir)
}

// interruptible is a reader that fails when its context has ended.
type interruptible struct {
	ctx context.Context
	r   io.Reader
}

func (i interruptible) Read(p []byte) (int, error) {
	if err := i.ctx.Err(); err != nil {
		return 0, err
	}
	return i.r.Read(p)
}

// pathLocks has a lock for each path. The zero value is ready for use.
type pathLocks struct {
	held sync.Map // channels that are closed at the unlock
}

// try returns nil and the channel of the holder if the lock is taken.
func (l *pathLocks) try(path string) (unlock func(), released <-chan struct{}) {
	own := make(chan struct{})
	if other, taken := l.held.LoadOrStore(path, own); taken {
		return nil, other.(chan struct{})
	}
	return func() {
		l.held.Delete(path)
		close(own)
	}, nil
}

func (l *pathLocks) lock(ctx context.Context, path string) (unlock func(), err error) {
	for ctx.Err() == nil {
		unlock, released := l.try(path)
		if unlock != nil {
			return unlock, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
		}
	}
	return nil, ctx.Err()
}
