package slurm

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
)

// Job describes the Slurm step in which this process runs, or the whole job if there is no step.
type Job struct {
	Node  string   // the name of this node; empty on a login node
	Nodes []string // empty outside of Slurm, and inside a rank
	World string   // a name for Muster's world, unique to each run of each step
	Later bool     // this process is not the step's first task on its node
}

// Environment reads the variables that srun and sbatch set.
func Environment() (Job, error) {
	job, node := os.Getenv("SLURM_JOB_ID"), os.Getenv("SLURMD_NODENAME")
	switch {
	case job == "":
		return Job{}, nil
	case insideRank():
		return Job{Node: node}, nil
	}
	nodes, step, err := nodesAndStep(node)
	if err != nil || len(nodes) == 0 {
		return Job{}, err
	}
	world := "job-" + job // also unique in an array, whose tasks have a job id each
	if step != "" && step != "0" {
		world += "-step" + step
	}
	if restarts := os.Getenv("SLURM_RESTART_COUNT"); restarts != "" && restarts != "0" {
		world += "-restart" + restarts
	}
	later := cmp.Or(os.Getenv("SLURM_LOCALID"), "0") != "0"
	return Job{Node: node, Nodes: nodes, World: world, Later: later}, nil
}

// insideRank reports whether this process is part of a Muster rank, and has only inherited Slurm's
// variables from the agent. Such a rank lacks SLURM_TASK_PID, which Slurm sets for every task that
// it starts. `muster sbatch` sets NodeVariable instead.
func insideRank() bool {
	return os.Getenv("MUSTER_RUN") != "" && os.Getenv("SLURM_TASK_PID") == "" && os.Getenv(NodeVariable) == ""
}

// nodesAndStep returns the step's nodes and id, or the job's nodes if there is no step.
//
// A batch job inherits stale step variables if a step has submitted it. They are ignored if the
// step's nodes omit this node, or include a node outside the job.
func nodesAndStep(node string) (nodes []string, step string, err error) {
	ofJob, err := hostsOf("SLURM_JOB_NODELIST")
	if err != nil {
		return nil, "", err
	}
	ofStep, err := hostsOf("SLURM_STEP_NODELIST")
	if err != nil {
		return nil, "", err
	}
	step = os.Getenv("SLURM_STEP_ID")
	if len(ofStep) == 0 {
		return ofJob, step, nil
	}
	inJob := make(map[string]bool, len(ofJob))
	for _, name := range ofJob {
		inJob[name] = true
	}
	exceedsJob := len(ofJob) > 0 && slices.ContainsFunc(ofStep, func(name string) bool { return !inJob[name] })
	heterogeneous := os.Getenv("SLURM_HET_SIZE") != "" // its step may span several jobs
	hasForeignNode := exceedsJob && !heterogeneous
	lacksThisNode := inJob[node] && !slices.Contains(ofStep, node)
	if hasForeignNode || lacksThisNode {
		return ofJob, "", nil
	}
	return ofStep, step, nil
}

// hostsOf returns the hosts that a variable lists; none if it is not set.
func hostsOf(variable string) ([]string, error) {
	list := os.Getenv(variable)
	if list == "" {
		return nil, nil
	}
	hosts, err := ExpandHosts(list)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", variable, err)
	}
	return hosts, nil
}

// SrunHint returns advice to append to an error if this process is in a Slurm job but in no step.
func SrunHint() string {
	_, step, _ := nodesAndStep(os.Getenv("SLURMD_NODENAME"))
	if os.Getenv("SLURM_JOB_ID") != "" && step == "" && !insideRank() {
		return ", so start it with srun"
	}
	return ""
}

var nodeAddr = regexp.MustCompile(`\bNodeAddr=(\S+)`)

// Address returns the node's name if it resolves, or else the address from scontrol, if any.
func Address(node string) string {
	if _, err := net.LookupHost(node); err != nil {
		shown, _ := exec.Command("scontrol", "show", "node", node).Output() // empty without Slurm
		if match := nodeAddr.FindSubmatch(shown); match != nil {
			return string(match[1])
		}
	}
	return node
}
