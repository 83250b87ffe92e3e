package process

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/e2e/workload"
)

// Programs append their runs to one journal, so they never wait for the test. A killed program
// cannot report its end, and the time at which the test notices it may be after the start of its
// successor. So each program locks a file until it dies, and a killed run ends when it was last
// seen with that lock, which is never too late. Each new program looks at all locks, so a run that
// is still alive then overlaps with it, however late the test looks.

const (
	// actVerb makes the test binary a program of the workload. The directory of the journal and the
	// script follow.
	actVerb = "act"
	// hostVariable is given to agents, which pass it on to their programs.
	hostVariable = "TORTURE_HOST"
	journalFile  = "journal"
	lockSuffix   = ".lock"
)

// sighting is a line of the journal. It has the state of a run, or a time at which it was alive.
type sighting struct {
	Lock  string // the path, which identifies the run
	Run   *workload.Run
	Alive time.Time
}

// actAsRank is the main function of a program.
func actAsRank(dir, script string) int {
	must := func(err error) {
		if err != nil {
			panic(fmt.Errorf("act as a rank: %w", err))
		}
	}
	received, signals := make(chan os.Signal, 1), make(chan syscall.Signal)
	signal.Notify(received, syscall.SIGTERM)
	go func() {
		for s := range received {
			signals <- s.(syscall.Signal)
		}
	}()
	lock := filepath.Join(dir, rand.Text()+lockSuffix)
	held, err := syscall.Open(lock, syscall.O_CREAT|syscall.O_RDONLY, 0o644) // the garbage collector would close an os.File
	must(err)
	must(syscall.Flock(held, syscall.LOCK_EX))
	journal, err := os.OpenFile(filepath.Join(dir, journalFile), os.O_WRONLY|os.O_APPEND, 0)
	must(err)
	write := json.NewEncoder(journal).Encode // one write for each line
	witness := sync.OnceFunc(func() {
		locks, _ := filepath.Glob(filepath.Join(dir, "*"+lockSuffix)) // the pattern is valid
		for _, other := range locks {
			if now := time.Now(); isHeld(other) {
				must(write(sighting{Lock: other, Alive: now}))
			}
		}
	})
	code, err := workload.Act(context.Background(), script, workload.Process{
		Host: os.Getenv(hostVariable), Getenv: os.Getenv, Signals: signals,
		WriteFile: func(path, text string) { _ = os.WriteFile(path, []byte(text), 0o600) }, // a program goes on without its reports
		Exists:    func(path string) bool { _, err := os.Stat(path); return err == nil },
		Report: func(run workload.Run) {
			must(write(sighting{Lock: lock, Run: &run, Alive: time.Now()}))
			witness()
		},
	})
	must(err)
	return code
}

// isHeld reports whether the program of a lock is alive.
func isHeld(lock string) bool {
	file, err := os.Open(lock)
	if err != nil {
		return false
	}
	defer file.Close()
	return errors.Is(syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB), syscall.EWOULDBLOCK)
}

// journal brings the runs of programs into a record.
type journal struct {
	t      *testing.T
	dir    string
	record *workload.Record

	mu     sync.Mutex
	file   *os.File
	unread []byte                 // the start of a line
	runs   map[string]*journalRun // by lock
}

type journalRun struct {
	workload.Run
	alive  time.Time // when it was last seen
	dead   bool
	update func(workload.Run)
}

// newJournal returns a journal that is read at intervals until the test ends.
func newJournal(t *testing.T, record *workload.Record) *journal {
	j := &journal{t: t, dir: filepath.Join(isolatedDir, "runs"), record: record, runs: map[string]*journalRun{}}
	require.NoError(t, os.Mkdir(j.dir, 0o700))
	var err error
	j.file, err = os.Create(filepath.Join(j.dir, journalFile))
	require.NoError(t, errors.Join(err, j.file.Chmod(0o666), os.Chmod(j.dir, 0o777))) // programs run as another user
	var reading sync.WaitGroup
	reading.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); t.Context().Err() == nil; <-tick {
			j.collect()
		}
	})
	t.Cleanup(func() { reading.Wait(); _ = j.file.Close() })
	return j
}

// collect updates the record.
func (j *journal) collect() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.read()
	for lock, run := range j.runs {
		if now := time.Now(); !run.dead && isHeld(lock) {
			run.alive = now
		} else if !run.dead {
			run.dead = true
			assert.NoError(j.t, os.Remove(lock))
		}
	}
	j.read() // the last words of the dead
	for _, run := range j.runs {
		if run.dead && (run.End == "" || run.End == workload.Killed && run.alive.After(run.To)) {
			run.End, run.To = workload.Killed, run.alive
			run.update(run.Run)
		}
	}
}

// read adds the new lines of the file.
func (j *journal) read() {
	text, err := io.ReadAll(j.file)
	assert.NoError(j.t, err)
	text = append(j.unread, text...)
	end := bytes.LastIndexByte(text, '\n') + 1
	j.unread = text[end:]
	for line := range bytes.Lines(text[:end]) {
		// A program that is killed in a write can leave the start of a line before the next one.
		var s sighting
		assert.NoError(j.t, json.Unmarshal(line[max(0, bytes.LastIndex(line, []byte(`{"Lock"`))):], &s), "the journal has %q", line)
		j.add(s)
	}
}

func (j *journal) add(s sighting) {
	run := j.runs[s.Lock]
	switch {
	case run == nil && s.Run == nil: // it has not begun yet, and will look for the witness in its turn
		return
	case run == nil:
		run = &journalRun{Run: *s.Run, update: j.record.AddRun(*s.Run)}
		j.runs[s.Lock] = run
	case s.Run != nil:
		run.Run = *s.Run
		run.update(run.Run)
	}
	if s.Alive.After(run.alive) {
		run.alive = s.Alive
	}
}
