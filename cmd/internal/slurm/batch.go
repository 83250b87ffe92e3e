package slurm

import (
	"encoding/json"
	"fmt"
	"strconv"
)

// Version is the release of Slurm whose behaviour the commands follow. Some clients parse it.
const Version = "22.05.8"

// Commands are those of Slurm's that the binary answers to, if a link gives it their name.
var Commands = []string{"sacct", "sbatch", "scancel", "scontrol", "sinfo", "squeue", "srun"}

// BatchVariable is the variable of a job's program that has its Batch.
const BatchVariable = "MUSTER_SBATCH"

// NodeVariable has the address of the node below which a process of such a job runs.
const NodeVariable = "MUSTER_SBATCH_SOCKET"

// A listing of jobs has no variables, so a job also has labels for squeue and sacct. Each is absent
// if it would be empty. The history keeps about 100 bytes of labels, in the order of their keys.
const (
	// LabelName has Batch.Name. The cluster knows it as the title of a job.
	LabelName = ".title"
	// LabelCPUs has the processors of all nodes together.
	LabelCPUs      = ".x-cpus"
	LabelPartition = ".x-partition"
	// LabelUser has the Unix name of the submitter, for clusters whose users share one identity.
	LabelUser    = ".x-user"
	LabelAccount = ".y-account"
	LabelComment = ".z-comment"
)

// Batch is what sbatch knows of a job, and Muster's spec does not say. It is stored as JSON, and
// later releases read it, so fields are only added. A zero field means that its option is absent.
type Batch struct {
	Name      string
	Partition string `json:",omitempty"`
	Account   string `json:",omitempty"`
	QOS       string `json:",omitempty"`

	SubmitDir, SubmitHost string
	// OwnDirs has the submitter's HOME and TMPDIR. A node uses each if it can write there.
	OwnDirs map[string]string `json:",omitempty"`
	// Input, Output and Error are patterns of files. Without Error, both streams go to Output.
	Input  string `json:",omitempty"`
	Output string
	Error  string `json:",omitempty"`
	Append bool   `json:",omitempty"`

	// Tasks is the number of tasks on all nodes. GPUs is how many each node has asked for, which is
	// less than a whole host may have.
	Tasks, GPUs int
	// Variables are those of Slurm that follow from the options, such as SLURM_MEM_PER_NODE.
	Variables map[string]string `json:",omitempty"`

	// WarnsScript sends the signal before the time limit to the script, and not to the tasks.
	WarnsScript bool `json:",omitempty"`
	// LoginShell means that the interpreter reads a profile, which may replace PATH.
	LoginShell bool `json:",omitempty"`
	// NamesHosts means that the script or its tasks may connect to the nodes by their names.
	NamesHosts bool `json:",omitempty"`

	// Container has the options of Pyxis, which are also the defaults of steps. Its Image is empty if
	// the job has none, or has it from a #MUSTER line.
	Container Container `json:",omitzero"`
}

// Count returns the number in one of the Variables; 0 if that is not set.
func (b Batch) Count(variable string) int {
	n, _ := strconv.Atoi(b.Variables[variable])
	return n
}

// Encode returns the value of BatchVariable.
func (b Batch) Encode() string {
	text, _ := json.Marshal(b) // it has only texts and numbers
	return string(text)
}

// DecodeBatch is the reverse of Encode.
func DecodeBatch(text string) (b Batch, err error) {
	if err := json.Unmarshal([]byte(text), &b); err != nil {
		return b, fmt.Errorf("%s does not describe a job of 'muster sbatch': %w", BatchVariable, err)
	}
	return b, nil
}
