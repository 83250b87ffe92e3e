package batchnode

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/slurm"
)

func contentOf(path ...string) string {
	text, _ := os.ReadFile(filepath.Join(path...))
	return string(text)
}

// outputOfHead returns what a head writes to the file of --error during a call.
func outputOfHead(t *testing.T, call func(*head)) string {
	path := filepath.Join(t.TempDir(), "err")
	h := &head{node: &node{
		batch: slurm.Batch{Output: "none", Error: path}, secrets: []string{"hunter2"},
		stopped: t.Context(), missedWarnings: make(chan syscall.Signal, 1),
	}}
	var err error
	h.output, err = h.openScriptOutput()
	require.NoError(t, err)
	call(h)
	h.output.close()
	return contentOf(path)
}

func TestSecrets_AreMaskedInEachFile(t *testing.T) {
	const want = "a *** b hunt"
	write := func(to io.Writer) {
		for _, letter := range "a hunter2 b hunt" {
			fmt.Fprintf(to, "%c", letter)
		}
	}
	require.Equal(t, want+"\n", outputOfHead(t, func(h *head) {
		write(h.output.stderr)
		fmt.Fprintln(h.output.stderr)
	}))

	dir := t.TempDir()
	s := &srun{Step: Step{Dir: dir}, job: &job{Env: []string{"KEY=hunter2\n"}, Secrets: []string{"KEY"}}}
	file, err := s.openOrKeep("step", nil, false)
	require.NoError(t, err)
	write(file)
	s.closeStreams()
	require.Equal(t, want, contentOf(dir, "step"))
	require.True(t, s.endsInFileOfMuster(file))

	p := &part{launch: &launch{}, node: &node{secrets: []string{"hunter2"}}, dir: dir, paths: strings.NewReplacer(), files: map[string]*outputFile{}}
	task := &runningTask{part: p, tail: &tail{}}
	pipe, err := task.pipeTo("task-%t", frameStdout)
	require.NoError(t, err)
	require.False(t, s.endsInFileOfMuster(pipe), "a pipe of the script carries data")
	s.job.OutputPipes = []uint64{pipeID(pipe)}
	require.True(t, s.endsInFileOfMuster(pipe))
	write(pipe)
	require.NoError(t, pipe.Close())
	p.copies.Wait()
	require.Equal(t, want, contentOf(dir, "task-0"))
	require.Equal(t, want+"\n", string(task.tail.lines()))
}

func TestLanding_PutsOutputWhereTheUserHasSubmitted(t *testing.T) {
	upload, submitted, other := t.TempDir(), t.TempDir(), t.TempDir()
	require.NoError(t, os.Mkdir(upload+"/made", 0o700))
	require.NoError(t, os.Mkdir(submitted+"/logs", 0o700))
	lands := func(dir, name, submitDir string) bool {
		file, err := landingOf(dir, upload, submitDir).open(dir, name, false, noUmask, func(err error) { t.Error(err) })
		require.NoError(t, err)
		fmt.Fprint(file, "result")
		file.close()
		return file.hasLanded
	}
	require.True(t, lands(upload+"/made", "a", submitted))
	require.Equal(t, "result", contentOf(submitted, "made/a"))
	require.Equal(t, "result", contentOf(upload, "made/a"), "the script may read it")
	require.True(t, lands(upload, "logs/b", submitted))
	require.Equal(t, "result", contentOf(submitted, "logs/b"))
	require.False(t, lands(other, "c", submitted))
	require.False(t, lands(upload, other+"/d", submitted))
	require.False(t, lands(upload, "e", submitted+"/absent"))
	require.False(t, lands(upload, "ignored/f", submitted+"/absent"))
	require.Equal(t, "result", contentOf(upload, "ignored/f"))
	require.NoDirExists(t, submitted+"/absent")
	require.True(t, lands(upload, "../beside/g", submitted+"/logs"))
	require.Equal(t, "result", contentOf(submitted, "beside/g"))
	require.NoDirExists(t, upload+"/../beside")
	require.Equal(t, "/a\n\"b", slurm.OutputDirIn(slurm.OutputDirRecord("/a\n\"b")+"more\n"))
}

type failingWriter struct{ error }

func (w failingWriter) Write([]byte) (int, error) { return 0, w.error }

func TestSrun_ReportsLostOutput(t *testing.T) {
	for err, want := range map[error]writes{
		syscall.EPIPE:  nil,
		syscall.ENOSPC: {"srun: error: output of the tasks is missing: no space left on device\n"},
	} {
		var notes writes
		s := &srun{Step: Step{Stderr: &notes}, stdout: failingWriter{err}}
		s.write(frameStdout, []byte("a"))
		s.write(frameStdout, []byte("b"))
		require.Equal(t, want, notes)
		require.Equal(t, want == nil, s.closeStreams())
	}
}

func TestSrun_NotesInputThatHoldsUpOtherTasks(t *testing.T) {
	for input, count := range map[route]int{"": 1, "0": 0} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			defer near.Close()
			go func() { _, _ = io.Copy(io.Discard, far) }()
			var notes writes
			p := &remotePart{tasks: []task{{ID: 0}, {ID: 1}}, stream: &stream{Conn: near}, taken: make(chan struct{})}
			s := &srun{Step: Step{Stderr: &notes}, stdin: strings.NewReader("x"), parts: []*remotePart{p}, streams: streams{Input: input}}
			time.AfterFunc(time.Hour, func() { close(p.taken) })
			s.feed()
			synctest.Wait()
			require.Len(t, notes, count)
		})
	}
}

func TestHead_NotesTheFateOfAWarning(t *testing.T) {
	require.Regexp(t, `\Amuster: warning: nobody got SIGUSR1 .* no step .*\nmuster: SIGUSR1, .* has ended the job\n\z`, outputOfHead(t, func(h *head) {
		h.noteWarning(syscall.SIGUSR1)
		require.Len(t, h.missedWarnings, 1)
		h.noteMissedWarning(<-h.missedWarnings)
		step := countedStep{total: &h.steps}
		step.setRunning(true)
		h.noteWarning(syscall.SIGUSR1)
		require.Empty(t, h.missedWarnings)
		step.setRunning(false)
		h.noteWarning(syscall.SIGUSR1)
		require.Len(t, h.missedWarnings, 1, "a step that awaits its image gets no signal")
		h.noteFatalWarning(Status{Code: 1})
		h.noteFatalWarning(Status{Signal: syscall.SIGUSR1})
	}))
}

func TestHead_ExplainsAStopAfterItsScript(t *testing.T) {
	stopped, stop := context.WithCancel(t.Context())
	stop()
	after := func(blamed *failure, reason string) string {
		return outputOfHead(t, func(h *head) {
			h.stopped, h.blamed = stopped, blamed
			h.stopReason.Store(reason)
			h.explainLateStop()
		})
	}
	require.Contains(t, after(&failure{code: 137}, "out of memory"), "*** out of memory\n")
	require.Empty(t, after(&failure{code: 7}, "a task has failed"))
	require.Regexp(t, `CANCELLED AT \S+ \*\*\* canceled`, after(nil, "canceled by ann: time limit"))
}

func TestOutput_NamesTheUserWhoLacksPermission(t *testing.T) {
	require.Regexp(t, "^permission denied for the Unix user "+ownUserName()+`\d*; .* --unix-user$`,
		whyNotOpened(&os.PathError{Path: "out", Err: syscall.EACCES}))
	_, err := openOutput(t.TempDir(), false, noUmask, nil)
	require.Regexp(t, `": is a directory$`, err.Error())
}
