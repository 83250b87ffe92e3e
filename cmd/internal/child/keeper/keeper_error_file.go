package keeper

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"muster/cmd/internal/sys/userpath"
)

// errorFile is where programs that know torchrun leave the exception that ended them. As under
// torchrun, it does not exist at first, and the program may remove or replace it.
type errorFile struct {
	path string
	user *syscall.Credential
	// file is in memory, for a program that has no directory; else nil. Only processes that see the
	// keeper in /proc can open it.
	file *os.File
}

func newErrorFile(s Spec) (errorFile, error) {
	if dir := cmp.Or(s.SharedDir, s.Dir, s.TempDir); dir != "" {
		return errorFile{path: filepath.Join(dir, "error.json"), user: s.User}, nil
	}
	fd, err := memoryFile("error")
	if err != nil {
		return errorFile{}, err
	}
	path := fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd)
	return errorFile{path: path, file: os.NewFile(uintptr(fd), "error")}, nil
}

func (e errorFile) variable() string {
	return errorFileVariable + "=" + e.path
}

const (
	maxErrorFile = 1 << 20
	// errorFileTimeout is how long an exit waits for an error file behind a link.
	errorFileTimeout = 2 * time.Second
)

var errHangs = errors.New("its file system does not respond")

// message returns the exception in the file, or "". If the program has failed and the file is
// unreadable, it returns the reason instead. hangs is true if a thread still waits for the file.
func (e errorFile) message(secrets []string, failed bool) (text string, hangs bool) {
	file, err := e.read()
	if err == nil && file.Size > maxErrorFile {
		err = errors.New("it has more than 1 MiB")
	}
	switch {
	case err == nil:
		text = parseException(file.End)
	case failed && e.path != "" && !errors.Is(err, fs.ErrNotExist):
		redact := func(target string) string {
			for _, secret := range secrets {
				target = strings.ReplaceAll(target, secret, "***")
			}
			return target
		}
		text = fmt.Sprintf(UnreadError+"%s: %v", userpath.Describe(e.path, redact), err)
	}
	return text, err == errHangs
}

// read reads the file. If a link or a mount is in the way, the read may hang, and gets a timeout.
func (e errorFile) read() (userpath.Written, error) {
	file, err := userpath.Peek(e.user, e.path, maxErrorFile)
	if err != userpath.ErrElsewhere {
		return file, err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		file, err = userpath.Follow(e.user, e.path, maxErrorFile)
	}()
	select {
	case <-done:
		return file, err
	case <-time.After(errorFileTimeout):
		return userpath.Written{}, errHangs
	}
}

// parseException reads the format of torch.distributed.elastic, which is either
// {"message": {"message": TEXT}} or {"message": TEXT}.
func parseException(text []byte) string {
	var record struct{ Message json.RawMessage }
	if json.Unmarshal(text, &record) != nil {
		return ""
	}
	var detailed struct{ Message string }
	if json.Unmarshal(record.Message, &detailed) == nil {
		return detailed.Message
	}
	_ = json.Unmarshal(record.Message, &detailed.Message)
	return detailed.Message
}
