package output

import (
	"os"

	"golang.org/x/sys/unix"
)

// CopyStreams copies the output of a program with a StderrFile until both of its pipes have ended.
// stdout goes to the LogFile, and stderr to the StderrFile.
//
// The log gets both, but two pipes do not show which was written first. If both have output, the
// standard output goes first. So the error with which a program ends is its last line.
func (w *Writer) CopyStreams(stdout, stderr *os.File, buffer []byte) {
	const ended = -1 // poll ignores this descriptor
	pipes := []unix.PollFd{{Fd: int32(stdout.Fd()), Events: unix.POLLIN}, {Fd: int32(stderr.Fd()), Events: unix.POLLIN}}
	targets := []*Redactor{w.redactorFor(w.logCopy), w.redactorFor(w.stderrCopy)}
	for pipes[0].Fd != ended || pipes[1].Fd != ended {
		if _, err := unix.Poll(pipes, -1); err != nil {
			continue // a signal has interrupted it, or the kernel was short of memory
		}
		for i, pipe := range pipes {
			if pipe.Fd == ended || pipe.Revents == 0 {
				continue
			}
			switch n, err := unix.Read(int(pipe.Fd), buffer); {
			case n > 0:
				_, _ = targets[i].Write(buffer[:n]) // these writes never fail
			case err != unix.EINTR && err != unix.EAGAIN:
				targets[i].Flush()
				pipes[i].Fd = ended
			}
		}
	}
}
