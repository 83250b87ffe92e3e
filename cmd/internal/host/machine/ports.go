package machine

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"muster/cmd/internal/child/keeper"
)

// Ports gives each world a free port from a range, on which its rank 0 listens for its peers. Two
// abstract sockets keep agents from giving a port out twice. The agent holds one while the world
// lasts. The keeper of rank 0 holds the other, which covers the time while the agent is down.
// Abstract sockets belong to the network namespace, as ports do, so the locks work across users and
// containers. Safe for concurrent use.
type Ports struct {
	from, to int
	machine  Machine

	mu    sync.Mutex
	taken map[Generation]port
	last  uint32 // the port that was given last
}

type port struct {
	number  uint32
	attempt uint32
	lock    io.Closer // the agent's abstract socket; nil if Hold found it taken
}

// ParsePorts parses a range such as "29500-29999", or one port.
func ParsePorts(text string) (*Ports, error) {
	first, last, ranged := strings.Cut(text, "-")
	if !ranged {
		last = first
	}
	from, err1 := strconv.ParseUint(first, 10, 16)
	to, err2 := strconv.ParseUint(last, 10, 16)
	if err1 != nil || err2 != nil || from == 0 || to < from {
		return nil, fmt.Errorf("port range %q: give two ports, such as 29500-29999", text)
	}
	return &Ports{from: int(from), to: int(to), machine: Local(), taken: map[Generation]port{}}, nil
}

// UseMachine replaces the local machine. Call it before any other method.
func (p *Ports) UseMachine(m Machine) { p.machine = m }

// Take returns the port of an attempt, the same one for all its ranks. A later attempt gets another
// port if one is free, so that ranks which were cut off cannot reach the new rank 0.
func (p *Ports) Take(g Generation, attempt uint32) (uint32, error) {
	return p.take(g, attempt, p.lockNext)
}

// TakeHighest is like Take, but searches from the top of the range. It suits programs that also
// choose ports themselves, since they favour 29500 and up, where the default range begins.
func (p *Ports) TakeHighest(g Generation, attempt uint32) (uint32, error) {
	downward := func(i int) int { return p.to - i }
	return p.take(g, attempt, func(int) port { return p.lockFirst(downward) })
}

func (p *Ports) take(g Generation, attempt uint32, lockFree func(after int) port) (uint32, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	held, ok := p.taken[g]
	if ok && held.attempt >= attempt {
		return held.number, nil
	}
	if len(p.taken) == 0 {
		p.last = 0
	}
	// Search after the world's old port, or else after the last port given, to skip the taken ones.
	next := lockFree(int(cmp.Or(held.number, p.last)))
	switch {
	case next.number != 0:
		held.unlock()
	case ok: // no other port is free, so the world keeps its own
		next = held
	default:
		return 0, p.noneFree()
	}
	next.attempt = attempt
	p.taken[g] = next
	p.last = next.number
	return next.number, nil
}

// Has reports whether an attempt has its port.
func (p *Ports) Has(g Generation, attempt uint32) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	held, ok := p.taken[g]
	return ok && held.attempt >= attempt
}

func (p *Ports) noneFree() error {
	return fmt.Errorf("no port of %d-%d is free for rank 0 on this machine: give the agent another --port-range, "+
		"or the job a --master-port", p.from, p.to)
}

// Probe returns an error if no port is free.
func (p *Ports) Probe() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	free := p.lockNext(0)
	free.unlock()
	if free.number == 0 {
		return p.noneFree()
	}
	return nil
}

// lockNext locks the first free port after a given one, wrapping around. If all are taken, it
// returns the zero port.
func (p *Ports) lockNext(after int) port {
	count := p.to - p.from + 1
	first := max(after+1-p.from, 0) // an offset in the range; 0 if after lies below the range
	return p.lockFirst(func(i int) int { return p.from + (first+i)%count })
}

// lockFirst tries portAt(0), portAt(1) and so on, and locks the first free port. A port is free if
// no agent and no keeper has locked it, and no process listens on it.
func (p *Ports) lockFirst(portAt func(i int) int) port {
	for i := range p.to - p.from + 1 {
		n := portAt(i)
		lock, err := p.lockPort(n)
		if err != nil {
			continue // assigned to another world
		}
		if p.canListen("unix", keeper.PortLock(uint32(n))) && p.canListen("tcp", fmt.Sprintf(":%d", n)) {
			return port{number: uint32(n), lock: lock}
		}
		_ = lock.Close()
	}
	return port{}
}

func (p *Ports) canListen(network, address string) bool {
	l, err := p.machine.Listen(network, address)
	return err == nil && l.Close() == nil
}

// Hold takes a port that the world requests, or that an earlier agent gave it.
func (p *Ports) Hold(g Generation, attempt, number uint32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.taken[g]; !ok && number != 0 {
		lock, _ := p.lockPort(int(number)) // a world of another agent may have requested the same port
		p.taken[g] = port{number, attempt, lock}
	}
}

func (p port) unlock() {
	if p.lock != nil {
		_ = p.lock.Close()
	}
}

func (p *Ports) lockPort(number int) (io.Closer, error) {
	return p.machine.Listen("unix", fmt.Sprintf("@muster-port-%d", number))
}

// Release gives back the port of a world.
func (p *Ports) Release(g Generation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.taken[g].unlock()
	delete(p.taken, g)
}

// ReleaseOthers gives back the ports of the other generations of a world. Their keepers still lock
// the ports of running programs.
func (p *Ports) ReleaseOthers(g Generation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for other, held := range p.taken {
		if other.World == g.World && other != g {
			held.unlock()
			delete(p.taken, other)
		}
	}
}

// ReleaseAll gives back all ports.
func (p *Ports) ReleaseAll() {
	p.mu.Lock()
	all := slices.Collect(maps.Keys(p.taken))
	p.mu.Unlock()
	for _, g := range all {
		p.Release(g)
	}
}
