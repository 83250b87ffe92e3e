package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/sys/cgroup"
	musterv1 "muster/proto/muster/v1"
)

// The fence lets a run open the GPUs that its world has on this host, and no others. NCCL connects
// to the GPU of each peer on its machine, also if that peer is in another place.
//
// Each spawn order lists those GPUs, and of two orders the later one is right:
//
//	event                                  effect on the groups of earlier runs
//	a run of the same world starts         they get the new run's list
//	a run of another world starts          they lose the new run's GPUs before it has a process
//	the cluster reports a GPU as free      they lose it; see followFence
//	the agent starts again                 it derives their lists from the stored orders
//
// For example, world A has GPUs 0 to 3 in two places, and loses the place with 2 and 3. Its
// remaining ranks can open those until world B starts on them, or followFence finds them free.
//
// Commands beside a rank share its group, and a parked process has a fenced group of its own. The
// stored order of an old job may list only the GPUs of its place, which then has its own fence.
//
// The drivers' libraries number only the GPUs that they can open, so a change of the fence can
// change the numbers. Ranks that share their fence with another place get UUIDs where possible.

const (
	// featureGPUFence makes the leader send SpawnOrder.PlaceDevices. With featureWorldFence, that list
	// has the devices of all places of the world on this host.
	featureGPUFence, featureWorldFence = "gpu-fence", "gpu-fence-world"
	// The agent queries the cluster about a GPU without a run after firstFenceCheck, and then ever
	// less often.
	firstFenceCheck, lastFenceCheck = time.Second, 15 * time.Second
)

// gpuFence is the fence of a host. A nil one changes nothing. It is safe for concurrent use.
type gpuFence struct {
	rules  fenceRules
	nodes  map[string]string // the path in /dev of each device that the host offers
	uuid   func(device string) string
	broken error // why the fence could not be built; every start then fails
	log    hclog.Logger

	mu         sync.Mutex
	enclosures []*enclosure
}

// fenceRules sets the device nodes that a control group may open. cgroup.Fence implements it.
type fenceRules interface {
	Apply(g *keeper.Group, own []string) error
	Change(g *keeper.Group, own []string) error
}

// enclosure is the fence around one control group.
type enclosure struct {
	group   *keeper.Group
	order   *musterv1.SpawnOrder
	open    []string // the devices that the group may open; replaced, never changed in place
	asOf    uint64   // the number of the order that has listed them
	applied bool     // the kernel has that list
	warned  bool     // a failure to change the list was logged
}

// sharesGPUs reports whether this host offers GPUs to several worlds.
func (a *Agent) sharesGPUs() bool { return a.cfg.isInPool() && len(a.cfg.Offer.GetDevices()) > 0 }

func (a *Agent) wantsFence() bool {
	return a.cfg.Confinement.RequiresFence || (a.cfg.Confinement.FenceGPUs && a.sharesGPUs())
}

// goWithoutFence notes for `muster hosts` why the GPUs of this host have no fence.
func (a *Agent) goWithoutFence(why string) {
	a.fence = nil
	if a.groups == nil {
		why = "a fence needs cgroups; see LIMITS"
	}
	if a.sharesGPUs() {
		a.noFence = why
		a.log.Info("the GPUs are not fenced, so a program can open those of other jobs", "reason", why)
		a.usage.Store(&musterv1.HostUsage{NoLimits: a.noLimits, NoFence: why})
	}
}

// openFence builds the fence. Call it after openGroups. An agent that lacks a required fence does
// not start, unless it has programs to take over: a GPU may have vanished since the last start.
func (a *Agent) openFence() error {
	if !a.wantsFence() {
		a.goWithoutFence("its agent has --fence-gpus=false")
		return nil
	}
	a.fence = &gpuFence{nodes: map[string]string{}, uuid: a.gpus.UUID, log: a.log}
	if err := a.buildFence(); err != nil {
		if !a.cfg.Confinement.RequiresFence {
			a.goWithoutFence(err.Error())
			return nil
		}
		a.fence.broken = fmt.Errorf("cannot fence the GPUs (--fence-gpus): %w", err)
		if len(a.adopted) == 0 {
			a.closeGroups()
			a.gpus.Close()
			return a.fence.broken
		}
		a.log.Error("this agent keeps its ranks, and starts no others", "error", a.fence.broken)
		return nil
	}
	for _, order := range a.orders {
		program, ok := a.adopted[order.GetId()]
		wasFenced := len(order.GetSpawn().GetPlaceDevices()) > 0
		if ok && wasFenced && program.Group() != nil {
			a.fence.add(program.Group(), order.GetId(), order.GetSpawn())
		}
	}
	return nil
}

func (a *Agent) buildFence() (err error) {
	if a.groups == nil {
		return errors.New(a.noLimits)
	}
	all := gpu.Nodes()
	devices := a.cfg.Offer.GetDevices()
	for _, device := range devices {
		node, ok := a.gpus.Node(device)
		switch {
		case !ok || !slices.Contains(all, node):
			return fmt.Errorf("device %s has no known node in /dev; offer whole GPUs", device)
		case (deviceNumber(device) < 0) != (deviceNumber(devices[0]) < 0):
			return errors.New("the devices mix numbers and UUIDs; give --devices only one kind")
		case filepath.Dir(node) == "/dev/dri" && os.Getenv("ROCR_VISIBLE_DEVICES") != "":
			return errors.New("ROCR_VISIBLE_DEVICES would name other GPUs inside the fence; unset it, and use --devices")
		}
		a.fence.nodes[device] = node
		// Fence only this node's directory: NVIDIA's GPUs need their nodes in /dev/dri for rendering.
		all = slices.DeleteFunc(all, func(other string) bool { return filepath.Dir(other) != filepath.Dir(node) })
	}
	a.fence.rules, err = a.groups.NewFence(all)
	return err
}

// deviceNumber returns the index of a device, or -1 if the device is named by a UUID.
func deviceNumber(device string) int {
	if n, err := strconv.Atoi(device); err == nil {
		return n
	}
	return -1
}

// listedDevices returns the devices that an order lets its rank open. Without such a list, those
// are the devices that the rank sees.
func listedDevices(order *musterv1.SpawnOrder) []string {
	if all := order.GetPlaceDevices(); len(all) > 0 {
		return all
	}
	return order.GetDevices()
}

// enclose puts the fence around a group that has no process yet, and adjusts the other groups.
// number is that of the order.
func (f *gpuFence) enclose(g *keeper.Group, number uint64, order *musterv1.SpawnOrder) error {
	if f == nil {
		return nil
	}
	if f.broken != nil {
		return f.broken
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(listedDevices(order)) == 0 {
		return f.rules.Apply(g, nil)
	}
	e := f.add(g, number, order)
	e.applied = true // Apply follows; if it fails, the caller removes the group
	f.applyChanges()
	return f.rules.Apply(g, f.nodesOf(e.open))
}

// add notes a new group, and what its order means for the others. It changes nothing in the kernel.
func (f *gpuFence) add(g *keeper.Group, number uint64, order *musterv1.SpawnOrder) *enclosure {
	f.enclosures = slices.DeleteFunc(f.enclosures, func(e *enclosure) bool { return e.group.Pids == g.Pids })
	added := &enclosure{group: g, order: order, open: listedDevices(order), asOf: number}
	// A postponed start and a parked process have old orders, so their world may have a later list.
	for _, other := range f.enclosures {
		if other.asOf >= added.asOf && added.isCoveredBy(other) {
			added.open, added.asOf = other.open, other.asOf
		}
	}
	// The new group loses the GPUs that other worlds have got since then, except those of its rank.
	for _, other := range f.enclosures {
		if other.asOf > added.asOf && !isSameWorld(other.order, order) {
			taken := without(other.open, order.GetDevices())
			added.open = without(added.open, taken)
		}
	}
	// Groups with earlier lists follow the new one.
	for _, other := range f.enclosures {
		switch {
		case other.asOf >= added.asOf:
		case !isSameWorld(other.order, order):
			other.setOpen(without(other.open, added.open))
		case other.isCoveredBy(added):
			other.setOpen(added.open)
			other.asOf = added.asOf
		}
	}
	f.enclosures = append(f.enclosures, added)
	return added
}

// isCoveredBy reports whether other has the same world as e, and lists all devices of e's rank.
func (e *enclosure) isCoveredBy(other *enclosure) bool {
	return isSameWorld(e.order, other.order) && len(without(e.order.GetDevices(), other.open)) == 0
}

func (e *enclosure) setOpen(devices []string) {
	e.applied = e.applied && slices.Equal(e.open, devices)
	e.open = devices
}

func isSameWorld(a, b *musterv1.SpawnOrder) bool {
	return machine.GenerationOf(a) == machine.GenerationOf(b) && a.GetCreated() == b.GetCreated()
}

// without returns a new list of the devices that are not among others.
func without(devices, others []string) []string {
	return slices.DeleteFunc(slices.Clone(devices), func(device string) bool { return slices.Contains(others, device) })
}

func (f *gpuFence) nodesOf(devices []string) (nodes []string) {
	for _, device := range devices {
		nodes = append(nodes, f.nodes[device])
	}
	return nodes
}

// applyChanges passes the lists that have changed on to the kernel. f.mu must be held.
func (f *gpuFence) applyChanges() {
	for _, e := range f.enclosures {
		if e.applied {
			continue
		}
		err := f.rules.Change(e.group, f.nodesOf(e.open))
		e.applied = err == nil || !cgroup.Exists(e.group)
		if !e.applied && !e.warned {
			e.warned = true
			f.log.Error("cannot change the fence of a rank, which keeps its former GPUs; restart its job",
				"world", e.order.GetProc().GetWorld(), "rank", e.order.GetProc().GetRank(), "error", err)
		}
	}
}

// followFence closes the GPUs that worlds have given up, until ctx ends. A host gets no message
// when it loses a place. The end of a run proves nothing, since its place may stay.
func (a *Agent) followFence(ctx context.Context) {
	f := a.fence
	if f == nil {
		return
	}
	var before []*enclosure
	var checked time.Time
	for wait := firstFenceCheck; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(firstFenceCheck):
		}
		doubtful, newest := f.doubtful(a.all())
		if !slices.Equal(doubtful, before) {
			before = doubtful
			wait = firstFenceCheck
		}
		if len(doubtful) == 0 || time.Since(checked) < wait {
			continue
		}
		if used, err := a.usedDevices(ctx); err == nil {
			f.closeUnused(used, newest)
			wait = min(2*wait, lastFenceCheck)
			checked = time.Now()
		}
	}
}

// doubtful forgets the groups that are gone. It returns the enclosures whose list is not applied
// yet, or has GPUs that no rank of their running world uses. newest is the number of the latest
// order that the fence has seen.
func (f *gpuFence) doubtful(runs []*run) (doubtful []*enclosure, newest uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enclosures = slices.DeleteFunc(f.enclosures, func(e *enclosure) bool { return !cgroup.Exists(e.group) })
	for _, e := range f.enclosures {
		newest = max(newest, e.asOf)
		idle := e.open
		worldRuns := false
		for _, one := range runs {
			if isSameWorld(one.rank.Order, e.order) {
				idle = without(idle, one.rank.Order.GetDevices())
				worldRuns = true
			}
		}
		mayHaveLostGPUs := worldRuns && len(idle) > 0
		if !e.applied || mayHaveLostGPUs {
			doubtful = append(doubtful, e)
		}
	}
	return doubtful, newest
}

// usedDevices returns the devices of this host that the cluster has given to any world.
func (a *Agent) usedDevices(ctx context.Context) (used []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	answer, err := a.cfg.Client.Cluster().Hosts(ctx, &musterv1.HostsRequest{Hosts: []string{a.cfg.Name}})
	for _, h := range answer.GetHosts() {
		used = append(used, h.GetUsedDevices()...)
	}
	return used, err
}

// closeUnused takes the devices that no world uses from each group whose list is no later than the
// order newest. It spares a run whose own devices are unused, since that run is about to end.
func (f *gpuFence) closeUnused(used []string, newest uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range f.enclosures {
		if e.asOf <= newest && len(without(e.order.GetDevices(), used)) == 0 {
			unused := without(e.open, used)
			e.setOpen(without(e.open, unused))
		}
	}
	f.applyChanges()
}

// openIn returns the devices that a group can open now, or nil. g may be nil.
func (f *gpuFence) openIn(g *keeper.Group) []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range f.enclosures {
		if g != nil && e.group.Pids == g.Pids {
			return e.open
		}
	}
	return nil
}

// differs reports whether the next order needs other GPUs than a parked process has had in its
// group g, at first or at present. The variables cannot show that, since GPUs are renumbered.
func (f *gpuFence) differs(g *keeper.Group, earlier, next *musterv1.SpawnOrder) bool {
	if f == nil {
		return false
	}
	needed := listedDevices(next)
	return !slices.Equal(listedDevices(earlier), needed) || !slices.Equal(f.openIn(g), needed)
}

// renumber returns an order with the names that its devices have inside the fence.
func (f *gpuFence) renumber(order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	if f == nil {
		return order
	}
	inside := proto.CloneOf(order)
	inside.OnlyDevices = true
	inside.Devices = numbersWithin(listedDevices(order), order.GetDevices())
	devicesOfPlace := max(len(order.GetDevices()), int(order.GetExec().GetDevicesPerProc()*order.GetLocalWorldSize()))
	isShared := len(listedDevices(order)) > devicesOfPlace
	if !isShared {
		return inside
	}
	var uuids []string
	for _, device := range order.GetDevices() {
		uuids = append(uuids, f.uuid(device))
	}
	if !slices.Contains(uuids, "") {
		inside.Devices = uuids
	}
	return inside
}

// numbersWithin maps each device to its index among the open devices, so 3 among 2 and 3 becomes 1.
// UUIDs stay as they are.
func numbersWithin(open, devices []string) (numbers []string) {
	for _, device := range devices {
		own := deviceNumber(device)
		if own >= 0 {
			lower := slices.DeleteFunc(slices.Clone(open), func(other string) bool { return deviceNumber(other) >= own })
			device = strconv.Itoa(len(lower))
		}
		numbers = append(numbers, device)
	}
	return numbers
}

// presentNumbers returns the variables for a new process in the group of a run. Its numbers of GPUs
// are corrected if the fence has changed since the order.
func (f *gpuFence) presentNumbers(spec keeper.Spec, order *musterv1.SpawnOrder) []string {
	if f == nil {
		return spec.Env
	}
	open := f.openIn(spec.Group)
	if len(open) == 0 {
		return spec.Env
	}
	env := slices.Clone(spec.Env)
	for i, v := range env {
		name, list, _ := strings.Cut(v, "=")
		first, _, _ := strings.Cut(list, ",")
		if hardware.ListsDevices(name) && deviceNumber(first) >= 0 {
			env[i] = name + "=" + strings.Join(numbersWithin(open, order.GetDevices()), ",")
		}
	}
	return env
}
