package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/need"
)

// startOnTwoRoots starts an agent with eight GPUs. The GPUs 0-3 are below one PCIe root, and 4-7
// below another. Each pair has a switch.
func startOnTwoRoots(t *testing.T, c *Cluster, gpus *fakegpu.Machine) *Program {
	const devices = "/sys/bus/pci/devices"
	need.Command(t, "run it as root, on a machine with PCI", "unshare", "--mount", "mount", "--bind", devices, devices)
	tree, links := t.TempDir(), t.TempDir()
	for gpu := range gpus.Devices {
		root, pair, address := gpu/4, gpu/2, fakegpu.Address(gpu)+".0"
		dir := fmt.Sprintf("%s/pci0000:8%d/0000:8%[2]d:0%d.0/0000:9%[3]d:00.0/0000:a%[3]d:0%d.0/%s", tree, root, pair, gpu, address)
		require.NoError(t, os.MkdirAll(dir, 0o755))
		require.NoError(t, os.Symlink(dir, filepath.Join(links, address)))
	}
	agent := &Program{prefix: []string{
		"unshare", "--mount", "sh", "-c", `mount --bind "$0" ` + devices + ` && exec "$@"`, links, "env", gpus.Path(),
	}}
	agent.init(t, "gpu01")
	host := []string{"host", "--servers", c.Addresses(), "--machine", "gpu01", "--state-dir", t.TempDir(), "--cpus", "32"}
	agent.start(slices.Concat(host, gpus.Flags()))
	t.Cleanup(func() { agent.Stop() })
	c.joined(agent)
	return agent
}

// printedGPUs waits for a job that prints CUDA_VISIBLE_DEVICES, and returns the different lists.
func printedGPUs(c *Cluster, job string) []string {
	c.t.Helper()
	c.succeeds("wait", job, "--timeout", "1m")
	var lists []string
	for line := range strings.Lines(c.must("logs", job)) {
		words := strings.Fields(line)
		lists = append(lists, words[len(words)-1])
	}
	return slices.Compact(slices.Sorted(slices.Values(lists)))
}

func TestTopology_JobsGetCloseGPUs(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := New(t, "--lease", "10s")
	submit := func(name string, flags ...string) {
		c.succeeds(slices.Concat([]string{"submit", "--name", name, "--gpus", "1"}, flags, []string{"--", "printenv", "CUDA_VISIBLE_DEVICES"})...)
	}

	// These jobs get the host before it has reported its GPUs.
	c.succeeds("submit", "--name", "small", "--gpus", "1", "--", "sh", "-c", "printenv CUDA_VISIBLE_DEVICES; exec sleep 600")
	submit("queued", "--procs", "4")
	startOnTwoRoots(t, c, fakegpu.New(t, 8))
	require.Contains(t, [][]string{{"0,1,2,3"}, {"4,5,6,7"}}, printedGPUs(c, "queued"))
	c.succeeds("cancel", "small", "--wait")

	c.succeeds("submit", "--name", "neighbour", "--gpus", "1", "--", "sh", "-c", "printenv CUDA_VISIBLE_DEVICES; exec sleep 600")
	c.shows(`\b0\n`, "logs", "neighbour")
	submit("one-group", "--procs", "4")
	require.Equal(t, []string{"4,5,6,7"}, printedGPUs(c, "one-group"))

	// The positions are part of the state.
	saved := filepath.Join(t.TempDir(), "saved")
	c.succeeds("state", "save", saved)
	c.succeeds("state", "restore", saved, "--yes")
	submit("two-groups", "--procs", "4", "--procs-per-host", "2")
	require.Equal(t, []string{"4,5", "6,7"}, printedGPUs(c, "two-groups"))

	roles := filepath.Join(t.TempDir(), "roles.yaml")
	const role = "{procs: 2, gpus: 1, command: printenv CUDA_VISIBLE_DEVICES}"
	require.NoError(t, os.WriteFile(roles, []byte("name: roles\nroles: {actor: "+role+", learner: "+role+"}\n"), 0o644))
	c.succeeds("submit", "-f", roles)
	require.Equal(t, []string{"4,5", "6,7"}, printedGPUs(c, "roles"))
	c.succeeds("cancel", "neighbour", "--wait")

	dir := t.TempDir()
	const steps = `srun -n1 --gres=gpu:1 sh -c 'touch small; until [ -e large ]; do sleep 0.1; done' &
		until [ -e small ]; do sleep 0.1; done
		srun -n1 --gres=gpu:4 sh -c 'printenv CUDA_VISIBLE_DEVICES >large'; wait`
	c.succeeds("sbatch", "--wait", "-n2", "--gres=gpu:8", "--chdir", dir, "--wrap", steps)
	require.Equal(t, []string{"4,5,6,7"}, readWords(dir, "large"))
	c.RequireConverged()
}
