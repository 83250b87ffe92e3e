package workload

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"syscall"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Script is what the programs of a world do. It is their last argument, as JSON.
type Script struct {
	// Steps is the number of steps of each attempt; 0 means that it runs until it is stopped. Each
	// takes StepTime, and is reported as progress.
	Steps    int
	StepTime time.Duration
	// Quiet programs report neither steps nor saves.
	Quiet bool
	// SaveEvery is the number of steps between saves; 0 means none. A program that saves also does
	// so when it is preempted.
	SaveEvery int
	// Rank meets Trouble at step At, in the attempts up to Attempts.
	Trouble        Trouble
	Rank, Attempts uint32
	At             int
	// Deaf programs ignore SIGTERM. The others exit Linger after it.
	Deaf   bool
	Linger time.Duration
	// Claims lets programs join as their ranks. They then confirm a stop, and go on running.
	Claims bool `json:",omitempty"`
	// SlowStop lets a program that Claims use its whole grace period before it confirms a stop.
	SlowStop bool `json:",omitempty"`
}

// slowStop is the client.Handler of Script.SlowStop.
type slowStop struct{}

func (slowStop) Stop(ctx context.Context, _ *musterv1.StopOrder) client.StopOutcome {
	<-ctx.Done()
	return client.StopOutcome{}
}

// Trouble is a failure of a program's own; empty for none.
type Trouble string

// The kinds of trouble.
const (
	Crash Trouble = "crash" // it exits with an error
	Hang  Trouble = "hang"  // it makes no more progress
)

func (s Script) String() string {
	text, _ := json.Marshal(s) // cannot fail
	return string(text)
}

// Process is what a program sees of its machine.
type Process struct {
	Host      string
	Getenv    func(name string) string
	Signals   <-chan syscall.Signal
	WriteFile func(path, text string)
	Exists    func(path string) bool
	// ReadFile returns a file of the working directory; empty if it is missing. It may be nil.
	ReadFile func(name string) string
	// ConnectAs is that of Config. Only Script.Claims needs it.
	ConnectAs func(machine, token string) *client.Client
	// Begins holds the first step back until it is ready. It may be nil.
	Begins <-chan time.Time
	// Awake returns when the program is not paused, or else false when it is killed. It may be nil.
	Awake func() bool
	// Report gets the run when it begins, and after each change. It may miss the end of a process
	// that is killed.
	Report func(Run)
}

// codeCrashed is the exit code of a Crash.
const codeCrashed = 1

// Act acts the script in an argument, and returns its exit code. The end of ctx kills it.
func Act(ctx context.Context, argument string, p Process) (code int, err error) {
	a := &acting{Process: p, run: NewRun(p.Host, p.Getenv)}
	if err := json.Unmarshal([]byte(argument), &a.script); err != nil {
		return 0, fmt.Errorf("read the script %q: %w", argument, err)
	}
	a.run.Code = p.readCode()
	p.Report(a.run)
	if a.script.Claims {
		pass := p.Getenv("MUSTER_TOKEN")
		c := p.ConnectAs(p.Host, pass)
		defer c.Close()
		member := client.MemberConfig{World: a.run.World, Generation: a.run.Generation, Rank: a.run.Rank, Machine: p.Host, Pass: pass}
		if a.script.SlowStop {
			member.Handler = slowStop{}
		}
		_, _ = c.Join(ctx, member) // The run may have been replaced already.
	}
	if p.Begins != nil {
		a.run.End = a.wait(ctx, p.Begins)
	}
	if a.run.End == "" {
		a.run.End = a.steps(ctx)
	}
	a.run.To = time.Now()
	p.Report(a.run)
	return map[End]int{Crashed: codeCrashed, Stopped: 128 + int(syscall.SIGTERM), Killed: 128 + int(syscall.SIGKILL)}[a.run.End], nil
}

// acting is a program that acts a script.
type acting struct {
	Process
	script Script
	run    Run
}

func (a *acting) steps(ctx context.Context) End {
	s, progress := a.script, a.Getenv("MUSTER_PROGRESS")
	troubled := s.Trouble != "" && s.Rank == a.run.Rank && a.run.Attempt <= s.Attempts
	saves := "" // a byte for each, as the SDKs write it
	for step := 1; s.Steps == 0 || step <= s.Steps; step++ {
		if end := a.wait(ctx, time.After(s.StepTime)); end != "" {
			return end
		}
		if !s.Quiet {
			a.WriteFile(progress, strconv.Itoa(step)+"\n")
		}
		if !s.Quiet && s.SaveEvery > 0 && (step%s.SaveEvery == 0 || a.Exists(a.Getenv("MUSTER_PREEMPTED"))) {
			saves += "."
			a.WriteFile(progress+".saves", saves)
		}
		if troubled && step == s.At {
			a.run.Troubled = time.Now()
			if s.Trouble == Crash {
				return Crashed
			}
			a.Report(a.run)
			return a.wait(ctx, nil)
		}
	}
	return Completed
}

// onceAwake waits for the end of a pause, and returns end unless the program is killed first. Its
// timers run on meanwhile, as those of a real process do.
func (a *acting) onceAwake(end End) End {
	if a.Awake != nil && !a.Awake() {
		return Killed
	}
	return end
}

// wait returns how the program has ended, or an empty End when done is ready first.
func (a *acting) wait(ctx context.Context, done <-chan time.Time) End {
	var lingered <-chan time.Time
	for {
		select {
		case <-done:
			return a.onceAwake("")
		case <-lingered:
			return a.onceAwake(Stopped)
		case <-ctx.Done():
			return Killed
		case signal := <-a.Signals:
			if signal != syscall.SIGTERM || !a.run.Signaled.IsZero() {
				continue
			}
			if a.onceAwake("") == Killed {
				return Killed
			}
			a.run.Signaled = time.Now()
			a.Report(a.run)
			if !a.script.Deaf {
				done, lingered = nil, time.After(a.script.Linger)
			}
		}
	}
}
