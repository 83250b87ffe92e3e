package logs

import (
	"bytes"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
)

// DropUnwritten cuts trailing zeros from the log of a run whose machine has crashed. A file system
// may have stored the new size of a file without the data, which then reads as zeros. Do not call
// it for other logs, since programs may print zeros.
func (l Store) DropUnwritten(order *musterv1.SpawnOrder) {
	if l.checkName(order.GetProc().GetWorld()) != nil {
		return
	}
	log := filepath.Join(l.Dir, DirOf(order), logName(order.GetProc().GetRank()))
	for _, path := range []string{log, keeper.RotatedLog(log)} {
		dropZeros(path, 1)
		dropZeros(keeper.TimesOf(path), keeper.MarkBytes)
	}
}

// dropZeros cuts all-zero records from the end of a file, and preserves the file's times. It leaves
// the file alone if a keeper has it open.
func dropZeros(path string, recordBytes int64) {
	f, info, err := openRegular(path)
	if err != nil {
		return
	}
	defer f.Close()
	end := info.Size()
	block := make([]byte, 64<<10)
	for dataBytes := 0; end > 0 && dataBytes == 0; {
		start := max(0, end-int64(len(block)))
		if _, err := f.ReadAt(block[:end-start], start); err != nil {
			return
		}
		dataBytes = len(bytes.TrimRight(block[:end-start], "\x00"))
		end = start + int64(dataBytes)
	}
	end = (end + recordBytes - 1) / recordBytes * recordBytes // Round up: a record may end in zeros.
	var was unix.Stat_t
	if end >= info.Size() || unix.Fstat(int(f.Fd()), &was) != nil || keeper.IsWritten(f) {
		return
	}
	if err := os.Truncate(path, end); err == nil {
		_ = unix.UtimesNano(path, []unix.Timespec{was.Atim, was.Mtim})
	}
}
