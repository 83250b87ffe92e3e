package terminal

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

func growPipe(pipe *os.File) { _, _ = unix.FcntlInt(pipe.Fd(), unix.F_SETPIPE_SZ, pipeBytes) }

// sleepBriefly is for pauses below a millisecond, which time.Sleep would round up.
func sleepBriefly(d time.Duration) {
	short := unix.NsecToTimespec(int64(d))
	_ = unix.Nanosleep(&short, nil)
}
