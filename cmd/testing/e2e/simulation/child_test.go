package simulation

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime/pprof"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/e2e/workload"
	"muster/cmd/testing/replay"
)

var (
	isChild = flag.Bool("child", false, "run the plan on standard input, and print its result")
	logs    = flag.Bool("logs", false, "print the whole timeline of each run, with the logs of servers and agents")
	profile = flag.String("profile", "", "write a profile of the last run's processor time to this file")
)

// A run takes a few seconds of processor time, and far more with the race detector. On a busy
// machine it may have to wait long for those seconds.
const childTimeout = 30 * time.Minute

// result is the outcome of one run of a plan.
type result struct {
	Violations []workload.Violation
	// Timeline leads to the first violation.
	Timeline      string
	WholeTimeline string
	Reached       map[workload.Situation]int
	// Simulated is the virtual time of the run, and Used its processor time.
	Simulated, Used time.Duration
}

func (r result) failed() bool { return len(r.Violations) > 0 }

func (r result) fails(check workload.Check) bool {
	return slices.ContainsFunc(r.Violations, func(v workload.Violation) bool { return v.Check == check })
}

// actAsChild does not return, since a bubble would wait for the goroutines of the cluster.
func actAsChild(t *testing.T) {
	var p plan
	require.NoError(t, json.NewDecoder(os.Stdin).Decode(&p))
	never := make(chan struct{})
	if *profile != "" {
		file, err := os.Create(*profile)
		require.NoError(t, err)
		require.NoError(t, pprof.StartCPUProfile(file))
	}
	results := make(chan result)
	go func() { // outside of the bubble
		r := <-results
		pprof.StopCPUProfile()
		if err := json.NewEncoder(os.Stdout).Encode(r); err != nil {
			panic(err)
		}
		os.Exit(0)
	}()
	replay.Run(t, p.Seed, func() {
		execute(p, func(record *workload.Record) {
			results <- resultOf(record)
			<-never
		})
	})
}

func resultOf(record *workload.Record) result {
	r := result{Violations: record.Violations(), Reached: record.Reached(), Simulated: time.Since(record.Began)}
	r.WholeTimeline = record.WholeTimeline()
	for _, v := range r.Violations {
		r.WholeTimeline += fmt.Sprintln("VIOLATION", v)
	}
	r.WholeTimeline += replay.Fingerprint() + "\n"
	if r.failed() {
		r.Timeline = record.Timeline(r.Violations[0])
	}
	return r
}

// culprits returns the start of the output of a crash, without the goroutines that only wait in
// virtual time or for the test.
func culprits(output string) string {
	text := strings.Join(slices.DeleteFunc(strings.Split(output, "\n\n"), func(part string) bool {
		head, _, _ := strings.Cut(part, "\n")
		return strings.HasPrefix(head, "goroutine ") && (strings.Contains(head, "(durable)") || !strings.Contains(head, "synctest bubble"))
	}), "\n\n")
	return text[:min(len(text), 6<<10)]
}

// runTwice is runPlan, and also requires that a plan which passes has the same timeline again.
func runTwice(p plan) result {
	r := runPlan(p)
	if r.failed() {
		return r
	}
	second := runPlan(p)
	if err := replay.Compare(r.WholeTimeline, second.WholeTimeline); err != nil {
		r.Violations = []workload.Violation{{Check: repeats, Text: err.Error()}}
		r.Timeline = second.Timeline
		r.WholeTimeline += "THE SECOND RUN\n" + second.WholeTimeline
	}
	return r
}

// runPlan runs a plan in another process of this binary, on one processor.
func runPlan(p plan) result {
	ctx, cancel := context.WithTimeout(context.Background(), childTimeout)
	defer cancel()
	input, _ := json.Marshal(p) // cannot fail
	cmd := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestSeeds$", "-child", "-profile="+*profile)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // prints all stacks
	cmd.Env = replay.Environment(p.Seed)
	var stdout, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(input), &stdout, &stderr
	var r result
	err := cmd.Run()
	if err == nil {
		err = json.Unmarshal(stdout.Bytes(), &r)
		r.WholeTimeline += stderr.String() // of a println, which does not change the run
	}
	if err != nil {
		output := stdout.String() + stderr.String()
		first, _, _ := strings.Cut(strings.TrimLeft(output, "=\n"), "\n") // a rule precedes the report of a race
		r.Violations = []workload.Violation{{Check: crashed, Text: fmt.Sprintf("%v: %s", err, first)}}
		r.Timeline, r.WholeTimeline = culprits(output), output
	}
	if cmd.ProcessState != nil {
		r.Used = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	return r
}
