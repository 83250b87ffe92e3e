package heal

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// sleeper is a shell script for each rank. It reports to the pipe $0 that it runs, and sleeps until
// the benchmark has ended. That needs less than a program that sleeps.
const sleeper = `echo "$RANK $$ $PPID" >"$0"; read end <"$0.end"`

// stepper reports as well, and then makes five steps per second.
const stepper = `echo "$RANK $$ $PPID" >"$0"; while :; do n=$((n+1)); echo $n >"$MUSTER_PROGRESS"; sleep 0.2; done`

// start is the report of a program.
type start struct {
	rank, pid int
	parent    int // the process that has started the program: its keeper
	at        time.Time
}

// starts is a pipe on which programs report that they run.
type starts struct {
	path      string
	pipe, end *os.File // on end nothing is written
	lines     chan start
}

// openStarts makes the pipes in a directory. The caller closes them.
func openStarts(dir string) (*starts, error) {
	s := &starts{path: filepath.Join(dir, "starts"), lines: make(chan start, 4096)}
	for path, pipe := range map[string]**os.File{s.path: &s.pipe, s.path + ".end": &s.end} {
		err := unix.Mkfifo(path, 0o600)
		if err == nil {
			*pipe, err = os.OpenFile(path, os.O_RDWR, 0) // so it has a writer all the time, and reading does not end
		}
		if err != nil {
			return nil, fmt.Errorf("make a pipe for the ranks: %w", err)
		}
	}
	go func() {
		for lines := bufio.NewScanner(s.pipe); lines.Scan(); {
			one := start{at: time.Now()}
			if _, err := fmt.Sscan(lines.Text(), &one.rank, &one.pid, &one.parent); err == nil {
				s.lines <- one
			}
		}
	}()
	return s, nil
}

func (s *starts) close() {
	_ = s.pipe.Close()
	_ = s.end.Close()
}
