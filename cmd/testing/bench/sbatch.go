package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/rig"
)

//go:embed sbatch.sh
var sbatchScript string

const sbatchLimit = 10 * time.Minute

// sbatchConfig is for the speed of Slurm's commands.
type sbatchConfig struct {
	rounds, megabytes, jobs int

	ofMuster, ofSlurm timings
	// The servers have read so many bytes during the job that prints, and during the idle one.
	printingTraffic, idleTraffic int64
}

func (cfg *sbatchConfig) flags() *flag.FlagSet {
	f := flag.NewFlagSet("sbatch", flag.ExitOnError)
	f.IntVar(&cfg.rounds, "rounds", 15, "number of calls of each command; the result is the median")
	f.IntVar(&cfg.megabytes, "megabytes", 100, "output of the step that prints")
	f.IntVar(&cfg.jobs, "jobs", 10_000, "number of jobs that squeue lists")
	return f
}

// timings has the durations that sbatch.sh has printed, by their names.
type timings map[string][]time.Duration

func (t timings) read(cmd *exec.Cmd) error {
	out, err := cmd.Output()
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(out)) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		took, err := time.ParseDuration(text)
		if err != nil {
			return fmt.Errorf("the script has printed %q: %w", line, err)
		}
		t[name] = append(t[name], took)
	}
	return nil
}

// milliseconds returns a median; 0 if nothing was measured.
func (t timings) milliseconds(name string) float64 { return load.Summarize(t[name]).P50 }

func (cfg *sbatchConfig) run(ctx context.Context) error {
	if min(cfg.rounds, cfg.megabytes, cfg.jobs) < 1 {
		return errors.New("nothing to measure: -rounds, -megabytes and -jobs must be positive")
	}
	cfg.ofMuster, cfg.ofSlurm = timings{}, timings{}
	defaults := []string{"--report-interval", "2s", "--lease", "10s"}
	if err := onCluster(ctx, sbatchLimit, defaults, cfg.measureMuster); err != nil {
		return err
	}
	if err := checkSlurm(); err != nil {
		fmt.Fprintln(os.Stderr, "Slurm is left out:", err)
	} else if err := local.Run(ctx, sbatchLimit, cfg.measureSlurm); err != nil {
		return fmt.Errorf("under Slurm: %w", err)
	}
	cfg.print()
	return nil
}

// shortCommands and printingStep are lines for sbatch.sh.
func (cfg *sbatchConfig) shortCommands() string {
	return fmt.Sprintf("one_line %d; empty_step %[1]d; lone_step %[1]d\n", cfg.rounds)
}

func (cfg *sbatchConfig) printingStep() string {
	return fmt.Sprintln("printing_step", cfg.megabytes*1e6)
}

func (cfg *sbatchConfig) measureSlurm(ctx context.Context, g *local.Group) error {
	return cfg.ofSlurm.read(underSlurm(ctx, g.Dir, cfg.rounds, sbatchScript+cfg.shortCommands()+cfg.printingStep()))
}

func (cfg *sbatchConfig) measureMuster(ctx context.Context, c *cluster.Cluster, m *members.Client) (err error) {
	var names []string
	for i := range jobHosts { // a job looks up the names of its hosts, and these need no name server
		names = append(names, fmt.Sprint("127.0.0.", i+1))
	}
	agents, err := startNamedAgents(ctx, c, names, c.Dir, fmt.Sprint("--slots=", jobSlots), fmt.Sprint("--cpus=", jobSlots))
	for _, agent := range agents {
		defer func() { err = errors.Join(err, agent.Terminate(context.WithoutCancel(ctx))) }()
	}
	if err != nil {
		return err
	}
	links := filepath.Join(c.Dir, "bin")
	if out, err := exec.CommandContext(ctx, c.Muster, "links", links).CombinedOutput(); err != nil {
		return fmt.Errorf("muster links: %w: %s", err, out)
	}
	// measure runs a line, and returns how many bytes the servers have read meanwhile.
	measure := func(line string) (traffic int64, _ error) {
		cmd := exec.CommandContext(ctx, "bash", "-c", sbatchScript+line)
		cmd.Dir, cmd.Stderr, cmd.SysProcAttr = c.Dir, os.Stderr, local.Attributes()
		cmd.Env = append([]string{
			"PATH=" + links + ":" + os.Getenv("PATH"), "HOME=" + c.Dir, "MUSTER_SERVERS=" + strings.Join(c.Addresses, ","), fmt.Sprint("HOSTS=", jobHosts),
		}, c.Env...)
		before, errBefore := bytesRead(c)
		err := cfg.ofMuster.read(cmd)
		after, errAfter := bytesRead(c)
		return after - before, errors.Join(err, errBefore, errAfter)
	}
	if _, err = measure(cfg.shortCommands()); err != nil {
		return err
	}
	if cfg.printingTraffic, err = measure(cfg.printingStep()); err != nil {
		return err
	}
	if cfg.idleTraffic, err = measure(fmt.Sprintf("idle_step %.3f", cfg.ofMuster["printing"][0].Seconds())); err != nil {
		return err
	}
	// These jobs come from the SDK, since so many calls of sbatch would take minutes.
	if _, err = runWorlds(ctx, m.Cluster, batch{jobs: cfg.jobs, file: os.DevNull, more: "exec sleep 1000"}); err != nil {
		return err
	}
	_, err = measure(fmt.Sprintln("listing", cfg.rounds, cfg.jobs))
	return err
}

// bytesRead returns what all servers have read from sockets and files, also from each other.
func bytesRead(c *cluster.Cluster) (total int64, _ error) {
	for _, s := range c.Servers {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", s.Process.PID()))
		var n int64
		if err == nil {
			_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
		}
		if err != nil {
			return 0, fmt.Errorf("count the bytes of %s: %w", s.Name, err)
		}
		total += n
	}
	return total, nil
}

func (cfg *sbatchConfig) print() {
	table := [][]string{{"", "Muster, ms", "Slurm, ms", "ratio", "aim"}}
	for _, row := range []struct{ name, title, aim string }{
		{"sbatch", "sbatch --wait of one line", "a ratio of 0.5"},
		{"srun", fmt.Sprintf("srun true on %d nodes", jobHosts), "a ratio of 0.5"},
		{"alone", "srun true without a job", "a ratio of 0.5"},
		{"printing", fmt.Sprintf("a step that prints %d MB", cfg.megabytes), "-"},
		{"squeue", fmt.Sprintf("squeue with %d jobs", cfg.jobs), "200 ms"},
	} {
		own, peer, ratio := cfg.ofMuster.milliseconds(row.name), cfg.ofSlurm.milliseconds(row.name), 0.0
		if peer > 0 {
			ratio = own / peer
		}
		table = append(table, []string{row.title, rig.Number(own), rig.Number(peer), rig.Number(ratio), row.aim})
	}
	rig.Table(os.Stdout, table)
	fmt.Printf("\nThe step printed %s MB/s. The servers read %d kB during its job, and %d kB during one with an idle step of that length.\n",
		rig.Number(float64(cfg.megabytes)/cfg.ofMuster["printing"][0].Seconds()), cfg.printingTraffic/1000, cfg.idleTraffic/1000)
}
