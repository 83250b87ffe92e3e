package keeper

import (
	"encoding/json"
	"strings"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper/output"
	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/proc"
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
	// SpareDirectory replaces a WorkingDirectory that the user cannot enter; empty = the start fails.
	SpareDirectory string `json:",omitempty"`
	// Script is a file of the command that must run as it was submitted; nil = none.
	Script *Script `json:",omitempty"`
	// Container has the files that the program sees; nil = those of the host.
	Container *Container `json:",omitempty"`
	// Notes are a few short lines for the standard error of the program, before it starts.
	Notes []string `json:",omitempty"`
	// Log is the file for the output; empty = the agent passes files, see Files. It is rotated when
	// it has LogBytes; 0 = never.
	Log      string
	LogBytes int64
	// LogFile is a file of the user that gets a copy of the output. It needs Log; nil = none.
	LogFile *LogFile `json:",omitempty"`
	// StderrFile gets the standard error in place of LogFile, and needs Log too; nil = none.
	StderrFile *LogFile `json:",omitempty"`
	// Secrets are replaced with *** in Log and both files. The longest comes first.
	Secrets Strings `json:",omitempty"`
	// Terminal says that Files are one terminal, which becomes the program's own. Start sets it.
	Terminal bool
	// TimerSlack is that of the agent's launcher, which the program inherits. Start sets it.
	TimerSlack time.Duration
	// Reuse lets the keeper wait for another Spec afterwards. Start sets it.
	Reuse bool
	// User runs the program; nil = the keeper's user. SharedDir is where that user writes for Muster.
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
	// Pause ties the program to the lease of its host, see keeper_pause.go; nil = it never pauses.
	Pause *Pause `json:",omitempty"`
	// Keep is how long the program may run without an agent.
	Keep time.Duration
	// StopSignal asks the program to end; Grace is how long it has when no agent says otherwise.
	StopSignal syscall.Signal
	Grace      time.Duration
	// SignalGroup sends all signals to the process group of the program, and not to it alone.
	SignalGroup bool
	// SignalsPassShells also sends them to the programs below a shell, see keeper_shell.go.
	SignalsPassShells bool `json:",omitempty"`
	// ReservesMemory makes the kernel prefer other ranks as victims when the host has no more.
	ReservesMemory bool `json:",omitempty"`
	// Group is the control group in which the program starts; nil = that of the keeper.
	Group *Group
	// Guest means that Group belongs to another program, such as the rank beside which a command
	// runs. The keeper then leaves the group and its other processes alone.
	Guest bool
	// MPI gives the program PMI, see keeper_pmi.go; nil = none.
	MPI *MPI `json:",omitempty"`
	// Channel gives the program a socket to its keeper, see shared_channel.go. It excludes MPI.
	Channel bool `json:",omitempty"`
	// Standby lets a process be parked for the next run, see keeper_standby.go; nil = none.
	Standby *Standby `json:",omitempty"`
	// Read makes the keeper read a file as User, and run no program. All other fields are then unset.
	Read *ReadRequest `json:",omitempty"`
	// Tag is inherited by all processes of the program, see tagOf. Start sets it.
	Tag uint64
}

// command returns the part of a Spec that decides which files it runs.
func (s *Spec) command() exe.Command {
	return exe.Command{Program: s.Program, Args: s.Args, Env: s.Env, WorkingDirectory: s.WorkingDirectory}
}

// Script is the submitted content of a file that a command names, see keeper_script.go.
type Script struct {
	// Word is the program or the argument with the path of the file.
	Word    string
	Content []byte
	// SpareDir is a directory of the run to which the user can write; empty = there is none.
	SpareDir string `json:",omitempty"`
}

// LogFile is a file of the user that gets the same output as Spec.Log.
type LogFile = output.LogFile

// LogFileSharing lets the keepers that share a LogFile write one last line for all.
type LogFileSharing = output.Sharing

// Scratch is where the runs of a world leave files for its later attempts. The agent deletes them
// when the world has gone.
type Scratch struct {
	// Parent is the agent's directory around the TMPDIR of the world; empty = none.
	Parent string `json:",omitempty"`
	// ShmList is the file that lists what the world has made in /dev/shm; empty = none.
	ShmList string `json:",omitempty"`
}

// Ulimits are the umask and the soft limits of a program's submitter.
type Ulimits = proc.Ulimits

const errorFileVariable = "TORCHELASTIC_ERROR_FILE"

// Strings is a list whose strings may contain any byte but 0. It is encoded as bytes, since JSON
// would alter strings that are not UTF-8.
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

// Supported returns an error on systems that cannot run ranks.
func Supported() error { return proc.Supported() }
