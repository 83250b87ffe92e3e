package keeper

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Spec is what a keeper runs. It travels through a pipe, so that no argument, variable or file
// shows it.
type Spec struct {
	// Dir is where a later agent finds the keeper; empty = no agent may follow.
	Dir string
	// Program with its Args runs with the variables Env in WorkingDirectory; empty = the keeper's.
	Program          string
	Args             Strings
	Env              Strings `json:",omitempty"`
	WorkingDirectory string
	// Log is the file for the output; empty = the agent passes files, see Files. It is renamed to
	// Log.1 when it has LogBytes; 0 = never.
	Log      string
	LogBytes int64
	// LogFile needs Log; nil = none.
	LogFile *LogFile `json:",omitempty"`
	// Secrets are replaced with *** in Log and LogFile. The longest comes first.
	Secrets Strings `json:",omitempty"`
	// Terminal says that Files are one terminal, which becomes the program's own. Start sets it.
	Terminal bool
	// TimerSlack is that of the agent's launcher, which the program inherits. Start sets it.
	TimerSlack time.Duration
	// Reuse lets the keeper wait for another Spec afterwards. Start sets it.
	Reuse bool
	// User is that of the program; nil = the keeper's. The program can write to SharedDir.
	User      *syscall.Credential
	SharedDir string
	// Ulimits are those of the program; nil = the agent's.
	Ulimits *Ulimits `json:",omitempty"`
	// TempDir is removed after the program if the agent has gone. The keeper holds a shared flock on
	// its parent. Empty = none.
	TempDir string
	// Scratch has the temporary files of the program's world.
	Scratch Scratch `json:",omitzero"`
	// Port is held for the program with PortLock; 0 = none.
	Port uint32
	// Claim tells other agents whose program this is, see Find; empty = none.
	Claim string
	// Ranks is the number of programs that start on this host at about the same time.
	Ranks uint32
	// StartBy is the time on the clock of Uptime after which the program is not started; 0 = none.
	StartBy time.Duration
	// Keep is how long the program may run without an agent.
	Keep time.Duration
	// StopSignal asks the program to end; Grace is how long it has when no agent says otherwise.
	StopSignal syscall.Signal
	Grace      time.Duration
	// SignalGroup sends all signals to the process group of the program, and not to it alone.
	SignalGroup bool
	// Group is the control group in which the program starts; nil = that of the keeper.
	Group *Group
	// Guest means that Group belongs to another program, such as the rank beside which a command
	// runs. The keeper then leaves the group and its other processes alone.
	Guest bool
	// MPI gives the program PMI, see pmi.go; nil = none.
	MPI *MPI `json:",omitempty"`
	// Standby lets a process be parked for the next run, see standby.go; nil = none.
	Standby *Standby `json:",omitempty"`
	// Read makes this a call of a Reader, which has no other field but User.
	Read *ReadRequest `json:",omitempty"`
	// Tag is inherited by all processes of the program, see tagOf. Start sets it.
	Tag uint64
}

// Strings may have any bytes but 0. JSON alone would change those that are not UTF-8.
type Strings []string

// MarshalJSON implements json.Marshaler.
func (s Strings) MarshalJSON() ([]byte, error) { return json.Marshal(s.join()) }

// UnmarshalJSON implements json.Unmarshaler.
func (s *Strings) UnmarshalJSON(text []byte) error {
	var all []byte
	err := json.Unmarshal(text, &all)
	*s = splitStrings(all)
	return err
}

// join ends each string with a 0.
func (s Strings) join() []byte {
	if len(s) == 0 {
		return nil
	}
	return []byte(strings.Join(s, "\x00") + "\x00")
}

// splitStrings reverses join.
func splitStrings(all []byte) Strings {
	if len(all) == 0 {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(all), "\x00"), "\x00")
}

// Status is how a program is.
type Status struct {
	// Keeper and Program are process ids; 0 before they run.
	Keeper, Program int
	// Hangs is the path for which a slow start waits.
	Hangs string `json:",omitempty"`
	// Started is true once the program runs.
	Started bool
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
	// Ordered is true if the program was asked to end without a reason, as the cluster does. The
	// agent that has passed that on may be gone.
	Ordered bool `json:",omitempty"`
	// Error is the exception that the program has left in TORCHELASTIC_ERROR_FILE.
	Error string
	// LogError is why the log is incomplete.
	LogError string
	// Unwritten comes with LogError, except from the keeper of an older release.
	Unwritten *Unwritten `json:",omitempty"`
	// LogFileError is the first reason why Spec.LogFile could not be written.
	LogFileError string `json:",omitempty"`
	// Left names processes that could not be killed.
	Left string
	// Late is true if Spec.StartBy had passed. Dir then looks as if it never had a keeper, and can be
	// used again after Program.Close.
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

// Exit codes of programs that could not be started, as shells have them.
const (
	CodeCannotRun = 126
	CodeNotFound  = 127
)

// order is a line from the agent.
type order struct {
	Signal syscall.Signal `json:",omitempty"` // pass it on
	Stop   bool           `json:",omitempty"` // ask the program to end
	Delay  time.Duration  `json:",omitempty"` // for Stop: time until the program is asked
	Grace  time.Duration  `json:",omitempty"` // for Stop
	Reason string         `json:",omitempty"` // for Stop
	OOM    oomNews        `json:",omitempty"` // the kernel has killed a process for want of memory
	// Warning marks a Signal that announces a stop. An older keeper passes it on like any other.
	Warning bool `json:",omitempty"`
	// SendSpec requests the Spec, see Program.Beside.
	SendSpec bool `json:",omitempty"`
	// PMI concerns the PMI of the program.
	PMI *PMIOrder `json:",omitempty"`
}

const (
	statusFile  = "status"
	newsFile    = "news"
	controlFile = "control"
)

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

// writeStatus adds a line to the status file. On a disk that is full, the short one still fits in
// the block that the file has.
func writeStatus(dir string, s Status) error {
	f, err := openRaw(filepath.Join(dir, statusFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	write := func() error {
		text, err := json.Marshal(storedStatus{s, filepath.Base(dir)})
		if err == nil {
			_, err = f.WriteAt(append(text, '\n'), end)
		}
		return err
	}
	if write() == nil {
		return nil
	}
	s.Hangs, s.Error, s.LogError, s.Left, s.Unwritten, s.Standby = "", "", "", "", nil, nil // they are of any length
	return write()
}
