package collectives

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"strconv"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// A process sends a report four times a second, as a line of JSON. The agent may send a request of
// one byte at any time. A report with the answer then comes at once.

const (
	askGroups = "g" // the process groups, and the stack
	askStack  = "s"
	askPace   = "p"
)

const (
	// These bound the bytes and the JSON objects of a report. Decoded objects take more memory.
	maxReport, maxObjects = 512 << 10, 4096
	// After each report, the agent pauses for readPause, and for pausePerByte of its length.
	readPause, pausePerByte = 20 * time.Millisecond, 2 * time.Microsecond
	// A process is silent when it has sent nothing for silentAfter. Even then it gets leastPatience
	// for an answer, since the agent may have been the one that was held up.
	silentAfter, leastPatience = 3 * time.Second, 250 * time.Millisecond
	// Computing its pace costs a process up to 0.1 s, so the interval between requests doubles from
	// firstPaceInterval to lastPaceInterval. If NCCL times its collectives, the waits arrive only with
	// the pace, so the interval is timedInterval.
	firstPaceInterval, lastPaceInterval, timedInterval = 10 * time.Second, 5 * time.Minute, 30 * time.Second
)

// process is the connection to the hook in one Python process, and what the hook has reported.
type process struct {
	conn    net.Conn
	pid     int
	asking  chan struct{} // a semaphore that ask holds while it waits for an answer
	answers chan *report

	mu       sync.Mutex
	heard    time.Time // when its last report arrived
	advanced time.Time // when it last reported a completed collective
	state    state
	marks    []mark
	timed    timedMarks
	pace     pace
	// The pace was last requested at paced, and is due again after paceInterval.
	paced        time.Time
	paceInterval time.Duration
}

// read stores each report and passes it to onReport. It also requests the pace when that is due,
// and hands answers to ask. It returns nil when the connection has ended.
func (p *process) read(onReport func(*report)) error {
	lines := bufio.NewScanner(p.conn)
	lines.Buffer(nil, maxReport)
	for lines.Scan() {
		r := &report{}
		if bytes.Count(lines.Bytes(), []byte("{")) > maxObjects || json.Unmarshal(lines.Bytes(), r) != nil {
			return errors.New("a process has sent a report that cannot be read")
		}
		if wantsPace := p.store(r, time.Now()); wantsPace {
			p.send(askPace)
		}
		onReport(r)
		isAnswer := r.Answers == askGroups || r.Answers == askStack || r.Problem != ""
		if isAnswer && len(p.asking) > 0 {
			select {
			case p.answers <- r:
			default:
			}
		}
		time.Sleep(readPause + pausePerByte*time.Duration(len(lines.Bytes())))
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("a process has sent a report of more than %d KiB", maxReport>>10)
	}
	return nil
}

// store records a report, and reports whether a request for the pace is due.
func (p *process) store(r *report, now time.Time) (wantsPace bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.heard = now
	p.state = r.state
	p.marks = lastMarks(append(p.marks, r.Marks...))
	if r.Pace != nil {
		p.pace = *r.Pace
		p.timed.add(p.pace.Timed)
		p.pace.Timed = nil
	}
	if !r.Advanced {
		return false
	}
	p.advanced = now
	hasEnoughMarks := len(r.Marks) > 0 && len(p.marks) >= quantiles
	hasWaits := r.Timed || hasEnoughMarks
	if !hasWaits || now.Sub(p.paced) < p.paceInterval {
		return false
	}
	p.paced = now
	p.paceInterval = min(max(2*p.paceInterval, firstPaceInterval), lastPaceInterval)
	if r.Timed {
		p.paceInterval = timedInterval
	}
	return true
}

func (p *process) send(request string) {
	_ = p.conn.SetWriteDeadline(time.Now().Add(leastPatience))
	_, _ = p.conn.Write([]byte(request)) // after an error no answer comes
}

// ask returns the answer to a request; nil if the process is silent.
func (p *process) ask(ctx context.Context, request string) *report {
	ctx, cancel := context.WithTimeout(ctx, max(silentAfter-p.silence(), leastPatience))
	defer cancel()
	select {
	case p.asking <- struct{}{}:
		defer func() { <-p.asking }()
	case <-ctx.Done():
		return nil
	}
	if len(p.answers) > 0 {
		<-p.answers // discard a late answer to an earlier request
	}
	p.send(request)
	for {
		select {
		case r := <-p.answers:
			if r.Answers == request || r.Problem != "" {
				return r
			}
		case <-ctx.Done():
			return nil
		}
	}
}

func (p *process) silence() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.heard)
}

func (p *process) isSilent() bool { return p.silence() >= silentAfter }

func (p *process) hangsInRecorder() bool { return p.isSilent() && p.lastState().Reading }

func (p *process) lastState() state {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state
}

// identity returns the rank and MASTER_PORT of the process, or nil while it has no rank.
func (p *process) identity() *musterv1.Participant {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.Rank == nil {
		return nil
	}
	port, _ := strconv.ParseUint(p.state.Port, 10, 16) // 0 if the program needs none
	return &musterv1.Participant{Rank: *p.state.Rank, Port: uint32(port)}
}

// waits returns how long the process waits in collectives, or nil if it has too few recent steps.
func (p *process) waits() *musterv1.Waits {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.Rank == nil || !p.state.Active || time.Since(p.advanced) > maxWaitsAge {
		return nil
	}
	marks := p.marks
	if p.state.UsesNCCL {
		marks = p.timed.marks
	}
	// Processes with the same port and group wait for each other, and get the same checksum.
	peers := p.state.Port + " " + p.pace.Group
	waits := waitsOf(marks, longerStep(marks, p.pace))
	if waits != nil {
		peers += " longer" // shares of whole steps cannot be compared with those of their parts
	} else {
		waits = waitsOf(marks, p.pace.PerStep)
	}
	if waits != nil {
		waits.Rank = *p.state.Rank
		waits.Peers = crc32.ChecksumIEEE([]byte(peers))
	}
	return waits
}
