package cli

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// slurmJob is the part of a Slurm job that runs this process: a step, or the whole job outside of
// one.
type slurmJob struct {
	node  string   // this one; empty on a login node
	nodes []string // empty outside of Slurm
	world string   // differs in each run of each step
}

// slurmEnvironment reads the variables that srun and sbatch set.
func slurmEnvironment() (slurmJob, error) {
	list := cmp.Or(os.Getenv("SLURM_STEP_NODELIST"), os.Getenv("SLURM_JOB_NODELIST"))
	job := os.Getenv("SLURM_JOB_ID")
	if list == "" || job == "" {
		return slurmJob{}, nil
	}
	nodes, err := expandHosts(list)
	if err != nil {
		return slurmJob{}, err
	}
	world := "job-" + job // also unique in an array, whose tasks have a job id each
	if step := os.Getenv("SLURM_STEP_ID"); step != "" && step != "0" {
		world += "-step" + step
	}
	if restarts := os.Getenv("SLURM_RESTART_COUNT"); restarts != "" && restarts != "0" {
		world += "-restart" + restarts
	}
	return slurmJob{node: os.Getenv("SLURMD_NODENAME"), nodes: nodes, world: world}, nil
}

// srunHint tells users what they may have missed if nodes of a Slurm job do not run their command.
func srunHint() string {
	if os.Getenv("SLURM_JOB_ID") != "" && os.Getenv("SLURM_STEP_ID") == "" {
		return ", so start it with srun"
	}
	return ""
}

// findNodes takes from Slurm what no flag gives.
func (f *runFlags) findNodes(cmd *cobra.Command, ownCluster bool) (err error) {
	if !ownCluster && f.heads != "" {
		return usagef("--head makes a cluster for this job, and --servers or MUSTER_SERVERS names another one: give one of them")
	}
	if f.slurm, err = slurmEnvironment(); err != nil {
		return err
	}
	known := uint32(len(f.slurm.nodes))
	if known > 0 && !cmd.Flags().Changed("nnodes") {
		f.nodes = known
	}
	if ownCluster || f.nodes > 1 {
		f.world = cmp.Or(f.world, f.slurm.world)
	}
	if f.nodes == 1 || f.nodes != known {
		return nil
	}
	if local := os.Getenv("SLURM_LOCALID"); local != "" && local != "0" {
		return usagef("this process is surplus: each node runs this command once, as with 'srun --ntasks-per-node 1'")
	}
	if ownCluster {
		f.heads = cmp.Or(f.heads, strings.Join(f.slurm.nodes, ","))
	}
	return nil
}

var (
	hostItem = regexp.MustCompile(`(?:[^][,]|\[[0-9]+(?:-[0-9]+)?(?:,[0-9]+(?:-[0-9]+)?)*\])+`)
	hostList = regexp.MustCompile(`^` + hostItem.String() + `(?:,` + hostItem.String() + `)*$`)
)

// maxHostRange limits the hosts of one range in a host list, with what follows it.
const maxHostRange = 1 << 16

// expandHosts returns the hosts of a list as Slurm writes it, such as "v[01-03,7],login".
func expandHosts(list string) ([]string, error) {
	if !hostList.MatchString(list) {
		return nil, fmt.Errorf("host list %q: write it as Slurm does, such as node[1-4,7],login", list)
	}
	var hosts []string
	for _, item := range hostItem.FindAllString(list, -1) {
		expanded, err := expandHost(item)
		if err != nil {
			return nil, fmt.Errorf("host list %q: %w", list, err)
		}
		hosts = append(hosts, expanded...)
	}
	return hosts, nil
}

// expandHost expands the first brackets of one item, and then the others.
func expandHost(item string) ([]string, error) {
	before, rest, found := strings.Cut(item, "[")
	if !found {
		return []string{item}, nil
	}
	ranges, after, _ := strings.Cut(rest, "]")
	ends, err := expandHost(after)
	if err != nil {
		return nil, err
	}
	var hosts []string
	for part := range strings.SplitSeq(ranges, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.ParseUint(from, 10, 32)
		last, err2 := strconv.ParseUint(to, 10, 32)
		if err := cmp.Or(err1, err2); err != nil {
			return nil, err
		}
		if last < first || last-first >= maxHostRange/uint64(len(ends)) {
			return nil, fmt.Errorf("range %s has no hosts, or more than %d", part, maxHostRange)
		}
		for n := first; n <= last; n++ {
			for _, end := range ends {
				hosts = append(hosts, fmt.Sprintf("%s%0*d%s", before, len(from), n, end)) // zeros as in from
			}
		}
	}
	return hosts, nil
}

var nodeAddr = regexp.MustCompile(`\bNodeAddr=(\S+)`)

// slurmAddress returns the address of a node that only Slurm knows by its name, or else the name.
func slurmAddress(node string) string {
	if _, err := net.LookupHost(node); err != nil {
		shown, _ := exec.Command("scontrol", "show", "node", node).Output() // empty without Slurm
		if match := nodeAddr.FindSubmatch(shown); match != nil {
			return string(match[1])
		}
	}
	return node
}
