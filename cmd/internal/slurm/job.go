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

// Job is the part of a Slurm job that runs this process: a step, or the whole job outside of
// one.
type Job struct {
	Node  string   // this one; empty on a login node
	Nodes []string // empty outside of Slurm, and inside a rank
	World string   // differs in each run of each step
	Later bool     // another task of the step is the first on this node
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

// insideRank reports whether Slurm has started the agent of an outer job, and not this process. A
// rank does not inherit SLURM_TASK_PID, and a step or a job that it starts gets a new one.
// Under `muster sbatch`, NodeVariable takes its place.
func insideRank() bool {
	return os.Getenv("MUSTER_RUN") != "" && os.Getenv("SLURM_TASK_PID") == "" && os.Getenv(NodeVariable) == ""
}

// nodesAndStep returns the nodes and the id of the step, or outside of one the nodes of the job.
//
// A batch job keeps the variables of the step that has submitted it. They are recognized by nodes
// that do not fit: the step lacks this one, or has one that the job lacks.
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

// SrunHint tells users what they may have missed if nodes of a Slurm job do not run their command.
func SrunHint() string {
	_, step, _ := nodesAndStep(os.Getenv("SLURMD_NODENAME"))
	if os.Getenv("SLURM_JOB_ID") != "" && step == "" && !insideRank() {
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
