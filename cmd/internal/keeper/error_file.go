package keeper

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
)

const errorFileVariable = "TORCHELASTIC_ERROR_FILE"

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
	return errorFile{path: fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd), file: os.NewFile(uintptr(fd), "error")}, nil
}

func (e errorFile) variable() string {
	return errorFileVariable + "=" + e.path
}

// message returns the exception, or an empty text. Its form is that of torch.distributed.elastic.
func (e errorFile) message() string {
	const most = 1 << 20
	file, size, err := OpenWritten(e.path, e.user)
	if err != nil {
		return ""
	}
	defer file.Close()
	text, err := io.ReadAll(io.NewSectionReader(file, 0, min(size, most)))
	var record struct{ Message json.RawMessage }
	if err != nil || json.Unmarshal(text, &record) != nil {
		return ""
	}
	var detailed struct{ Message string }
	if json.Unmarshal(record.Message, &detailed) == nil {
		return detailed.Message
	}
	_ = json.Unmarshal(record.Message, &detailed.Message)
	return detailed.Message
}
