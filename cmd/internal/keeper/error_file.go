package keeper

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
)

// errorFile is where programs that know torchrun leave the exception that ended them. It is in
// memory, unless the program has another user, who cannot open the files of the keeper.
type errorFile struct {
	file *os.File
	path string
}

func newErrorFile(s Spec) (errorFile, error) {
	if s.User != nil {
		file, err := os.CreateTemp(s.SharedDir, "error-")
		if err != nil {
			return errorFile{}, err
		}
		return errorFile{file, file.Name()}, file.Chown(int(s.User.Uid), -1)
	}
	fd, err := memoryFile("error")
	return errorFile{os.NewFile(uintptr(fd), "error"), fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd)}, err
}

func (e errorFile) variable() string {
	return "TORCHELASTIC_ERROR_FILE=" + e.path
}

// message returns the exception, or an empty text. Its form is that of torch.distributed.elastic.
func (e errorFile) message() string {
	const most = 1 << 20
	text, err := io.ReadAll(io.NewSectionReader(e.file, 0, most))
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
