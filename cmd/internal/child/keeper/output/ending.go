package output

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// If Muster has ended a program, the last line of its LogFile says why. That line is the ending.
//
// The ranks that share a file get one ending, after the output of them all. Their keepers agree on
// its writer without an agent, which may be away. They all run on one host, and use a Sharing:
//
//  1. Each keeper holds a read lock on one byte of a local file, until it has written all output.
//  2. A keeper with an ending stores that in a second file, and only then releases its lock.
//  3. A keeper that finds no lock left takes the stored ending, and writes it.
//
// When a rank restarts alone, the other ranks keep their locks, so step 3 does not happen. The
// keeper of the next attempt therefore takes the stored ending, and writes it before its Heading.
//
// The locks are those of fcntl(2). They end with a killed keeper, and no child inherits them.

// maxWhy limits the reason in an ending, in bytes.
const maxWhy = 1024

// Sharing is where the keepers that share a LogFile agree on its ending.
type Sharing struct {
	// Dir is a directory that only the agent's user can write. The keeper creates it.
	Dir string
	// Key identifies the shared file. It is the offset of the locked byte, so it is not negative.
	Key int64
}

// endingOf returns the text of an ending, or "" if why is empty. why may quote a user or a program,
// so it is redacted, made printable and shortened.
func endingOf(why string, secrets []string, now time.Time) string {
	if why == "" {
		return ""
	}
	var redacted strings.Builder
	r := NewRedactor(&redacted, secrets)
	_, _ = r.Write([]byte(why))
	r.Flush()
	why = strings.Map(printableOrSpace, redacted.String())
	if len(why) > maxWhy {
		why = strings.ToValidUTF8(why[:maxWhy], "") + "..."
	}
	return "stopped at " + now.Format(time.RFC3339) + ": " + why
}

// AppendEnding adds an ending to a file that the program has written itself, and passes an error to
// report. hangs is true if a thread may still wait for the file.
func AppendEnding(c Config, path, why string, report func(why string)) (hangs bool) {
	file := newLogCopy(&LogFile{Path: path}, c)
	file.start(report)
	return file.close("", endingOf(why, c.Secrets, time.Now()))
}

func printableOrSpace(r rune) rune {
	if strconv.IsPrint(r) {
		return r
	}
	return ' '
}

// sharer is a keeper's part in a Sharing. A nil sharer has its file to itself.
type sharer struct {
	locks  int // the descriptor of the file with the locks
	key    int64
	stored string // the path of the stored ending
}

// join takes the lock. It returns nil if s is nil, or after an error: a repeated ending is better
// than none.
func (s *Sharing) join() *sharer {
	if s == nil {
		return nil
	}
	_ = os.Mkdir(s.Dir, 0o700) // it usually exists
	locks, err := unix.Open(filepath.Join(s.Dir, "locks"), unix.O_RDWR|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return nil
	}
	joined := &sharer{locks: locks, key: s.Key, stored: filepath.Join(s.Dir, strconv.FormatInt(s.Key, 10))}
	if _, err := joined.lock(unix.F_SETLK, unix.F_RDLCK); err != nil {
		_ = unix.Close(locks)
		return nil
	}
	return joined
}

// lock calls fcntl(2) for the byte at the key, and returns the kind of lock that F_GETLK has found.
func (s *sharer) lock(command int, kind int16) (found int16, _ error) {
	lock := unix.Flock_t{Type: kind, Start: s.key, Len: 1}
	err := unix.FcntlFlock(uintptr(s.locks), command, &lock)
	return lock.Type, err
}

// leave releases the lock, and returns the ending that this keeper must write. own is the ending of
// its own program. Either may be empty.
func (s *sharer) leave(own string) string {
	if s == nil {
		return own
	}
	defer unix.Close(s.locks)
	if own != "" && os.WriteFile(s.stored, []byte(own+"\n"), 0o600) != nil {
		return own // the disk may be full
	}
	_, _ = s.lock(unix.F_SETLK, unix.F_UNLCK)
	if found, err := s.lock(unix.F_GETLK, unix.F_WRLCK); err == nil && found != unix.F_UNLCK {
		return "" // another keeper still writes
	}
	return s.take()
}

// take returns the stored ending; empty if there is none. If several keepers try at once, it goes
// to the one that removes the file.
func (s *sharer) take() string {
	if s == nil {
		return ""
	}
	text, err := os.ReadFile(s.stored)
	if err != nil || os.Remove(s.stored) != nil {
		return ""
	}
	ending, _, _ := strings.Cut(string(text), "\n") // two keepers may have written the file at once
	return ending
}
