package sshd

import (
	"fmt"
	"io"
	"io/fs"
	"os/user"
	"time"

	"golang.org/x/sys/unix"
)

// sftpNamesPerAnswer keeps an answer shorter than any client's limit.
const sftpNamesPerAnswer = 100

// readdir answers with the next entries. It omits those that have vanished or cannot be examined.
func (s *sftpServer) readdir(r sftpRequest) error {
	entries := map[string]*unix.Stat_t{}
	for len(entries) == 0 { // clients take an empty list for the end
		names, err := r.file.nextNames()
		if err != nil {
			return err
		}
		for _, name := range names {
			stat := new(unix.Stat_t)
			err := error(unix.EINTR) // so that the loop runs at least once
			for err == unix.EINTR {
				err = unix.Fstatat(r.file.fd, name, stat, unix.AT_SYMLINK_NOFOLLOW)
			}
			if err == nil {
				entries[name] = stat
			}
		}
	}
	s.answer.begin(fxpName)
	s.answer.uint32(uint32(len(entries)))
	owners := ownerColumns{}
	for name, stat := range entries {
		s.answer.text(name, longName(name, stat, owners.of(stat)))
		s.answer.attributes(stat)
	}
	return nil
}

// nextNames returns the next batch of names, or io.EOF. It adds "." and "..", which os omits.
func (f *sftpFile) nextNames() ([]string, error) {
	names, err := f.Readdirnames(sftpNamesPerAnswer)
	if !f.listedDots && (err == nil || err == io.EOF) {
		f.listedDots = true
		return append(names, ".", ".."), nil
	}
	return names, err
}

// longName returns a line of `ls -l`. Clients print it, and some parse it.
func longName(name string, stat *unix.Stat_t, owner string) string {
	const halfYear = 365 * 24 * time.Hour / 2
	changed := time.Unix(stat.Mtim.Sec, 0)
	layout := "Jan _2 15:04"
	if age := time.Since(changed); age < 0 || age > halfYear {
		layout = "Jan _2  2006"
	}
	return fmt.Sprintf("%s %4d %s %8d %s %s",
		modeColumn(uint32(stat.Mode)), stat.Nlink, owner, stat.Size, changed.Format(layout), name)
}

// modeColumn returns a mode as ls prints it, such as drwxrwxrwt.
func modeColumn(mode uint32) []byte {
	const types = "?pc?d?b?-?l?s???" // by the four bits of S_IFMT
	column := []byte(fs.FileMode(mode).Perm().String())
	column[0] = types[(mode&unix.S_IFMT)>>12]
	mark := func(bit uint32, at int, ifExecutable, otherwise byte) {
		if mode&bit != 0 && column[at] == 'x' {
			column[at] = ifExecutable
		} else if mode&bit != 0 {
			column[at] = otherwise
		}
	}
	mark(unix.S_ISUID, 3, 's', 'S')
	mark(unix.S_ISGID, 6, 's', 'S')
	mark(unix.S_ISVTX, 9, 't', 'T')
	return column
}

// ownerColumns caches the names of a user and a group, since each lookup reads a file.
type ownerColumns map[[2]uint32]string

func (c ownerColumns) of(stat *unix.Stat_t) string {
	key := [2]uint32{stat.Uid, stat.Gid}
	if c[key] == "" {
		owner, group := fmt.Sprint(stat.Uid), fmt.Sprint(stat.Gid)
		if found, err := user.LookupId(owner); err == nil {
			owner = found.Username
		}
		if found, err := user.LookupGroupId(group); err == nil {
			group = found.Name
		}
		c[key] = fmt.Sprintf("%-8s %-8s", owner, group)
	}
	return c[key]
}
