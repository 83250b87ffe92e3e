package slurm

import (
	"cmp"
	"net"
	"os"
	"os/exec"
	"regexp"
)

// Job is the part of a Slurm job that runs this process: a step, or the whole job outside of
// one.
type Job struct {
	Node  string   // this one; empty on a login node
	Nodes []string // empty outside of Slurm
	World string   // differs in each run of each step
	Later bool     // another task of the step is the first on this node
}

// Environment reads the variables that srun and sbatch set.
func Environment() (Job, error) {
	list := cmp.Or(os.Getenv("SLURM_STEP_NODELIST"), os.Getenv("SLURM_JOB_NODELIST"))
	job := os.Getenv("SLURM_JOB_ID")
	if list == "" || job == "" {
		return Job{}, nil
	}
	nodes, err := expandHosts(list)
	if err != nil {
		return Job{}, err
	}
	world := "job-" + job // also unique in an array, whose tasks have a job id each
	if step := os.Getenv("SLURM_STEP_ID"); step != "" && step != "0" {
		world += "-step" + step
	}
	if restarts := os.Getenv("SLURM_RESTART_COUNT"); restarts != "" && restarts != "0" {
		world += "-restart" + restarts
	}
	later := cmp.Or(os.Getenv("SLURM_LOCALID"), "0") != "0"
	return Job{Node: os.Getenv("SLURMD_NODENAME"), Nodes: nodes, World: world, Later: later}, nil
}

// SrunHint tells users what they may have missed if nodes of a Slurm job do not run their command.
func SrunHint() string {
	if os.Getenv("SLURM_JOB_ID") != "" && os.Getenv("SLURM_STEP_ID") == "" {
		return ", so start it with srun"
	}
	return ""
}

var nodeAddr = regexp.MustCompile(`\bNodeAddr=(\S+)`)

// Address returns the address of a node that only Slurm knows by its name, or else the name.
func Address(node string) string {
	if _, err := net.LookupHost(node); err != nil {
		shown, _ := exec.Command("scontrol", "show", "node", node).Output() // empty without Slurm
		if match := nodeAddr.FindSubmatch(shown); match != nil {
			return string(match[1])
		}
	}
	return node
}
