package batchnode

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/slurm"
)

// A route is the value of --input, --output or --error:
//
//	VALUE                   MEANING
//	empty, or all           all tasks use the stream of srun
//	none                    no task does
//	a number                only that task does
//	a name with %t, %n, %N  each node opens such files for its tasks
//	any other name          srun opens that file, and uses it as its stream
type route string

const noRoute route = "none"

// includes reports whether a task uses the stream of srun.
func (r route) includes(task int) bool { return r == "" || r == route(strconv.Itoa(task)) }

// isFileOfNode reports whether r names a file. After readRoute, only files that nodes open remain.
func (r route) isFileOfNode() bool {
	_, err := strconv.Atoi(string(r))
	return r != "" && r != noRoute && err != nil
}

// streams says how the tasks of a step read and write.
type streams struct {
	Input, Output, Error route
	// Together means that both outputs end up in one file. They then share a pipe, and keep their
	// order.
	Together                  bool
	Append, Label, Unbuffered bool
	// MasksOutput and MasksError mean that this stream of srun ends in a file: see secrets.go.
	MasksOutput, MasksError bool `json:",omitempty"`
}

func (s streams) masks(kind frameKind) bool {
	if kind == frameStdout {
		return s.MasksOutput
	}
	return s.MasksError
}

// openStreams reads the options about input and output, and opens the files that srun itself uses.
func (s *srun) openStreams(names slurm.Names) (err error) {
	given := s.Given
	st := streams{Label: given.Has("label"), Unbuffered: given.Has("unbuffered")}
	st.Append, err = given.Appends()
	if err != nil {
		return err
	}
	st.Append = st.Append || slurm.KeepsEarlierAttempts(s.job.Attempt, given.Value("open-mode"))
	var inputPath, outputPath, errorPath string
	st.Input, inputPath = s.readRoute(given.Value("input"), names)
	st.Output, outputPath = s.readRoute(given.Value("output"), names)
	st.Error, errorPath = s.readRoute(cmp.Or(given.Value("error"), given.Value("output")), names)
	s.stdin, s.stdout, s.stderr = s.Stdin, s.Stdout, s.Stderr
	if inputPath != "" {
		s.stdin, err = os.Open(pathIn(s.Dir, inputPath))
		if err != nil {
			return fmt.Errorf("cannot read the file of --input: %w", err)
		}
	}
	if null, err := os.Open(os.DevNull); err == nil {
		if !st.Input.isFileOfNode() && isSameFile(s.stdin, null) {
			st.Input = noRoute // the input is /dev/null, so there is nothing to forward
		}
		_ = null.Close()
	}
	s.stdout, err = s.openOrKeep(outputPath, s.stdout, st.Append)
	if err != nil {
		return err
	}
	if errorPath != "" && pathIn(s.Dir, errorPath) == pathIn(s.Dir, outputPath) {
		s.stderr = s.stdout
	} else {
		s.stderr, err = s.openOrKeep(errorPath, s.stderr, st.Append)
		if err != nil {
			return err
		}
	}
	if st.Output == st.Error {
		st.Together = st.Output.isFileOfNode() || s.stdout == s.stderr || isSameFile(s.stdout, s.stderr)
	}
	if s.window != nil {
		st = streams{Input: "0", Output: "0", Error: "0", Together: true, Unbuffered: true}
	}
	st.MasksOutput, st.MasksError = s.endsInFileOfMuster(s.stdout), s.endsInFileOfMuster(s.stderr)
	s.streams = st
	return nil
}

// readRoute returns the route for the nodes, and the file that srun must open, if any.
func (s *srun) readRoute(text string, names slurm.Names) (_ route, path string) {
	r := route(text)
	switch {
	case text == "-" || strings.EqualFold(text, "all"):
		return "", ""
	case strings.EqualFold(text, string(noRoute)):
		return noRoute, ""
	case !r.isFileOfNode() || namesTaskOrNode(text):
		return r, ""
	}
	return "", names.Expand(text) // relative to s.Dir, since --chdir is only for the tasks
}

// namesTaskOrNode reports whether the pattern of a file has %t, %n or %N, perhaps with a width.
func namesTaskOrNode(pattern string) bool {
	return regexp.MustCompile(`%\d*[tnN]`).MatchString(strings.ReplaceAll(pattern, "%%", ""))
}

// openOrKeep opens the output file at path, or returns stream unchanged if path is empty.
func (s *srun) openOrKeep(path string, stream io.Writer, appends bool) (io.Writer, error) {
	if path == "" {
		return stream, nil
	}
	report := func(err error) { s.notef("error: %v", err) }
	file, err := s.job.landingOfStep(s.Dir).open(s.Dir, path, appends, noUmask, report)
	if err != nil {
		return nil, err
	}
	masked := keeper.NewRedactor(file, secretsIn(s.job.Env, s.job.Secrets))
	s.closers = append(s.closers, masked.Flush, file.close)
	return masked, nil
}

// closeStreams closes srun's files, and reports whether its own streams have taken all output.
func (s *srun) closeStreams() (isComplete bool) {
	s.writing.Lock()
	defer s.writing.Unlock()
	for _, closer := range s.closers {
		closer()
	}
	return !s.hasLostOutput
}

func isSameFile(a, b any) bool {
	infoOf := func(stream any) os.FileInfo {
		file, _ := stream.(*os.File)
		info, _ := file.Stat() // nil after an error, which equals no file
		return info
	}
	return os.SameFile(infoOf(a), infoOf(b))
}

// inputSize is how much input is in flight, in bytes.
const inputSize = 32 << 10

// unreadNoteAfter is how long input may wait for a task before srun prints a note.
const unreadNoteAfter = 5 * time.Second

// feed sends the input to the parts that read it. It reads on when all of them have taken a piece,
// so a task that reads nothing costs no memory.
func (s *srun) feed() {
	var readers []*remotePart
	for _, p := range s.parts {
		for _, t := range p.tasks {
			if s.streams.Input.includes(t.ID) {
				readers = append(readers, p)
				break
			}
		}
	}
	noteUnread := sync.OnceFunc(s.noteUnreadInput)
	buffer := make([]byte, inputSize)
	for len(readers) > 0 {
		n, err := s.stdin.Read(buffer)
		slow := time.AfterFunc(unreadNoteAfter, noteUnread)
		for _, p := range readers {
			if n > 0 {
				_ = p.stream.sendFrame(frameStdin, buffer[:n])
			}
		}
		for _, p := range readers {
			if n > 0 {
				<-p.taken
			}
			if err != nil {
				p.stream.send(message{InputEnds: true})
			}
		}
		slow.Stop()
		if err != nil {
			return
		}
	}
}

// noteUnreadInput explains why the input has stopped, if one task can hold it up for another.
func (s *srun) noteUnreadInput() {
	isShared := s.streams.Input == "" && (len(s.parts) > 1 || len(s.parts[0].tasks) > 1)
	if isShared && !s.Given.Has("quiet") {
		s.notef("warning: a task leaves its standard input unread, so the others wait for theirs; " +
			"if only task 0 reads it, add --input=0")
	}
}

// write passes on the output of tasks. No error ends a task. As under Slurm, a reader may go away.
// Any other error fails srun in the end, as it would have failed the program without srun.
func (s *srun) write(kind frameKind, content []byte) {
	s.writing.Lock()
	defer s.writing.Unlock()
	to := s.stderr
	if kind == frameStdout {
		to = s.stdout
	}
	_, err := to.Write(content)
	if err == nil || errors.Is(err, syscall.EPIPE) || s.hasLostOutput {
		return
	}
	s.hasLostOutput = true
	s.notef("error: output of the tasks is missing: %v", err)
}

// notef prints a line of srun itself.
func (s *srun) notef(format string, args ...any) {
	fmt.Fprintf(s.Stderr, "srun: %s\n", fmt.Sprintf(format, args...))
}
