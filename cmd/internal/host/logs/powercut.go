package logs

import (
	"bytes"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
)

// DropUnwritten mends the log of a run that has ended with its machine. A file system may have
// stored the new size of a file without the data, which then reads as zeros. Other logs keep their
// zeros, since programs may print any bytes.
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

// dropZeros cuts the records that are all zeros from the end of a file, and keeps its time.
func dropZeros(path string, recordBytes int64) {
	f, info, err := openRegular(path)
	if err != nil {
		return
	}
	defer f.Close()
	end := info.Size()
	block := make([]byte, 64<<10)
	for data := 0; end > 0 && data == 0; {
		start := max(0, end-int64(len(block)))
		if _, err := f.ReadAt(block[:end-start], start); err != nil {
			return
		}
		data = len(bytes.TrimRight(block[:end-start], "\x00"))
		end = start + int64(data)
	}
	end = (end + recordBytes - 1) / recordBytes * recordBytes // The last record may end in zeros.
	var was unix.Stat_t
	if end >= info.Size() || unix.Fstat(int(f.Fd()), &was) != nil || keeper.IsWritten(f) {
		return
	}
	if err := os.Truncate(path, end); err == nil {
		_ = unix.UtimesNano(path, []unix.Timespec{was.Atim, was.Mtim})
	}
}
