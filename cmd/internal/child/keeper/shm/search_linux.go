package shm

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/userpath"
)

const (
	mountPoint = "/dev/shm"
	// batchSize files are open at once, in each of at most maxDepth directories.
	batchSize, maxDepth = 256, 16
	// glanceEntries bounds the search if the group shows no shared memory. Its counters lag, so it may
	// still have a few pages, but those do not justify a long walk that delays a restart.
	glanceEntries = 2048
	// listLine is a line of a list: user, group, inode and the path below mountPoint. Agents of later
	// releases read it. A directory follows its files.
	listLine = "%d %d %d %q\n"
)

// search finds the files of one run.
type search struct {
	group  string   // the directory of its control group for memory
	stat   *os.File // the memory.stat of the group
	uid    uint32
	start  unix.Stat_t // of a file that was made just before the run
	budget budget
	// turn is a lock file. Only one keeper of a user at a time may measure who pays for a file.
	turn  *os.File
	found bytes.Buffer
	seen  int // the number of directory entries read so far
}

// Watch records the files that a program leaves. Call it before the program starts, and call its
// result after the end. That appends the new files to the file at the path list, and touches it.
// group is the program's control group for memory. A nil user means the user of this process.
func Watch(list, group string, user *syscall.Credential) (finish func()) {
	s := &search{group: group, uid: uint32(os.Geteuid())}
	if err := s.markStart(); err != nil {
		return func() {}
	}
	if user != nil {
		s.uid = user.Uid
	}
	return func() {
		s.budget = newBudget()
		done := make(chan struct{})
		go func() {
			defer close(done)
			s.listFiles(list, user)
		}()
		select {
		case <-done:
		case <-time.After(hungTimeout):
		}
	}
}

// markStart creates a file, so that later files can be recognized by their greater inode numbers.
// tmpfs assigns those in order, and has no time of birth before Linux 5.18.
func (s *search) markStart() error {
	fd, err := unix.Open(mountPoint, unix.O_TMPFILE|unix.O_WRONLY|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return unix.Fstat(fd, &s.start)
}

func (s *search) hasChanged(f *unix.Stat_t) bool { return f.Ctim.Nano() >= s.start.Ctim.Nano() }

func (s *search) isNew(f *unix.Stat_t) bool {
	return f.Uid == s.uid && f.Ino > s.start.Ino && s.hasChanged(f)
}

func (s *search) listFiles(list string, user *syscall.Credential) {
	turnPath := filepath.Join(filepath.Dir(list), fmt.Sprint("turn-", s.uid))
	s.turn, _ = os.OpenFile(turnPath, os.O_RDONLY|os.O_CREATE, 0o600)
	defer s.turn.Close()
	s.stat, _ = os.Open(filepath.Join(s.group, "memory.stat")) // the search needs both files
	defer s.stat.Close()
	_ = userpath.As(user, nil, func(userpath.FS) {
		if top, err := os.Open(mountPoint); err == nil {
			s.walk(top, ".")
		}
	})
	if s.found.Len() > 0 {
		if f, err := os.OpenFile(list, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600); err == nil {
			_, _ = s.found.WriteTo(f) // on a full disk the files stay
			_ = f.Close()
		}
	}
	_ = os.Chtimes(list, time.Time{}, time.Now())
}

// walk searches a directory, and closes it. It also lists the directory itself, if the directory is
// new and contains files of the run.
func (s *search) walk(dir *os.File, path string) {
	defer dir.Close()
	var self unix.Stat_t
	if unix.Fstat(int(dir.Fd()), &self) != nil || strings.Count(path, "/") >= maxDepth {
		return
	}
	changed := s.hasChanged(&self)
	if !changed {
		// Only a subdirectory can have new files. This spares restarts a walk through staged data.
		hasSubdirectories := self.Nlink > 2 // each subdirectory adds a link to the usual two
		if !hasSubdirectories || s.counters()["shmem"] == 0 {
			return
		}
	}
	before := s.found.Len()
	for s.mayContinue() {
		entries, _ := dir.ReadDir(batchSize)
		if len(entries) == 0 {
			break
		}
		s.seen += len(entries)
		s.searchBatch(dir, path, entries, changed)
	}
	if s.found.Len() > before && s.isNew(&self) {
		fmt.Fprintf(&s.found, listLine, self.Uid, self.Gid, self.Ino, path)
	}
}

// mayContinue reports whether there is time for another batch, and a reason to read one.
func (s *search) mayContinue() bool {
	if !s.budget.allows(searchTimeout) {
		return false
	}
	return s.seen < glanceEntries || s.counters()["shmem"] > 0
}

// searchBatch walks the subdirectories among some entries of a directory. If that directory has
// changed, it also lists the run's files among them.
func (s *search) searchBatch(dir *os.File, path string, entries []os.DirEntry, changed bool) {
	var files []*candidate
	for _, e := range entries {
		below := filepath.Join(path, e.Name())
		switch {
		case e.IsDir():
			if fd, err := userpath.OpenBelow(int(dir.Fd()), e.Name(), unix.O_DIRECTORY); err == nil {
				s.walk(os.NewFile(uintptr(fd), below), below)
			}
		case e.Type().IsRegular() && changed:
			files = s.appendIfNew(files, dir, below)
		}
	}
	for _, f := range s.charged(files) {
		fmt.Fprintf(&s.found, listLine, f.Uid, f.Gid, f.Ino, f.path)
	}
	for _, f := range files {
		_ = unix.Close(f.fd)
	}
}

func (s *search) appendIfNew(files []*candidate, dir *os.File, path string) []*candidate {
	fd, err := userpath.OpenBelow(int(dir.Fd()), filepath.Base(path), unix.O_NONBLOCK|unix.O_NOATIME)
	if err != nil {
		return files
	}
	f := &candidate{fd: fd, path: path}
	if unix.Fstat(fd, &f.Stat_t) == nil && s.isNew(&f.Stat_t) && f.chooseSample() {
		return append(files, f)
	}
	_ = unix.Close(fd)
	return files
}
