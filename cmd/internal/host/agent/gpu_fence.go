package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/cgroup"
	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/keeper"
	musterv1 "muster/proto/muster/v1"
)

// featureGPUFence makes the leader send SpawnOrder.PlaceDevices.
const featureGPUFence = "gpu-fence"

// gpuFence lets each place open only its own GPUs. A nil one changes nothing.
type gpuFence struct {
	rules  *cgroup.Fence
	nodes  map[string]string // of each device that the host offers
	broken error             // fails each start
}

// openFence follows openGroups. An agent that cannot fence does not start, unless it has programs
// to take over: a GPU may have vanished since the last agent started.
func (a *Agent) openFence() error {
	if !a.cfg.Confinement.FenceGPUs {
		return nil
	}
	a.fence = &gpuFence{nodes: map[string]string{}}
	if err := a.buildFence(); err != nil {
		if a.fence.broken = fmt.Errorf("cannot fence the GPUs (--fence-gpus): %w", err); len(a.adopted) == 0 {
			a.closeGroups()
			a.gpus.Close()
			return a.fence.broken
		}
		a.log.Error("this agent keeps its ranks, and starts no others", "error", a.fence.broken)
	}
	return nil
}

func (a *Agent) buildFence() (err error) {
	if a.groups == nil {
		return errors.New(a.noLimits)
	}
	all, devices := gpu.Nodes(), a.cfg.Offer.GetDevices()
	for _, device := range devices {
		node, ok := a.gpus.Node(device)
		switch {
		case !ok || !slices.Contains(all, node):
			return fmt.Errorf("device %s has no known node in /dev; offer whole GPUs, and with several models set CUDA_DEVICE_ORDER=PCI_BUS_ID",
				device)
		case (deviceNumber(device) < 0) != (deviceNumber(devices[0]) < 0):
			return errors.New("the devices mix numbers and UUIDs; give --devices only one kind")
		case filepath.Dir(node) == "/dev/dri" && os.Getenv("ROCR_VISIBLE_DEVICES") != "":
			return errors.New("ROCR_VISIBLE_DEVICES would name other GPUs inside the fence; unset it, and use --devices")
		}
		a.fence.nodes[device] = node
		// NVIDIA's GPUs also have nodes in /dev/dri, which their owners need for rendering.
		all = slices.DeleteFunc(all, func(other string) bool { return filepath.Dir(other) != filepath.Dir(node) })
	}
	a.fence.rules, err = a.groups.NewFence(all)
	return err
}

// deviceNumber returns -1 for a UUID.
func deviceNumber(device string) int {
	if n, err := strconv.Atoi(device); err == nil {
		return n
	}
	return -1
}

// placeDevices returns the devices of a rank's place. An older leader sends only those of the rank.
func placeDevices(order *musterv1.SpawnOrder) []string {
	if all := order.GetPlaceDevices(); len(all) > 0 {
		return all
	}
	return order.GetDevices()
}

// enclose puts the fence around the group of a run, before that has a process.
func (f *gpuFence) enclose(g *keeper.Group, order *musterv1.SpawnOrder) error {
	if f == nil {
		return nil
	}
	if f.broken != nil {
		return f.broken
	}
	var own []string
	for _, device := range placeDevices(order) {
		own = append(own, f.nodes[device])
	}
	return f.rules.Apply(g, own)
}

// differs reports whether two runs need different fences. Their variables may still be equal.
func (f *gpuFence) differs(a, b *musterv1.SpawnOrder) bool {
	return f != nil && !slices.Equal(placeDevices(a), placeDevices(b))
}

// renumber returns an order with the numbers that its devices have inside the fence. The drivers'
// libraries count only the GPUs that they can open.
func (f *gpuFence) renumber(order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	if f == nil {
		return order
	}
	var open []int
	for _, device := range placeDevices(order) {
		open = append(open, deviceNumber(device))
	}
	slices.Sort(open)
	inside := proto.CloneOf(order)
	inside.OnlyDevices = true
	for i, device := range inside.Devices {
		if n := deviceNumber(device); n >= 0 {
			inside.Devices[i] = strconv.Itoa(slices.Index(open, n))
		}
	}
	return inside
}
