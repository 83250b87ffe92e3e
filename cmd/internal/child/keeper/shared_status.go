package keeper

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper/output"
	"muster/cmd/internal/sys/exe"
)

// Status is a keeper's report on its program.
type Status struct {
	// Keeper and Program are process ids; 0 before they run.
	Keeper, Program int
	// Hangs is the path for which a slow start waits.
	Hangs string `json:",omitempty"`
	// Started is true once the program runs.
	Started bool
	// PausedAt is when the program was paused, on the clock of Uptime; 0 while it is not paused.
	PausedAt time.Duration `json:",omitempty"`
	// Ended is true once nothing of it is left, or it could not be started.
	Ended bool
	// Code and Signal are how the program ended. Failure says why it was not started, why it had to
	// end, or what killed it.
	Code    uint32
	Signal  uint32
	Failure string
	// HostFault is true if the program is not the reason: the machine could not start it, was shut
	// down, or has lost its keeper.
	HostFault bool `json:",omitempty"`
	// Ordered is true if the cluster, and not the host, has asked the program to end. The keeper
	// records this, since the agent that relayed the stop may be gone.
	Ordered bool `json:",omitempty"`
	// OutOfMemory is true if the program was killed for lack of memory.
	OutOfMemory bool `json:",omitempty"`
	// Cancelled is true if a batch job has cancelled itself.
	Cancelled bool `json:",omitempty"`
	// ByCaller is true if the caller of an allocation has caused this end.
	ByCaller bool `json:",omitempty"`
	// Error is the exception that the program has left in TORCHELASTIC_ERROR_FILE.
	Error string
	// LogError is why the log is incomplete.
	LogError string
	// Unwritten comes with LogError, except from the keeper of an older release.
	Unwritten *Unwritten `json:",omitempty"`
	// LogFileError is the first reason why an output file of the user could not be written.
	LogFileError string `json:",omitempty"`
	// Left names processes that could not be killed.
	Left string
	// Late is true if Spec.StartBy had passed, or a used Group was edited. Dir then looks as if it
	// never had a keeper, and can be used again after Program.Close.
	Late bool `json:",omitempty"`
	// Reusable is true if the keeper waits for another Spec.
	Reusable bool `json:",omitempty"`
	// Group is Spec.Group while the program runs, unless it is a guest. Afterwards it is set if the
	// keeper has left the group for another run. The caller of Program.Wait then owns it.
	Group *Group `json:",omitempty"`
	// Usage is what the program has used, once it has ended.
	Usage Usage `json:",omitzero"`
	// Standby is nil unless the Spec has one.
	Standby *StandbyStatus `json:",omitempty"`
}

// Usage is what all processes of a program have used. Memory is anonymous and shared memory in
// bytes, without the page cache that the kernel can reclaim.
type Usage struct {
	// Memory is the present amount while the program runs, and an estimate of the peak afterwards.
	Memory uint64
	CPU    time.Duration
}

// Unwritten is the end of a log that did not reach its disk.
type Unwritten = output.Unwritten

// Exit codes of programs that could not be started, as shells have them.
const (
	CodeCannotRun = exe.CodeCannotRun
	CodeNotFound  = exe.CodeNotFound
)

// UnreadError begins a Status.Error that is no exception of the program.
const UnreadError = "muster: cannot read the error file "

// Abandoned returns the final status of a start that was stopped while it waited for path. reason
// is empty unless the host itself has wanted the stop.
func Abandoned(path, reason string) Status {
	if reason == "" {
		return Status{Ended: true, Code: CodeCannotRun, Ordered: true, Failure: describeHang(path)}
	}
	// With a code in place of the signal, the agent would set its host aside.
	return Status{
		Ended: true, Signal: uint32(syscall.SIGTERM), HostFault: true,
		Failure: reason + "; " + describeHang(path),
	}
}

func describeHang(path string) string {
	if path == "" {
		return "its start has not finished"
	}
	return fmt.Sprintf("the file system of %.200q does not respond", path)
}

// The files in a Spec.Dir.
const (
	statusFile  = "status"
	newsFile    = "news"
	controlFile = "control"
	specFile    = "spec" // only during Program.requestSpec
)

// storedStatus is a line of the status file. Of is the name of the directory when the line was
// written; older releases omit it. A directory is renamed and reused without a sync, so a crash can
// bring back the lines of an earlier program. readStatus skips lines with another name.
type storedStatus struct {
	Status
	Of string
}

// readStatus returns the zero Status where the keeper has not written one. Each line of the file is
// a status; the last complete one counts.
func readStatus(dir string) (s Status, err error) {
	text, err := os.ReadFile(filepath.Join(dir, statusFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return s, err
	}
	for _, line := range slices.Backward(bytes.Split(text, []byte("\n"))) {
		var stored storedStatus
		if json.Unmarshal(line, &stored) == nil && (stored.Of == "" || stored.Of == filepath.Base(dir)) {
			return stored.Status, nil
		}
	}
	return s, nil
}

// statusLine returns the record of a status, for the file in dir and for the agent.
func statusLine(dir string, s Status) []byte {
	text, _ := json.Marshal(storedStatus{s, filepath.Base(dir)}) // it has no field that could fail
	return append(text, '\n')
}

// writeStatus adds a line to the status file.
func writeStatus(dir string, s Status) error { return writeStatusLine(dir, s, statusLine(dir, s)) }

// writeStatusLine appends line, the encoding of s, to the status file. If that fails it tries a
// shorter line, which may fit in the file's last block even on a full disk.
func writeStatusLine(dir string, s Status, line []byte) error {
	f, err := openRaw(filepath.Join(dir, statusFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if _, err := f.WriteAt(line, end); err == nil {
		return nil
	}
	// Retry without the fields that can have any length.
	s.Hangs, s.Error, s.LogError, s.Left = "", "", "", ""
	s.Unwritten, s.Standby = nil, nil
	_, err = f.WriteAt(statusLine(dir, s), end)
	return err
}
