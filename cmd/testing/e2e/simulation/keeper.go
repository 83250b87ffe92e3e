package simulation

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/testing/e2e/workload"
)

const (
	statusFile = "status"
	// askDelay is how long a keeper waits before it passes on a stop of Program.Stop.
	askDelay = 100 * time.Millisecond
	// maxDying is how long a process may hold its devices after SIGKILL.
	maxDying = time.Second
	// processMemory is what each process uses. A rank and its parked process exceed the least limit.
	processMemory = 200 << 20
)

// rankKeeper does what the process of package keeper does, for a program that acts a
// workload.Script.
type rankKeeper struct {
	host       *host
	spec       keeper.Spec
	pid        int
	orders     chan keeperOrder
	dirRemoved atomic.Bool
	writes     atomic.Uint64 // of its program
	asleep     gate          // is held while its program is paused, and after SIGKILL
	alive      context.Context
	end        context.CancelFunc
	done       chan struct{} // closed when nothing of it is left

	mu      sync.Mutex
	status  keeper.Status
	agents  int       // that hold it
	changed sync.Cond // also at its end
	// observed is its run, and update stores that in the record; nil before the program has begun.
	observed workload.Run
	update   func(workload.Run)
}

// keeperOrder without any field only says that the number of agents has changed.
type keeperOrder struct {
	signal       syscall.Signal
	stop, resume bool
	grace, delay time.Duration
	reason       string
}

func (h *host) newKeeper(spec keeper.Spec) *rankKeeper {
	k := &rankKeeper{host: h, spec: spec, orders: make(chan keeperOrder, 64), done: make(chan struct{})}
	k.changed.L = &k.mu
	h.keeperOf.Store(spec.Dir, k)
	k.alive, k.end = context.WithCancel(context.Background())
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lastPid++
	k.pid, h.keepers = h.lastPid, append(h.keepers, k)
	return k
}

// endedKeeper returns what the directory of a keeper has of it.
func (h *host) endedKeeper(dir string) (k *rankKeeper, found bool) {
	k = &rankKeeper{host: h, done: make(chan struct{})}
	close(k.done)
	status, err := h.files.get(path.Join(dir, statusFile))
	return k, err == nil && json.Unmarshal(status.data, &k.status) == nil
}

// kill ends the keeper and its program at once.
func (k *rankKeeper) kill() {
	k.end()
	<-k.done
}

func (k *rankKeeper) hasEnded() bool {
	select {
	case <-k.done:
		return true
	default:
		return false
	}
}

func (k *rankKeeper) current() keeper.Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.status
}

func (k *rankKeeper) hasAgent() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.agents > 0
}

// order does not wait: the FIFO has space for more orders than an agent has.
func (k *rankKeeper) order(o keeperOrder) {
	select {
	case k.orders <- o:
	default:
	}
}

func (k *rankKeeper) publish(status keeper.Status) {
	status.Keeper = k.pid
	if text, _ := json.Marshal(status); !status.Late && !k.dirRemoved.Load() {
		_ = k.host.files.write(path.Join(k.spec.Dir, statusFile), text, false) // the directory may be gone
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.status = status
	k.changed.Broadcast()
}

func (k *rankKeeper) run() {
	h := k.host
	defer func() {
		h.mu.Lock()
		h.keepers = slices.DeleteFunc(h.keepers, func(other *rankKeeper) bool { return other == k })
		h.mu.Unlock()
		k.mu.Lock()
		close(k.done)
		k.changed.Broadcast()
		k.mu.Unlock()
	}()
	h.cluster.moments.pass(keeperStarted, h.name)
	if !h.awaitDisk(k.alive) { // it opens the program
		return
	}
	if k.pathsHang() {
		k.hang()
		return
	}
	lacksPage := k.spec.Pause != nil && h.page(k.spec.Pause.Lease) == nil
	if h.uptime() >= k.spec.StartBy || lacksPage {
		h.cluster.record.Reach(startTooLate, h.name)
		k.publish(keeper.Status{Ended: true, Late: true, Code: keeper.CodeCannotRun})
		return
	}
	living, kill := context.WithCancel(k.alive)
	defer kill()
	signals, exited := make(chan syscall.Signal, 16), make(chan int, 1)
	go func() { exited <- k.act(living, signals) }()
	k.publish(keeper.Status{Started: true})
	h.cluster.moments.pass(programStarted, h.name)
	if status := k.keep(signals, kill, exited); k.alive.Err() == nil {
		k.publish(status)
	}
}

// hang is a start that waits for a dead mount. Only a stop ends it.
func (k *rankKeeper) hang() {
	k.publish(keeper.Status{Hangs: k.spec.Program})
	var o keeperOrder
	for !o.stop {
		var alone <-chan time.Time
		if !k.hasAgent() {
			alone = time.After(k.spec.Keep)
		}
		select {
		case o = <-k.orders:
		case <-alone:
			o = keeperOrder{stop: true, reason: "its agent was away for longer than --keep"}
		case <-k.alive.Done():
			return
		}
	}
	k.host.cluster.record.Reach(hungStartStopped, k.host.name)
	k.publish(keeper.Abandoned(k.spec.Program, o.reason))
}

// keep carries out orders until the program has exited, and returns how it did.
func (k *rankKeeper) keep(signals chan<- syscall.Signal, kill func(), exited <-chan int) keeper.Status {
	var (
		ask, deadline, alone <-chan time.Time
		until                time.Time
		asked, sent          bool
		reason               string
	)
	send := func(s syscall.Signal) {
		select {
		case signals <- s:
		default: // signals that are pending become one
		}
	}
	pauser, chance := k.newPauser(), k.host.cluster.chance
	stop := func(o keeperOrder) {
		if pauser.isPaused() {
			if !asked {
				asked, sent, reason = true, true, o.reason
			}
			pauser.doom(kill, chance.upTo(maxDying))
			return
		}
		if until.IsZero() || time.Until(until) > o.grace {
			until, deadline = time.Now().Add(o.grace), time.After(o.grace)
		}
		if !asked && o.grace > 0 {
			asked, reason, ask = true, o.reason, time.After(o.delay)
		}
	}
	for {
		if k.hasAgent() {
			alone = nil
		} else if alone == nil && !asked {
			alone = time.After(k.spec.Keep)
		}
		select {
		case o := <-k.orders:
			if o.resume {
				pauser.resume()
			}
			if o.signal == syscall.SIGKILL {
				pauser.doom(kill, 0)
			} else if o.signal != 0 {
				send(o.signal)
			}
			if o.stop {
				k.checkInbox(o)
				stop(o)
			}
		case <-alone:
			k.host.cluster.record.Reach(keepRanOut, k.host.name)
			stop(keeperOrder{grace: k.spec.Grace, delay: askDelay, reason: "its agent was away for longer than --keep"})
		case <-pauser.alarm:
			pauser.followLease()
		case <-ask:
			sent = true
			if pauser.isPaused() {
				pauser.doom(kill, chance.upTo(maxDying))
				continue
			}
			send(k.spec.StopSignal)
			k.host.cluster.moments.pass(programAsked, k.host.name)
		case <-deadline:
			pauser.doom(kill, chance.upTo(maxDying))
		case code := <-exited:
			status := keeper.Status{Started: true, Ended: true, Code: uint32(code), HostFault: reason != "", Ordered: asked && reason == ""}
			if code > 128 {
				status.Code, status.Signal = 0, uint32(code-128)
			}
			if sent && status.Code == 0 {
				status.Failure = reason
			}
			return status
		}
	}
}

// script returns the last argument of the program, or the stored script whose copy that names.
func (k *rankKeeper) script() string {
	argument := k.spec.Args[len(k.spec.Args)-1]
	stored, err := k.host.files.get(argument)
	if err != nil {
		return argument
	}
	return string(stored.data)
}

// act runs the program, and returns its exit code as a shell would.
func (k *rankKeeper) act(living context.Context, signals <-chan syscall.Signal) int {
	h := k.host
	p := workload.Process{
		Host: h.offer.Name, Signals: signals, Getenv: k.getenv, ConnectAs: k.connectAs(living), Report: k.report,
		Awake: func() bool { return k.asleep.pass(living, nil) },
		WriteFile: func(name, text string) {
			k.writes.Add(1)
			_ = h.files.write(name, []byte(text), false)
		},
		Exists: func(name string) bool {
			_, err := h.files.get(name)
			return err == nil
		},
		ReadFile: func(name string) string {
			if entry, err := h.files.get(path.Join(k.spec.WorkingDirectory, name)); err == nil {
				return string(entry.data)
			}
			return ""
		},
	}
	code, err := workload.Act(living, k.script(), k.withPeers(living, p))
	if err != nil {
		panic(fmt.Sprintf("%s was told to run a program that no user has asked for: %v", h.name, err))
	}
	return code
}
