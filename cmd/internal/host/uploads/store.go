package uploads

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/archive"
	"muster/transport/client"
)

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
	// Boot identifies the boot in which the copy was unpacked. Until Synced is set, a reboot
	// invalidates the copy, since a start does not wait for the disk.
	Boot   string
	Synced bool
	// Origin has the zero value in the notes of v1.6.0.
	Origin logs.Origin `json:",omitzero"`
	// Unpacked is the time of the file system when the copy was complete, in Unix nanoseconds.
	// Files that have changed since are results. 0 if it is unknown.
	Unpacked int64 `json:",omitempty"`
	// Pruned means that only the results are left, so no program can start in the copy.
	Pruned bool `json:",omitempty"`
}

// Config is what a Store needs of its agent.
type Config struct {
	State *statedir.Dir
	// Dir is the parent of the upload directory; empty = State, or DefaultDir for other users.
	Dir string
	// Output has the logs. The uploaded files are kept at most as long as the logs of their world.
	Output logs.Output
	Client *client.Client
	// CutOff reports whether the host waits for the cluster. A download then has no deadline.
	CutOff func() bool
	Logger hclog.Logger
}

// Store has the archives and copies of a host. Safe for concurrent use.
type Store struct {
	cfg     Config
	machine machine.Machine
	locks   pathLocks
	naming  sync.Mutex // held in chooseDirName

	mu    sync.Mutex
	inUse map[uint64]uint64 // the generations of the runs with an upload, by spawn order
	short shortage

	// Only Clean uses these.
	fates   map[string]*musterv1.LogFates_Fate // by the directory of the copy
	cluster *musterv1.LogFates                 // the latest answer
}

// New returns a store. The caller runs Clean to delete old copies and archives.
func New(cfg Config) *Store { return &Store{cfg: cfg, machine: cfg.State.Machine()} }

// Use protects the copy of a run from deletion until Release. number is the run's spawn order.
func (s *Store) Use(number uint64, order *musterv1.SpawnOrder) {
	if order.GetUpload() == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inUse == nil {
		s.inUse = map[uint64]uint64{}
	}
	s.inUse[number] = order.GetGeneration()
}

// Release ends the Use of a run.
func (s *Store) Release(number uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.inUse, number)
}

func (s *Store) wereUsed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inUse != nil // the first Use creates the map
}

func (s *Store) isUsed(generation uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, used := range s.inUse {
		if used == generation {
			return true
		}
	}
	return false
}

// copyOf returns the directory of an order's copy. Its name differs for each cluster, archive and
// user, so that no world inherits the copy of another.
func (s *Store) copyOf(order *musterv1.SpawnOrder, u *machine.User) (string, error) {
	parent, err := s.uploadDir(u)
	world := order.GetProc().GetWorld()
	uid := -1 // stands for the agent's user
	if u != nil {
		uid = int(u.Uid)
	}
	id := sha256.Sum256(fmt.Appendln(nil, order.GetClusterId(), order.GetCreated(), world, order.GetUpload().GetHash(), uid))
	const maxWorldBytes = 128 // keeps the whole name within the limit for file names
	short := strings.ToValidUTF8(world[:min(len(world), maxWorldBytes)], "")
	return filepath.Join(parent, fmt.Sprintf("%s.%d.%x", short, order.GetGeneration(), id[:8])), err
}

// FilesOf returns the copy that the programs of an order see; empty if they have none.
func (s *Store) FilesOf(order *musterv1.SpawnOrder, u *machine.User) string {
	if order.GetUpload() == nil {
		return ""
	}
	dir, _ := s.copyOf(order, u) // Provide reports this error
	return filepath.Join(dir, filesDir)
}

// WorkingDirectory returns where the program of an order starts; empty means the agent's directory.
func (s *Store) WorkingDirectory(order *musterv1.SpawnOrder, u *machine.User) string {
	dir := cmp.Or(order.GetExec().GetWorkingDirectory(), s.FilesOf(order, u))
	if dir == "" && u != nil && u.IsAssigned { // the agent's directory belongs to the shared account
		return u.Home
	}
	return dir
}

// WithVariable sets uploadVariable in env to the path of the copy, or removes the variable if the
// order has no upload.
func (s *Store) WithVariable(env []string, order *musterv1.SpawnOrder, u *machine.User) []string {
	env = rankenv.Delete(env, uploadVariable)
	if files := s.FilesOf(order, u); files != "" {
		env = append(env, uploadVariable+"="+files)
	}
	return env
}

// worldFault is a failure that another host would have, too.
type worldFault struct{ error }

// IsWorldFault reports whether an error of Provide would occur on any other host, too.
func IsWorldFault(err error) bool { return errors.As(err, &worldFault{}) }

// Provide makes the copy of an order, unless it exists.
func (s *Store) Provide(ctx context.Context, order *musterv1.SpawnOrder, u *machine.User) error {
	if err := s.chooseDirName(); err != nil {
		return err
	}
	dir, err := s.copyOf(order, u)
	if err != nil {
		return err
	}
	unlock, err := s.locks.lock(ctx, dir)
	if err != nil {
		return err
	}
	defer unlock()
	if s.isUsable(dir) {
		return nil
	}
	if note, _ := s.readNote(dir); note.Pruned {
		if err := s.setResultsAside(dir); err != nil {
			return s.blameFor(err, filepath.Dir(dir), order.GetUpload())
		}
	}
	if err := s.createUploadDir(filepath.Dir(dir), u); err != nil {
		return err
	}
	// Retry an invalid archive: a crash may have damaged the cache, or one server's file may be bad.
	const tries = 3
	for try := 1; ; try++ {
		err = s.deleteCopy(dir)
		if err == nil {
			err = s.makeCopy(ctx, dir, order, u)
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, archive.ErrInvalid) || try == tries {
			break
		}
	}
	_ = s.deleteCopy(dir) // else the cleaner does
	return s.blameFor(err, filepath.Dir(dir), order.GetUpload())
}

// blameFor returns the error to report for a copy that could not be made below a directory. Other
// teams can read why a host is set aside, so such an error names neither the world nor its files.
func (s *Store) blameFor(err error, dir string, upload *musterv1.Archive) error {
	errno, isErrno := errors.AsType[syscall.Errno](err)
	switch {
	case errors.Is(err, archive.ErrInvalid):
		return worldFault{fmt.Errorf("its upload is damaged on the servers: %w", err)}
	case errno == syscall.EMLINK || errno == syscall.ENAMETOOLONG || errno == syscall.EILSEQ:
		return worldFault{fmt.Errorf("the file system of its host refuses an entry of its upload: %w", err)}
	case machine.IsFull(err):
		err = fmt.Errorf("an upload does not fit into %s: %w", dir, errno)
		s.noteShortage(dir, upload, err) // keeps the host set aside while the upload does not fit
	case isErrno:
		return fmt.Errorf("cannot store an upload in %s: %w; mend that, or give another --upload-dir", dir, errno)
	}
	return err
}

func (s *Store) makeCopy(ctx context.Context, dir string, order *musterv1.SpawnOrder, u *machine.User) error {
	upload := order.GetUpload()
	file, path, err := s.openArchive(ctx, order, filepath.Dir(dir))
	if err != nil {
		return err
	}
	defer file.Close()
	err = s.needSpace(filepath.Dir(dir), upload.GetUnpackedBytes())
	if err == nil {
		content := interruptible{ctx, io.NewSectionReader(file, 0, int64(upload.GetBytes()))}
		err = s.machine.Unpack(dir, filesDir, content, upload, u)
	}
	if err == nil {
		note := copyNote{Logs: logs.DirOf(order), Boot: s.machine.Boot(), Origin: logs.OriginOf(order), Unpacked: s.nextTick(dir)}
		err = s.writeNote(dir, note, machine.Unsynced)
	}
	if errors.Is(err, archive.ErrInvalid) || machine.IsFull(err) {
		s.deleteArchive(path)
	}
	return err
}

// isUsable reports whether a copy is complete, and no crash of the machine can have damaged it.
func (s *Store) isUsable(dir string) bool {
	note, complete := s.readNote(dir)
	names, _ := s.machine.ReadDir(dir) // the user may have mounted something on filesDir
	return complete && !note.Pruned && slices.Contains(names, filesDir) && (note.Synced || note.Boot == s.machine.Boot())
}

func (s *Store) readNote(dir string) (note copyNote, found bool) {
	text, err := s.machine.ReadFile(filepath.Join(dir, copyNoteFile))
	return note, err == nil && json.Unmarshal(text, &note) == nil
}

func (s *Store) writeNote(dir string, note copyNote, mode machine.WriteMode) error {
	text, _ := json.Marshal(note) // cannot fail
	return s.machine.WriteFile(filepath.Join(dir, copyNoteFile), text, mode)
}

// deleteCopy deletes the note first, so that a partial copy never counts as complete. It renames
// the rest and deletes it in the background, so that a new copy need not wait.
func (s *Store) deleteCopy(dir string) error {
	if err := s.machine.RemoveAll(filepath.Join(dir, copyNoteFile)); err != nil {
		return err
	}
	const gonePrefix = "gone.0." // the cleaner takes this for a copy of generation 0, which no world has
	name := filepath.Base(dir)
	// The copy of a world with a name such as "gone.0" has that prefix too, but more dots.
	isRenamed := strings.HasPrefix(name, gonePrefix) && strings.Count(name, ".") <= 2
	if !isRenamed {
		gone := filepath.Join(filepath.Dir(dir), fmt.Sprintf("%s%016x", gonePrefix, rand.Uint64()))
		if s.machine.Rename(dir, gone) != nil { // it is missing, or the disk is full
			return s.machine.RemoveAll(dir)
		}
		dir = gone
	}
	s.cfg.State.Aside(dir, statedir.RemovalTimeout, func() { _ = s.machine.RemoveAll(dir) }) // the next sweep tries again
	return nil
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

// try locks a path without waiting. If the path is locked already, unlock is nil, and released is
// closed when the holder unlocks it.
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
