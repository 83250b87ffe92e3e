package compat

import (
	"os"
	"strings"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/fakegpu"
)

// fallenOffTheBus is an Xid that takes its GPU out.
const fallenOffTheBus = 79

// startGPUHost starts the host "g" with stand-ins for GPUs, and waits until it has reported them.
func (c *site) startGPUHost(count int, variables ...string) (*fakegpu.Machine, *local.Process) {
	gpus := fakegpu.New(c.t, count)
	for gpu := range count {
		gpus.Set(gpu, "utilization.gpu", "90")
		gpus.Set(gpu, "memory.used", "1024")
	}
	agent := c.with(gpus.Path()).with(variables...).
		start("g", "host --machine g --label for=gpus --advertise 127.0.0.1 --state-dir g", gpus.Flags()...)
	c.awaitText(fakegpu.UUID(count-1), "hosts g -o json")
	return gpus, agent
}

// awaitText waits until a command prints a text. Without it, the guard reports the missing entries.
func (c *site) awaitText(text, line string) {
	eventually(func() bool { return strings.Contains(c.run(line).out, text) })
}

// startTroubledHost starts a host with a planned drain. Its GPUs are busy, failed and cordoned.
func (c *site) startTroubledHost() *local.Process {
	gpus, agent := c.startGPUHost(3)
	c.must("cordon g --gpu 2 --reason test")
	c.must("submit --name busy --on for=gpus --gpus 1 --restart all --grace 1s -- sleep 600")
	c.must("world wait busy --for live --timeout 1m")
	gpus.Xid(1, fallenOffTheBus) // From here on, the host starts no rank on any GPU.
	c.awaitText("Xid", "hosts g")
	c.must("drain g --by 4h")
	return agent
}

// gpus covers the use and the faults of GPUs, and a planned drain.
func (o tour) gpus() {
	agent := o.startTroubledHost()
	o.awaitText("90%", "ps busy")
	o.show("ps", "busy")
	o.show("hosts", "g")
	o.show("drain --by", "3h g")
	o.show("drain --backfill", "--by 3h g")
	o.show("uncordon --gpu", "2 g")
	o.show("cordon --gpu", "2 g --reason test")
	o.must("cancel busy --wait")
	stop(agent)
}

// addExitCodesOfGPUs adds the code of a job whose GPU fails.
func addExitCodesOfGPUs(found surface, c *site) {
	gpus, _ := c.startGPUHost(1)
	job := c.start("faulty", "submit --wait --name faulty --on for=gpus --gpus 1 --grace 1s -- sleep 600")
	c.await("world wait faulty --for live")
	gpus.Xid(0, fallenOffTheBus)
	c.awaitText("Xid", "hosts g")
	c.run("world signal faulty USR1") // the program ends as after an error of CUDA
	found.add("submit --wait: a GPU fails: %d", exitCode(c.t, job))
	found.add("drain --by: the drain is planned: %d", c.run("drain g --by 4h").code)
}

// addVariablesOfGPUHost adds what an agent with GPUs reads and sets.
func addVariablesOfGPUHost(found surface, c *site) {
	temp := c.path("temp")
	require.NoError(c.t, os.Mkdir(temp, 0o700))
	_, agent := c.startGPUHost(1, "TMPDIR="+temp)
	defer stop(agent)
	printenv := func(name string) string {
		return strings.TrimSpace(c.run("submit --wait --on for=gpus --gpus 1 -- printenv", name).out)
	}
	found.add("a rank on NVIDIA's GPUs gets CUDA_DEVICE_ORDER=%s", printenv("CUDA_DEVICE_ORDER"))
	if strings.HasPrefix(printenv("TMPDIR"), temp) {
		found.add("muster reads TMPDIR")
	}
}
