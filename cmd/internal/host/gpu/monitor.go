package gpu

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/host/hardware"
	musterv1 "muster/proto/muster/v1"
)

const (
	// storePause is the least time between two calls of Config.Store.
	storePause = 100 * time.Millisecond
	// maxLogged is the number of faults that are logged in a minute.
	maxLogged = 16
)

// Options are the choices of an operator.
type Options struct {
	// KernelLog is a file or FIFO that replaces the kernel's log; empty = none.
	KernelLog string
	// Poll is the time between two readings of all GPUs; 0 = never.
	Poll time.Duration
	// AvoidBusy takes a free GPU out while a process from outside holds its memory.
	AvoidBusy bool
	// IsUnreserved means that the job has asked for no GPUs, so strangers may use those that it sees.
	IsUnreserved bool
}

// Config describes the host of a Monitor.
type Config struct {
	Options
	Devices []string // that the host offers
	Boot    string   // changes when the machine starts again
	// HasRanks is true if the agent takes over programs.
	HasRanks bool
	// Wait bounds how long Open waits for the first inventory of a boot.
	Wait time.Duration
	// Store saves the monitor's state, which the next agent passes as Stored. It is nil for a host
	// that lives for one job. Such a host ignores old kernel records, and processes outside Muster.
	Store  func([]byte) error
	Stored []byte
	// Verdicts returns the cluster's view of the GPUs. If it is nil, the host remembers no faults.
	Verdicts func(context.Context) ([]*musterv1.GPUState, error)
	// Check is the host's health check. It must pass before a GPU returns to service.
	Check func(context.Context) error
	// Held returns the devices of the ranks that run, and Processes returns their processes.
	Held      func() []string
	Processes func() []int
	Logger    hclog.Logger
}

// isTransient reports whether the host lives for one job.
func (c *Config) isTransient() bool { return c.Store == nil }

// Cluster receives the observations. It is a *client.Member.
type Cluster interface {
	SetGPUs(boot string, gpus []*musterv1.GPU)
	ReportGPU(*musterv1.GPUNews)
	FlushGPUs(context.Context) error
}

// state is what the next agent continues from.
type state struct {
	Boot  string
	Cards []*card // none is removed, so a number keeps its meaning when a GPU vanishes
	Log   position
	// Driver is what nvidia-smi has last shown of the driver.
	Driver driverTrouble
	// The next fields outlast a reboot.
	HadDriverTrouble bool
	HadNodes         []string          // the neededNodes that an agent has seen
	Memories         map[string]memory // by card.key
}

// wasPolled reports whether a poll of this boot has listed a GPU.
func (s state) wasPolled() bool {
	return slices.ContainsFunc(s.Cards, func(c *card) bool { return !c.Unseen })
}

// Monitor observes the GPUs of a host. It is safe for concurrent use. A host without GPUs has a nil
// Monitor, which all exported methods accept.
type Monitor struct {
	cfg      Config
	smi      smi
	log      *kernelLog // nil if it cannot be read
	cancel   context.CancelFunc
	cluster  Cluster
	attached chan struct{} // closed when cluster is set
	changed  wakeup        // wakes Run to store the state
	pollSoon wakeup        // wakes followDriver for an early poll
	warned   sync.Map      // the keys are messages

	promptSMI smi           // runs the queries that cannot wait for a poll
	prompting chan struct{} // has an element while promptSMI is in use
	doubting  chan struct{} // has an element until the query for the withheld faults begins

	mu          sync.Mutex
	state       state
	hasNews     bool      // the memories may lack the verdicts on some news
	driverSeen  time.Time // when the driver last worked, or else when the Monitor began
	awaitsPoll  bool      // see sendInventoryLocked
	unknown     []record  // the latest records whose addresses no card has yet
	withheld    []withheldFault
	logged      []string // faults since loggedSince
	loggedSince time.Time
	busySince   time.Time     // when the current poll began; zero between polls
	polled      chan struct{} // closed when the next poll to begin is applied
}

// Open takes the inventory and starts to follow the driver and the kernel's log. It returns a nil
// Monitor if there is nothing to observe. The caller must call Close.
func Open(cfg Config) (*Monitor, error) {
	if len(cfg.Devices) == 0 {
		return nil, nil
	}
	_, smiErr := exec.LookPath(smiProgram)
	m := newMonitor(cfg)
	var amd []string
	if len(nvidiaNodes()) == 0 {
		amd = hardware.AMDRenderNodes()
		hasNoSource := len(amd) == 0 && smiErr != nil && cfg.KernelLog == ""
		mayHaveTrouble := m.state.HadDriverTrouble || len(m.state.HadNodes) > 0 // a Monitor must report its start and its end
		if hasNoSource && !mayHaveTrouble {
			return nil, nil
		}
	}
	if err := m.openLog(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	m.cancel = cancel
	hasInventory := make(wakeup, 1)
	if len(m.state.Cards) > 0 {
		hasInventory.send()
	}
	go m.followDriver(ctx, amd, hasInventory)
	go m.followLog(ctx)
	select {
	case <-hasInventory:
	case <-time.After(cfg.Wait):
		m.warn("the driver is slow to list the GPUs, so this host lacks the label gpu until its agent restarts; give it with --label")
	}
	return m, nil
}

func newMonitor(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg, attached: make(chan struct{}), changed: make(wakeup, 1), pollSoon: make(wakeup, 1)}
	m.polled = make(chan struct{})
	m.prompting, m.promptSMI.timeout = make(chan struct{}, 1), promptTimeout
	m.doubting = make(chan struct{}, 1)
	m.hasNews = true
	m.driverSeen = time.Now()
	m.smi.timeout = 10 * min(max(cfg.Poll, time.Second), 6*time.Second) // ten polls, within 10 to 60 s
	err := json.Unmarshal(cfg.Stored, &m.state)
	if err != nil || slices.Contains(m.state.Cards, nil) {
		m.state = state{}
	}
	if m.state.Boot != cfg.Boot { // a reboot empties /dev/kmsg, but the offset in a file stays valid
		m.state = state{
			Boot: cfg.Boot, Log: position{Offset: m.state.Log.Offset, Tail: m.state.Log.Tail},
			HadDriverTrouble: m.state.HadDriverTrouble, HadNodes: m.state.HadNodes, Memories: m.state.Memories,
		}
	}
	m.state.forgetOutdatedCards(nvidiaCards())
	continues := cfg.HasRanks && m.state.wasPolled()
	m.awaitsPoll = !cfg.isTransient() && !continues
	return m
}

// Run reports to a cluster until ctx ends. It stores only what the cluster has committed, so the
// next agent reports the rest.
func (m *Monitor) Run(ctx context.Context, cluster Cluster) {
	if m == nil {
		return
	}
	next := m.snapshot()
	m.cluster = cluster
	if !next.hasUnplacedFault() { // a remembered fault must wait until a poll has listed its GPU
		m.sendInventory()
		defer time.AfterFunc(m.smi.timeout, m.giveUpFirstPoll).Stop() // for an nvidia-smi that outlives SIGKILL
	}
	close(m.attached)
	if m.cfg.isTransient() {
		return
	}
	for {
		text, _ := json.Marshal(next) // cannot fail
		if err := m.cfg.Store(text); err != nil {
			m.warn("storing the state of the GPUs failed, so the next agent may report their faults again", "error", err)
		}
		if !await(ctx, time.After(storePause)) || !m.awaitChange(ctx) {
			return
		}
		next = m.snapshot()
		if cluster.FlushGPUs(ctx) != nil {
			return
		}
		next.Memories = m.refreshMemories(ctx, next.Memories)
	}
}

// snapshot returns a copy of the state.
func (m *Monitor) snapshot() (copied state) {
	_ = json.Unmarshal(m.encode(), &copied) // cannot fail
	return copied
}

func (m *Monitor) encode() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	text, _ := json.Marshal(m.state) // cannot fail
	return text
}

// Release kills a running nvidia-smi, which would otherwise outlive the agent.
func (m *Monitor) Release() {
	if m != nil {
		_ = m.smi.kill()
		_ = m.promptSMI.kill()
	}
}

// Close ends the observation without waiting for the driver.
func (m *Monitor) Close() {
	if m != nil {
		m.cancel()
		m.Release()
	}
}

// sendInventory passes the inventory to the cluster.
func (m *Monitor) sendInventory() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sendInventoryLocked()
}

// giveUpFirstPoll sends the inventory if it still waits for a poll.
func (m *Monitor) giveUpFirstPoll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.awaitsPoll {
		m.awaitsPoll = false
		m.sendInventoryLocked()
	}
}

// sendInventoryLocked is sendInventory for a caller that holds m.mu.
//
// The first inventory lets ranks start, so it waits for the first poll, which shows the state of
// the driver and the fabric. Only an agent that takes over from a working one need not wait.
func (m *Monitor) sendInventoryLocked() {
	if m.awaitsPoll {
		return
	}
	driver := m.driverTrouble()
	if driver != driverWorks && !m.state.HadDriverTrouble {
		m.state.HadDriverTrouble = true
		m.changed.send()
	}
	var all []*musterv1.GPU
	for _, device := range m.cfg.Devices {
		c := m.cardOf(device)
		switch {
		case c != nil:
			all = append(all, &musterv1.GPU{
				Device: device, Uuid: c.UUID, PciAddress: c.Address + ".0", Model: c.Model,
				Outsider: c.Outsider, Avoided: m.cfg.AvoidBusy && c.Outsider != "",
				Driver: driver, Split: c.Split, Memory: m.state.Memories[c.key()].message(),
				Locality: c.locate(),
			})
		case m.state.HadDriverTrouble && isDeviceOfDriver(device):
			// The entry is also needed after the trouble, since an empty inventory changes nothing.
			all = append(all, &musterv1.GPU{Device: device, Driver: driver})
		}
	}
	m.cluster.SetGPUs(m.cfg.Boot, all)
}

// report passes news of a card to the cluster, if the host offers it. m.mu must be held.
func (m *Monitor) report(of *card, k kind, xid uint32, within time.Duration) {
	for device, c := range m.offered {
		if c == of {
			m.send(&musterv1.GPUNews{Device: device, Kind: k, Xid: xid, WithinNs: int64(within)})
		}
	}
	m.changed.send()
}

// reportGood is report for good news, which has no Xid and no age. m.mu must be held.
func (m *Monitor) reportGood(of *card, k kind) { m.report(of, k, noXid, 0) }

// send reports news to the cluster. It also logs each fault at most once a minute, since a hanging
// job shows no cause. m.mu must be held.
func (m *Monitor) send(n *musterv1.GPUNews) {
	m.cluster.ReportGPU(n)
	m.hasNews = true
	if time.Since(m.loggedSince) > time.Minute {
		m.logged, m.loggedSince = nil, time.Now()
	}
	what := strings.ToLower(strings.TrimPrefix(n.Kind.String(), "KIND_"))
	if n.Xid != 0 {
		what += fmt.Sprint(" ", n.Xid)
	}
	isGood := n.Kind == present || n.Kind == wasReset || n.Kind == drainedP2P
	if !isGood && len(m.logged) < maxLogged && !slices.Contains(m.logged, n.Device+what) {
		m.logged = append(m.logged, n.Device+what)
		m.cfg.Logger.Error("the driver reports trouble with a GPU", "gpu", cmp.Or(n.Device, "all"), "report", what)
	}
}

// warn logs each message once, since most would repeat with each poll or record.
func (m *Monitor) warn(message string, args ...any) {
	if _, again := m.warned.LoadOrStore(message, nil); !again {
		m.cfg.Logger.Warn(message, args...)
	}
}

// wakeup is a channel with room for one signal.
type wakeup chan struct{}

func (w wakeup) send() {
	select {
	case w <- struct{}{}:
	default:
	}
}

// await receives from a channel, and reports whether ctx goes on.
func await[T any](ctx context.Context, c <-chan T) bool {
	select {
	case <-c:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
