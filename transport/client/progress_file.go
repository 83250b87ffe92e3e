package client

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// PhaseSave is the phase in which a program writes a checkpoint. A preempted world is stopped at
// the end of it.
const PhaseSave = "save"

// progressInterval is the least time between two writes of a progressFile.
const progressInterval = 200 * time.Millisecond

// Progress reports that the program has finished a step. Call it after each one: it takes less than
// a microsecond. The cluster finds ranks that have stopped making steps, and compares how far each
// attempt came. It has an effect only in programs that a host has started.
func (m *Member) Progress(step uint64) {
	m.progress.change(func(f *progressFile) { f.step, f.phase = step, "" })
}

// Phase reports that the program does something else than steps, until the next call of Progress.
// The time that a phase may take can be set for each world. The name has at most 64 letters,
// digits, dots, - and _, and begins with a letter. After PhaseSave, call Progress as soon as the
// checkpoint is complete: a preemption waits for that.
func (m *Member) Phase(name string) {
	m.progress.change(func(f *progressFile) { f.phase = name })
}

// Preempted reports whether the world of this program is to be preempted. The program should then
// save soon, in the phase PhaseSave, and wait a few seconds for its stop signal. It must not exit
// with 0, which would complete its rank. The result is false again if the preemption is withdrawn,
// and always without Muster. A call takes one system call, so it suits each step.
func Preempted() bool {
	_, err := os.Stat(os.Getenv("MUSTER_PREEMPTED"))
	return err == nil
}

// progressFile is the file in which a program reports its progress to its host.
type progressFile struct {
	path    string
	writing sync.Mutex // held while the file is written

	mu      sync.Mutex
	step    uint64
	phase   string
	changed bool // a write is due
	written time.Time
}

// newProgressFile returns nil unless a host has started this program for the member.
func newProgressFile(cfg MemberConfig) *progressFile {
	path := os.Getenv("MUSTER_PROGRESS")
	if path == "" || cfg.Pass == "" || cfg.Pass != os.Getenv("MUSTER_TOKEN") {
		return nil
	}
	return &progressFile{path: path}
}

// change changes what the file says. A write follows soon, also if there is no other change. The
// beginning and the end of a save are written at once.
func (f *progressFile) change(by func(*progressFile)) {
	if f == nil {
		return
	}
	f.mu.Lock()
	saved := f.phase == PhaseSave
	by(f)
	saves := f.phase == PhaseSave
	if !f.changed && saves == saved {
		time.AfterFunc(progressInterval-time.Since(f.written), f.flush)
	}
	f.changed = true
	f.mu.Unlock()
	switch {
	case saves && !saved:
		f.countSaves("")
		f.flush()
	case saved && !saves:
		f.flush()
		f.countSaves("\n")
	}
}

// countSaves appends to a second file, which has one byte for each finished save. The host only
// samples the first one, and would miss a short save. Once the second exists, only it counts.
func (f *progressFile) countSaves(text string) {
	if file, err := os.OpenFile(f.path+".saves", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600); err == nil {
		_, _ = file.WriteString(text) // else the preemption waits for the next save
		_ = file.Close()
	}
}

// noteEnding leaves the last line of the job's log file for the host, which does not see the order
// to stop. The first order counts. text is empty if the job has no such file.
func (f *progressFile) noteEnding(text string) {
	if f == nil || text == "" {
		return
	}
	if file, err := os.OpenFile(f.path+".stop", os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600); err == nil {
		_, _ = file.WriteString(text) // else the log file lacks that line
		_ = file.Close()
	}
}

// flush writes a change that has not been written yet.
func (f *progressFile) flush() {
	if f == nil {
		return
	}
	f.writing.Lock()
	defer f.writing.Unlock()
	f.mu.Lock()
	text, changed := strings.TrimSpace(fmt.Sprintf("%d %s", f.step, f.phase)), f.changed
	f.changed, f.written = false, time.Now()
	f.mu.Unlock()
	if changed {
		_ = os.WriteFile(f.path, []byte(text+"\n"), 0o600) // the next one may succeed
	}
}
