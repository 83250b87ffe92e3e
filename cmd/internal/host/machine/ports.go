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

// Ports are those where rank 0 of a world may listen for its peers: the free ones of a range. An
// abstract socket for each, held for as long as the world lasts, keeps agents from giving one port
// twice. Abstract sockets belong to the network namespace, as ports do, so this holds across users,
// containers and temporary directories. Safe for concurrent use.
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
	lock    io.Closer // nil if it could not be had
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

// UseMachine replaces the local machine. It precedes all other calls.
func (p *Ports) UseMachine(m Machine) { p.machine = m }

// Take returns the port of an attempt, the same one for all its ranks. A later attempt gets another
// port if one is free, so that ranks which were cut off cannot reach the new rank 0.
func (p *Ports) Take(g Generation, attempt uint32) (uint32, error) {
	return p.take(g, attempt, p.lockNext)
}

// TakeHighest is Take for a world whose programs choose ports of their own. They favour 29500 and
// the following ones, with which the default range begins.
func (p *Ports) TakeHighest(g Generation, attempt uint32) (uint32, error) {
	downward := func(i int) int { return p.to - i }
	return p.take(g, attempt, func(int) port { return p.lockFirst(downward) })
}

func (p *Ports) take(g Generation, attempt uint32, lock func(after int) port) (uint32, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	held, ok := p.taken[g]
	if ok && held.attempt >= attempt {
		return held.number, nil
	}
	if len(p.taken) == 0 {
		p.last = 0
	}
	// The search resumes after the last port, or a busy host would try those of all its worlds first.
	next := lock(int(cmp.Or(held.number, p.last)))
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
	first := max(after+1-p.from, 0)
	return p.lockFirst(func(i int) int { return p.from + (first+i)%count })
}

// lockFirst locks the first free port in some order of the range.
func (p *Ports) lockFirst(order func(i int) int) port {
	for i := range p.to - p.from + 1 {
		n := order(i)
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
		lock, _ := p.lockPort(int(number)) // a world of another agent may have the port by its own wish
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

// ReleaseOthers gives back the ports of the other generations of a world. Their keepers still hold
// those that programs use.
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
