package batchnode

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
)

// An agent may adopt a node of an older release, and the nodes of a job may differ in their
// releases. So the JSON here and in wire.go only ever gains fields.

const (
	// Command is the hidden command of the binary that calls Run.
	Command = "batch-node"
	// ConfigVariable passes the Config to a node. It holds the key, so no other process may get it.
	ConfigVariable = "MUSTER_SBATCH_CONFIG"
	// Doorbell tells a node that its inbox has grown. A process that is still starting ignores it.
	Doorbell = syscall.SIGWINCH
	// CancelledByScript is the failure of a head whose job has cancelled itself.
	CancelledByScript = "its script has cancelled it"
)

// Config is what an agent tells a node.
type Config struct {
	// JobID is Slurm's number. The other two are empty outside of an array.
	JobID, ArrayJobID, ArrayTaskID string
	// Attempt counts from 1.
	Attempt     int
	Rank, Nodes int
	Own         Node
	// CPUs has the CPUs to which the node is pinned, ordered by GPU and core; empty if it is not.
	CPUs []int `json:",omitempty"`
	// Head is the address at which rank 0 awaits the other nodes. Key authenticates both ends.
	Head string
	Key  []byte
	// Dir is private to the job's user. Inbox is the file to which the agent appends each Notice.
	Dir, Inbox string
	// StopSignal asks the processes of the job to end, and they are killed after Grace.
	StopSignal syscall.Signal
	Grace      time.Duration
	// TimeLeftNs is as in the SpawnOrder. It is nil if the order has none.
	TimeLeftNs *int64 `json:",omitempty"`
	// Secrets names the variables of --secret-env.
	Secrets []string `json:",omitempty"`
	// Rates replace the defaults of the team in the variables of sbatch, since `again` renews them.
	Rates *musterv1.NodeRates `json:",omitempty"`
	// DutyFile is where the node writes its Shift. It is empty without a hang policy.
	DutyFile string `json:",omitempty"`

	// AgentFile has an AgentAddress, if the host runs images.
	AgentFile string `json:",omitempty"`
	// Image and Container are nil if the job has no image. The agent keeps the registry's credentials.
	Image     *musterv1.Image `json:",omitempty"`
	Container *container.Info `json:",omitempty"`
	// Explicit names the variables of --env and --secret-env.
	Explicit []string `json:",omitempty"`
	// Submitted names the variables that the job has only from its submitter.
	Submitted []string `json:",omitempty"`
}

// Node is a host of the job, with the room that the job has there.
type Node struct {
	Name, Address string
	Room          slurm.Share
	RunsImages    bool `json:",omitempty"`
	// Partition is the host's label of that name.
	Partition string `json:",omitempty"`
	// GPUPositions has the position of each of the job's GPUs; empty if any is unknown.
	GPUPositions []*musterv1.GPULocality `json:",omitempty"`
	// Only the head has the start and the end of the attempt, so that all nodes name the same times.
	// They are seconds since 1970, or 0 if unknown.
	StartTime, EndTime int64 `json:",omitempty"`
	// TakesVisits means that the agent which has started the node knows visits, and allows exec.
	TakesVisits bool `json:",omitempty"`
}

// Variable returns the Config as NAME=value.
func (c Config) Variable() string {
	text, _ := json.Marshal(c) // cannot fail
	return ConfigVariable + "=" + string(text)
}

// takeConfig reads the Config, and removes it from the environment.
func takeConfig() (c Config, _ error) {
	text, isSet := os.LookupEnv(ConfigVariable)
	if !isSet {
		return c, errors.New("this command is not called by hand; use: muster sbatch SCRIPT")
	}
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		return c, fmt.Errorf("%s: %w", ConfigVariable, err)
	}
	if c.Rank == 0 {
		c.setTimes(time.Now())
	}
	return c, os.Unsetenv(ConfigVariable)
}

// setTimes gives the head the times of an attempt that starts now.
func (c *Config) setTimes(now time.Time) {
	const unlimited = 365 * 24 * time.Hour // as under Slurm
	c.Own.StartTime = now.Unix()
	if c.TimeLeftNs != nil {
		left := cmp.Or(time.Duration(*c.TimeLeftNs), unlimited)
		c.Own.EndTime = now.Add(left.Round(time.Second)).Unix()
	}
}

// A Notice is a line in the inbox of a node. A signal alone could not name its receivers, and
// SIGTERM would end the node itself.
type Notice struct {
	// Visitor is where the agent has a caller for the head: see visit.go.
	Visitor *AgentAddress `json:",omitempty"`
	// Guest is that caller, and Exec the key of its exec: see visit_resume.go. ExecHasEnded comes with
	// an empty Visitor, so that an older node ignores it.
	Guest        Guest  `json:",omitzero"`
	Exec         string `json:",omitempty"`
	ExecHasEnded bool   `json:",omitempty"`
	// GPUsOut replaces the GPUs of the node that are out of service. It has an empty Visitor, too.
	GPUsOut *GPUSet `json:",omitempty"`

	Signal syscall.Signal       `json:",omitempty"`
	Scope  musterv1.SignalScope `json:",omitempty"`
	// Warns marks the warning before the time limit. The job's --signal decides its receivers.
	Warns bool `json:",omitempty"`
	// Stop is the reason of the stop that follows.
	Stop string `json:",omitempty"`
	// AtTimeLimit comes with Stop. It is never omitted, since an older node would guess it from Stop.
	AtTimeLimit bool
	// Hang is the finding of the cluster on a job that makes no progress.
	Hang string `json:",omitempty"`
}

// Line returns the notice as the inbox has it.
func (n Notice) Line() []byte {
	text, _ := json.Marshal(n) // cannot fail
	return append(text, '\n')
}

// inbox reads the notices that an agent appends to a file.
type inbox struct {
	path string
	read int // bytes
}

// next returns the complete lines since the last call.
func (in *inbox) next() (notices []Notice) {
	text, _ := os.ReadFile(in.path) // the file is missing until the first notice
	for line := range bytes.Lines(text[min(in.read, len(text)):]) {
		if !bytes.HasSuffix(line, []byte("\n")) {
			break
		}
		in.read += len(line)
		var n Notice
		if json.Unmarshal(line, &n) == nil {
			notices = append(notices, n)
		}
	}
	return notices
}
