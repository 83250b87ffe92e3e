package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
)

// The GPU model is a label, and only a join sets labels. So the agent waits for the inventory
// before it joins. The wait is short if a job is waiting, or running ranks need the lease renewed.
const inventoryWait, shortInventoryWait = 5 * time.Second, 2 * time.Second

// featureGPUMemory promises a report of the GPUs after each join, with the faults that this host
// remembers. The cluster starts no rank on those GPUs before that report.
const featureGPUMemory = "gpu-memory"

// openGPUs takes the inventory of the GPUs, and adds their model to the labels.
func (a *Agent) openGPUs(hasRanks bool) (err error) {
	state := a.cfg.State
	if a.cfg.NoGPUMonitor || len(a.cfg.Offer.GetDevices()) == 0 {
		return nil
	}
	cfg := gpu.Config{
		Options:   a.cfg.GPUs,
		Devices:   a.cfg.Offer.GetDevices(),
		Boot:      state.Machine().Boot(),
		Check:     a.checkHost,
		Held:      a.heldDevices,
		Processes: a.rankProcesses,
		Logger:    a.log,
		Wait:      inventoryWait,
		HasRanks:  hasRanks,
	}
	if hasRanks || !a.cfg.isResumable() {
		cfg.Wait = shortInventoryWait
	}
	if a.cfg.isResumable() {
		cfg.Stored = state.GPUs()
		cfg.Store = state.KeepGPUs
		cfg.Verdicts = a.gpuVerdicts
	}
	a.gpus, err = gpu.Open(cfg)
	a.cfg.Labels = a.gpus.WithLabel(a.cfg.Labels)
	if a.gpus != nil && cfg.Store != nil {
		a.cfg.Offer = proto.CloneOf(a.cfg.Offer)
		a.cfg.Offer.Features = append(a.cfg.Offer.Features, featureGPUMemory)
	}
	return err
}

// gpuVerdicts returns the cluster's view of the GPUs of this host.
func (a *Agent) gpuVerdicts(ctx context.Context) ([]*musterv1.GPUState, error) {
	answer, err := a.cfg.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{a.cfg.Name}})
	if err != nil || len(answer.Hosts) == 0 {
		return nil, err
	}
	return answer.Hosts[0].Gpus, nil
}

// positionsOf returns the position of each device in the machine; nil if any is unknown.
func (a *Agent) positionsOf(devices []string) (positions []*musterv1.GPULocality) {
	for _, device := range devices {
		where := a.gpus.Locality(device)
		if where == nil {
			return nil
		}
		positions = append(positions, where)
	}
	return positions
}

// checkGPUNumbers returns an error if GPUs have appeared that change the number of a rank's GPU.
// The next agent would give that GPU out again, so the host starts no ranks until those have ended.
func (a *Agent) checkGPUNumbers() error {
	if !a.gpus.KeepsNumbers(a.heldDevices()) {
		return errors.New("further GPUs have appeared, and can be offered only when the running GPU jobs have ended")
	}
	return nil
}

func (a *Agent) checkHost(ctx context.Context) error {
	if a.cfg.Check == "" {
		return nil
	}
	return runCheck(ctx, a.cfg.Check)
}

func (a *Agent) heldDevices() (devices []string) {
	for _, one := range a.all() {
		devices = append(devices, one.rank.Order.GetDevices()...)
	}
	return devices
}

func (a *Agent) rankProcesses() []int {
	var programs []machine.Program
	for _, one := range a.all() {
		programs = append(programs, one.program)
	}
	return slices.Concat(machine.Processes(programs...)...)
}
