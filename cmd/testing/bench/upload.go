package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/rig"
)

const (
	// otherCopies are the copies of an upload beside those of the servers: the submitter's archive,
	// the host's archive, and the files that it unpacks.
	otherCopies = 3
	// syncedWithin is the time after which an agent has synced a new copy.
	syncedWithin = 15 * time.Second
)

// uploadConfig is for the measurement of `muster submit --upload`.
type uploadConfig struct {
	rounds, files int
	bytes         int64
}

func (cfg *uploadConfig) run(ctx context.Context) error {
	return onCluster(ctx, 10*time.Minute, nil, func(ctx context.Context, c *cluster.Cluster, m *members.Client) error {
		agents, err := startAgents(ctx, c, 1, c.Dir)
		if err != nil {
			return err
		}
		if err := cfg.measureSmall(ctx, c); err != nil {
			return err
		}
		return cfg.measureLarge(ctx, c, m, agents[0].PID())
	})
}

// measureSmall submits a directory of source files after an edit, and again without one.
func (cfg *uploadConfig) measureSmall(ctx context.Context, c *cluster.Cluster) error {
	dir := filepath.Join(c.Dir, "small")
	write := func(i int) error {
		path, text := filepath.Join(dir, fmt.Sprint("package", i%50), fmt.Sprint("module", i, ".py")), ""
		for range 50 {
			text += fmt.Sprintf("    value = compute(%q)\n", rand.Text()[:16])
		}
		return cmp.Or(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600))
	}
	for i := range cfg.files {
		if err := write(i); err != nil {
			return err
		}
	}
	rows := [][]string{{fmt.Sprint(cfg.files, " FILES"), "FIRST LINE", "FIRST LINE"}, {"", "p50 ms", "max ms"}}
	for _, kind := range []string{"edited", "unchanged"} {
		var samples []time.Duration
		for range cfg.rounds {
			err := load.Sleep(ctx, idleTime)
			if kind == "edited" {
				err = cmp.Or(err, write(0))
			}
			took, failed := submitUpload(ctx, c, dir, func(int) {})
			if err := cmp.Or(err, failed); err != nil {
				return err
			}
			samples = append(samples, took)
		}
		summary := load.Summarize(samples)
		rows = append(rows, []string{kind, rig.Number(summary.P50), rig.Number(summary.Max)})
	}
	rig.Table(os.Stdout, rows)
	return nil
}

// measureLarge submits a file that does not compress. Joins stand for heartbeats meanwhile: both
// are entries of the log, and joins can be timed one by one.
func (cfg *uploadConfig) measureLarge(ctx context.Context, c *cluster.Cluster, m *members.Client, agent int) error {
	dir := filepath.Join(c.Dir, "large")
	if err := writeRandom(dir, cfg.bytes); err != nil {
		return err
	}
	world, err := m.NewWorld(ctx, time.Minute, 10*time.Minute)
	if err != nil {
		return err
	}
	writes := &load.Repeater{Pause: 20 * time.Millisecond}
	writing, stop := context.WithCancel(ctx)
	defer stop()
	go writes.Run(writing, func(ctx context.Context, n int) bool {
		_, err := m.Join(ctx, world, n)
		return err == nil
	})
	idle := load.Span{Start: time.Now()}
	if err := load.Sleep(ctx, idleTime); err != nil {
		return err
	}
	names, pids := []string{"agent"}, []int{agent}
	for _, s := range c.Servers {
		names, pids = append(names, s.Name), append(pids, s.Process.PID())
	}
	var memory [][]string
	var before []float64
	for _, pid := range pids {
		before = append(before, rig.MemoryMiB(pid, "VmRSS"))
	}
	idle.End = time.Now()
	took, err := submitUpload(ctx, c, dir, func(pid int) {
		memory = [][]string{{"PROCESS", "BEFORE", "PEAK"}, {"", "MiB", "MiB"}, {"submit", "", rig.Number(rig.MemoryMiB(pid, "VmHWM"))}}
	})
	if err := cmp.Or(err, writes.Flow(ctx, time.Now().Add(syncedWithin))); err != nil {
		return err
	}
	stop()
	afterwards := latencies(writes, load.Span{Start: idle.End.Add(took), End: time.Now()})
	copies := len(c.Servers) + otherCopies
	floor, err := copyAndSync(ctx, filepath.Join(dir, "weights"), copies)
	if err != nil {
		return err
	}
	for i, pid := range pids {
		memory = append(memory, []string{names[i], rig.Number(before[i]), rig.Number(rig.MemoryMiB(pid, "VmHWM"))})
	}
	during, without := latencies(writes, load.Span{Start: idle.End, End: idle.End.Add(took)}), latencies(writes, idle)
	fmt.Printf("\n%d MiB: the first line after %v. A cp and sync of each of its %d copies took %v: the ratio is %.2f.\n\n",
		cfg.bytes>>20, took.Round(time.Millisecond), copies, floor.Round(time.Millisecond), took.Seconds()/floor.Seconds())
	row := func(name string, s load.Summary) []string {
		return []string{name, rig.Number(s.P50), rig.Number(s.P99), rig.Number(s.Max)}
	}
	rig.Table(os.Stdout, [][]string{
		{"OTHER WRITES", "p50 ms", "p99 ms", "max ms"},
		row("before", without), row("until the first line", during), row("while the host syncs", afterwards),
	})
	fmt.Println()
	rig.Table(os.Stdout, memory)
	return nil
}

// copyAndSync returns the time for some durable copies of a file, one after the other.
func copyAndSync(ctx context.Context, path string, copies int) (time.Duration, error) {
	start := time.Now()
	for i := range copies {
		cmd := exec.CommandContext(ctx, "sh", "-c", `cp --reflink=never "$0" "$1" && sync "$1"`, path, fmt.Sprint(path, i))
		if out, err := cmd.CombinedOutput(); err != nil {
			return 0, fmt.Errorf("cp and sync: %w: %s", err, out)
		}
	}
	return time.Since(start), nil
}

func writeRandom(dir string, size int64) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	file, err := os.Create(filepath.Join(dir, "weights"))
	if err != nil {
		return err
	}
	_, err = io.CopyN(file, rand.Reader, size)
	return errors.Join(err, file.Sync(), file.Close())
}

// submitUpload returns the time until `submit --wait` shows the first line of its program. It calls
// atLine then, while that command still runs.
func submitUpload(ctx context.Context, c *cluster.Cluster, dir string, atLine func(pid int)) (time.Duration, error) {
	cmd := exec.CommandContext(ctx, c.Muster, "submit", "--servers", strings.Join(c.Addresses, ","), "--wait", "--upload", dir,
		"--", "sh", "-c", "echo started; sleep 1")
	var errs bytes.Buffer
	cmd.Stderr, cmd.Env = &errs, append(cmd.Environ(), c.Group.Env...)
	out, err := cmd.StdoutPipe()
	start := time.Now()
	if err := cmp.Or(err, cmd.Start()); err != nil {
		return 0, err
	}
	_, err = bufio.NewReader(out).ReadString('\n')
	took := time.Since(start)
	atLine(cmd.Process.Pid)
	if err := errors.Join(err, cmd.Wait()); err != nil {
		return 0, fmt.Errorf("submit: %w: %s", err, &errs)
	}
	return took, nil
}
