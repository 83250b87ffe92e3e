package flood

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"

	"muster/cmd/internal/bench/load"
)

const (
	// Command is the argument with which the running program must call Serve.
	Command = "flood"

	// More clients would spend their share of the processor on handshakes.
	callersPerClient, maxClients = 16, 32
	callTimeout                  = 10 * time.Second
	probePause                   = 30 * time.Millisecond
	// maxSaturating bounds the search for the callers that saturate the leader.
	maxSaturating = 64
)

// A Call is one request, or one whole listing.
type Call func(context.Context) error

// Plan describes a flood.
type Plan struct {
	Kind            string
	Servers, Tokens []string // the leader is first; clients take the tokens in turn
	Callers         int
	Duration        time.Duration // of the measurement, which follows a warm-up of half as long
}

// Result is what happened during a flood.
type Result struct {
	Callers       int
	Rate          float64 // of the flood's successful calls, per second
	Failed        int64   // calls of the flood
	Writes        load.Summary
	FailedWrites  int
	IdleP50       float64
	UntilRecovery time.Duration // from the end of the flood to the first quick write
}

// Serve is the process of a flood. connect returns the call of a new client.
func Serve(ctx context.Context, connect func(ctx context.Context, p Plan, client int) (Call, error)) (err error) {
	debug.SetGCPercent(400)
	var p Plan
	if err := json.NewDecoder(os.Stdin).Decode(&p); err != nil {
		return err
	}
	var succeeded, failed atomic.Int64
	repeat := func(call Call) {
		for ctx.Err() == nil {
			if _, err := timed(ctx, call); err != nil {
				failed.Add(1)
				_ = load.Sleep(ctx, probePause)
			} else {
				succeeded.Add(1)
			}
		}
	}
	calls := make([]Call, min((p.Callers+callersPerClient-1)/callersPerClient, maxClients))
	for i := range calls {
		if calls[i], err = connect(ctx, p, i); err != nil {
			return err
		}
	}
	for i := range p.Callers {
		go repeat(calls[i%len(calls)])
	}
	_ = load.Sleep(ctx, p.Duration/2) // the next sleep has the error
	before, began := succeeded.Load(), time.Now()
	if err := load.Sleep(ctx, p.Duration); err != nil {
		return err
	}
	rate := float64(succeeded.Load()-before) / time.Since(began).Seconds()
	return json.NewEncoder(os.Stdout).Encode(Result{Callers: p.Callers, Rate: rate, Failed: failed.Load()})
}

func timed(ctx context.Context, call Call) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	began := time.Now()
	err := call(ctx)
	return time.Since(began), err
}

func (p Plan) run(ctx context.Context) (r Result, err error) {
	self, err := os.Executable()
	if err != nil {
		return r, err
	}
	plan, _ := json.Marshal(p) // it has only texts and numbers
	cmd := exec.CommandContext(ctx, "nice", "-n", "19", self, Command)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(plan), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return r, fmt.Errorf("flood of %s: %w", p.Kind, err)
	}
	err = json.Unmarshal(out, &r)
	return r, err
}

// Saturating returns the number of callers of which four times as many gain less than a half.
func (p Plan) Saturating(ctx context.Context) (int, error) {
	p.Duration /= 4
	lastRate := 0.0
	for p.Callers = 1; p.Callers <= maxSaturating; p.Callers *= 4 {
		r, err := p.run(ctx)
		if err != nil {
			return 0, err
		}
		if r.Rate < 1.5*lastRate {
			break
		}
		lastRate = r.Rate
	}
	return p.Callers / 4, nil
}

// Measure runs the flood, and repeats a write before, during and after it.
func (p Plan) Measure(ctx context.Context, write Call) (r Result, err error) {
	failed := 0
	writeUntil := func(isEnough func(took []time.Duration) bool) (took []time.Duration) {
		for load.Sleep(ctx, probePause) == nil {
			one, err := timed(ctx, write)
			if err != nil {
				failed++
			}
			took = append(took, one)
			if isEnough(took) {
				break
			}
		}
		return took
	}
	idle := load.Summarize(writeUntil(func(took []time.Duration) bool { return len(took) == 9 }))
	end := make(chan time.Time, 1)
	go func() {
		r, err = p.run(ctx)
		end <- time.Now()
	}()
	during := writeUntil(func([]time.Duration) bool { return len(end) > 0 })
	ended := <-end
	writeUntil(func(took []time.Duration) bool {
		return load.Milliseconds(took[len(took)-1]) <= 2*idle.P50 || time.Since(ended) > callTimeout
	})
	r.Writes, r.FailedWrites, r.IdleP50, r.UntilRecovery = load.Summarize(during), failed, idle.P50, time.Since(ended)
	return r, errors.Join(err, ctx.Err())
}

// Pin gives processor 0 to the leader. This process and the followers get the others.
func Pin(leader int, followers ...int) error {
	for _, pid := range append(followers, os.Getpid(), leader) {
		processors := fmt.Sprint("1-", runtime.NumCPU()-1)
		if pid == leader {
			processors = "0"
		}
		if out, err := exec.Command("taskset", "-a", "-p", "-c", processors, fmt.Sprint(pid)).CombinedOutput(); err != nil {
			return fmt.Errorf("pin a server, which needs taskset and two processors: %w: %s", err, out)
		}
	}
	time.Sleep(3 * time.Second) // until the servers have adapted GOMAXPROCS
	return nil
}
