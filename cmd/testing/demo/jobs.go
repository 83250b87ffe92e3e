package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"muster/cmd/internal/bench/local"
	musterv1 "muster/proto/muster/v1"
)

// countWords runs a job of six ranks while the leader is killed. The result must be that of a
// single process, and no other program may notice the leader's death.
func (d *demo) countWords(ctx context.Context) error {
	root, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return fmt.Errorf("go env GOROOT: %w", err)
	}
	source, err := filepath.EvalSymlinks(filepath.Join(strings.TrimSpace(string(root)), "src", "runtime"))
	if err != nil {
		return err
	}
	before, err := d.standby(ctx)
	if err != nil {
		return err
	}
	if d.a, err = d.startHost("machine-a"); err != nil {
		return err
	}
	if err := d.command(ctx, "world", "create", "words", "--shape", "2,3", "--procs-per-host", "3", "--",
		d.wordcount, "-source", source, "-result", filepath.Join(d.Dir, "words.json")); err != nil {
		return err
	}

	leader, err := d.Leader(ctx)
	if err != nil {
		return err
	}
	if err := leader.Process.Kill(); err != nil {
		return err
	}
	killed := time.Now()
	d.say("the leader, %s, is killed while the job waits for its second machine", leader.Name)
	if _, err := d.Client.Cluster().UpsertWorld(ctx, &musterv1.UpsertWorldRequest{
		Spec:   &musterv1.WorldSpec{World: "proof", Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1},
		Labels: []*musterv1.Label{{Key: "written", Value: "without-the-old-leader"}},
	}); err != nil {
		return err
	}
	d.say("the next write is acknowledged after %.2f s", time.Since(killed).Seconds())
	if d.b, err = d.startHost("machine-b"); err != nil {
		return err
	}
	if err := errors.Join(d.StartServer(leader), d.AwaitHealthy(ctx)); err != nil {
		return err
	}
	d.say("%s runs again and has caught up", leader.Name)

	if err := d.command(ctx, "world", "wait", "words", "--for", "completed", "--timeout", "60s"); err != nil {
		return err
	}
	alone := exec.CommandContext(ctx, d.wordcount, "-source", source, "-result", filepath.Join(d.Dir, "alone.json"))
	alone.Env = []string{"RANK=0", "WORLD_SIZE=1"}
	if out, err := alone.CombinedOutput(); err != nil {
		return fmt.Errorf("count words in a single process: %w: %s", err, out)
	}
	want, err1 := os.ReadFile(filepath.Join(d.Dir, "alone.json"))
	got, err2 := os.ReadFile(filepath.Join(d.Dir, "words.json"))
	if err := errors.Join(err1, err2); err != nil || string(want) != string(got) {
		return errors.Join(errors.New("the ranks have not counted what a single process counts"), err)
	}
	starts := 0
	for _, log := range d.logs("*", "words") {
		starts += strings.Count(log, " begins\n")
	}
	after, err := d.standby(ctx)
	if err != nil || starts != 6 || after != before {
		return fmt.Errorf("%d of 6 ranks were started, and standby is\n%sinstead of\n%s%w", starts, after, before, err)
	}
	d.say("each of the 6 ranks was started once, and they counted what a single process counts")
	d.say("the programs of standby have not noticed the leader's death")
	return nil
}

// broken fails on rank 2 as soon as all ranks run. The others end when they are asked to.
const broken = `trap 'echo asked; exit 0' TERM
echo runs; touch "$READY.$RANK"
if [ $RANK = 2 ]; then until [ $(ls "$READY".* | wc -l) = 4 ]; do sleep 0.1; done; echo "shard 2 is corrupt" >&2; exit 17; fi
while :; do sleep 0.05; done`

// failRank shows how a failed rank ends its world, and that explain names the cause.
func (d *demo) failRank(ctx context.Context) error {
	if err := d.command(ctx, "world", "create", "broken", "--procs", "4", "--procs-per-host", "2", "--env", "READY="+filepath.Join(d.Dir, "ready"),
		"--", "sh", "-c", broken); err != nil {
		return err
	}
	if _, err := d.output(ctx, 1, "world", "wait", "broken", "--for", "completed", "--timeout", "30s"); err != nil {
		return err
	}
	out, err := d.output(ctx, 0, "explain", "broken")
	if err != nil {
		return err
	}
	indent(out)
	if !regexp.MustCompile(`(?s)rank 2 on machine-[ab] exited with code 17\s.*shard 2 is corrupt`).MatchString(out) {
		return errors.New("explain does not name the rank, its machine, its exit code and its last output")
	}
	asked := 0
	for _, log := range d.logs("*", "broken") {
		asked += strings.Count(log, "asked\n")
	}
	if asked != 3 {
		return fmt.Errorf("%d of the 3 other ranks were asked to end", asked)
	}
	d.say("the other 3 ranks were asked to end, and have ended")
	return nil
}

var (
	trainStart   = regexp.MustCompile(`rank 0 of 4 starts after step \d+`)
	trainProcess = regexp.MustCompile(`rank 1 of 4 starts after step \d+ as process (\d+)`)
)

// heal kills a rank of a training. All ranks start again, and continue from the last checkpoint.
func (d *demo) heal(ctx context.Context) error {
	if err := d.command(ctx, "world", "create", "train", "--procs", "4", "--procs-per-host", "2", "--restart", "all", "--backoff", "0s", "--",
		d.train, "-steps", "200", "-every", "20", "-pause", "20ms", "-checkpoint", filepath.Join(d.Dir, "checkpoint.json")); err != nil {
		return err
	}
	if err := d.Await(ctx, "a checkpoint", func(context.Context) (bool, error) {
		return strings.Contains(strings.Join(d.logs("*", "train"), ""), "saved step"), nil
	}); err != nil {
		return err
	}
	found := trainProcess.FindStringSubmatch(strings.Join(d.logs("*", "train"), ""))
	if found == nil {
		return errors.New("rank 1 has not printed its process id")
	}
	pid, err := strconv.Atoi(found[1])
	if err != nil {
		return err
	}
	d.say("$ kill -9 %d    # rank 1", pid)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return err
	}
	var starts []string // of rank 0
	if err := d.Await(ctx, "the next start", func(context.Context) (bool, error) {
		starts = trainStart.FindAllString(strings.Join(d.logs("*", "train"), ""), -1)
		return len(starts) == 2, nil
	}); err != nil {
		return err
	}
	d.say("all ranks run again: %s", starts[1])
	out, err := d.output(ctx, 0, "explain", "train")
	if err != nil {
		return err
	}
	indent(out)
	if !strings.Contains(out, "rank 1 on machine-a was ended by SIGKILL") {
		return errors.New("explain does not name the rank that was killed")
	}
	return d.command(ctx, "world", "wait", "train", "--for", "completed", "--timeout", "60s")
}

// family starts a daemon that leaves its session and ignores signals. Both print their process ids.
const family = `echo $$
setsid sh -c 'trap "" TERM HUP INT; echo $$; while :; do sleep 1000; done' &
wait`

// killAgent kills the agent of machine-b. Its programs go on, and the next agent has them. Then the
// machine is drained, which ends them and their daemons.
func (d *demo) killAgent(ctx context.Context) error {
	if err := d.command(ctx, "world", "create", "family", "--procs", "4", "--procs-per-host", "2", "--", "sh", "-c", family); err != nil {
		return err
	}
	var processes []string
	if err := d.Await(ctx, "two processes of each rank", func(context.Context) (bool, error) {
		processes = strings.Fields(strings.Join(d.logs("*", "family"), " "))
		return len(processes) == 8, nil
	}); err != nil {
		return err
	}
	if err := d.command(ctx, "world", "wait", "family", "--for", "live"); err != nil {
		return err
	}
	before, err := d.incarnation(ctx, "machine-b")
	if err != nil {
		return err
	}
	if err := d.b.Kill(); err != nil {
		return err
	}
	if d.b, err = d.startHost("machine-b"); err != nil {
		return err
	}
	if err := d.Await(ctx, "the next agent of machine-b", func(ctx context.Context) (bool, error) {
		now, err := d.incarnation(ctx, "machine-b")
		return now > before, err
	}); err != nil {
		return err
	}
	if slices.ContainsFunc(processes, func(pid string) bool { return !runs(pid) }) {
		return errors.New("a program has ended with the agent of its machine")
	}
	d.say("the agent of machine-b was killed and started again; its 2 ranks and their daemons have not noticed")
	if err := d.command(ctx, "drain", "machine-b", "--yes", "--grace", "1s", "--reason", "it gets a new disk"); err != nil {
		return err
	}
	if err := d.Await(ctx, "the end of all processes", func(context.Context) (bool, error) {
		return !slices.ContainsFunc(processes, runs), nil
	}); err != nil {
		return err
	}
	d.say("all ranks and their daemons are gone")
	if err := d.command(ctx, "hosts"); err != nil {
		return err
	}
	return errors.Join(d.a.Terminate(ctx), d.b.Terminate(ctx))
}

// runs reports whether a process exists and is no zombie.
func runs(pid string) bool {
	number, err := strconv.Atoi(pid)
	return err == nil && local.Runs(number)
}
