package slurm

import (
	"encoding/json"
	"fmt"
	"strconv"
)

// Version is the release of Slurm whose behaviour the commands follow. Some clients parse it.
const Version = "22.05.8"

// Commands lists the Slurm commands that the muster binary acts as when called by their name.
// sshare only names Muster's nearest command. Without its link, a caller would get the answers of
// a Slurm that is still installed.
var Commands = []string{"sacct", "sacctmgr", "salloc", "sbatch", "scancel", "scontrol", "seff", "sinfo", "squeue", "srun", "sshare"}

// CommandsDir is the name of each directory in which a job has the links of Commands.
const CommandsDir = "slurm-commands"

// LinksVariable asks for Commands in `muster shell`. It has the path of the caller's binary, which
// an agent replaces by its own.
const LinksVariable = "MUSTER_SHELL_LINKS"

// BatchVariable is the environment variable that passes the encoded Batch to a job's nodes.
const BatchVariable = "MUSTER_SBATCH"

// NodeVariable is the environment variable with the socket at which srun reaches its batch node.
const NodeVariable = "MUSTER_SBATCH_SOCKET"

// These labels carry the data for squeue and sacct, and fsm.BatchRecordOf reads them. Empty labels
// are left out. For clients that know no batch records, the history keeps about 100 bytes of labels
// in the order of their keys, so the prefixes x, y and z rank them by importance.
const (
	// LabelName has Batch.Name. The cluster knows it as the title of a job.
	LabelName = ".title"
	// LabelCPUs has the processors of all nodes together.
	LabelCPUs      = ".x-cpus"
	LabelPartition = ".x-partition"
	// LabelUser has the Unix name of the submitter, for clusters whose users share one identity.
	LabelUser = ".x-user"
	// Servers know these two keys, and hide them if the job is private.
	LabelAccount = ".y-account"
	LabelComment = ".z-comment"
	// LabelQOS is absent for a private job. Servers then read Batch.QOS from its JSON.
	LabelQOS = ".z-qos"
)

// Batch holds the settings of sbatch that have no place in Muster's spec. It is stored as JSON, and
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

	// Tasks is the number of tasks on all nodes. GPUs is the number requested for each node. A job
	// that takes whole hosts may hold more.
	Tasks, GPUs int
	// Variables has the SLURM_* variables that follow from the options, such as SLURM_MEM_PER_NODE.
	Variables map[string]string `json:",omitempty"`

	// IsAllocation means that no script runs: salloc or srun holds the nodes from outside.
	IsAllocation bool `json:",omitempty"`
	// Lease is the hexadecimal id of the lease with which the leader ends a running allocation.
	Lease string `json:",omitempty"`
	// StepsWait makes a step wait for its processors unless it has --overlap. The jobs of v1.6.0 lack
	// it, and may rely on steps that overlap.
	StepsWait bool `json:",omitempty"`
	// WarnsScript sends the signal before the time limit to the script, and not to the tasks.
	WarnsScript bool `json:",omitempty"`
	// LoginShell means that the interpreter reads a profile, which may replace PATH.
	LoginShell bool `json:",omitempty"`
	// NamesHosts means that the script or its tasks may connect to the nodes by their names.
	NamesHosts bool `json:",omitempty"`

	// Container has the options --container-*, which are also the defaults of steps. Its Image is
	// empty if the job has no image, or takes its image from a #MUSTER line.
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
