package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/members"
	"muster/cmd/testing/rig"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	jobHosts, jobSlots = 4, 16
	// jobSubmitters is the number of callers that submit single jobs at the same time.
	jobSubmitters = 16
	jobsLimit     = 30 * time.Minute
)

// jobsConfig is for the rate of one-line jobs.
type jobsConfig struct {
	sizes, only  string
	rounds       int
	slurm        int
	more, agents string
	// stateDirs has those of all agents until the end. After a deletion, ext4 without a journal
	// creates files slowly for minutes, so each batch would slow down the next.
	stateDirs string
}

func (cfg *jobsConfig) flags() *flag.FlagSet {
	f := flag.NewFlagSet("jobs", flag.ExitOnError)
	f.StringVar(&cfg.sizes, "jobs", "2000,20000", "numbers of jobs")
	f.IntVar(&cfg.slurm, "slurm", 300, "number of jobs for Slurm; 0 leaves it out")
	f.IntVar(&cfg.rounds, "rounds", 1, "number of rounds; the result is the median")
	f.StringVar(&cfg.only, "only", "", "rows to measure, separated by commas: xargs, array, worlds, slurm-array, slurm-jobs")
	f.StringVar(&cfg.more, "more", "", "further shell commands of each job, such as 'echo done'")
	f.StringVar(&cfg.agents, "agents", "", "further flags of the agents, such as --cgroups=off")
	return f
}

// batch is some jobs. Each is a shell that appends its number to a file, so the benchmark can check
// that it ran exactly once.
type batch struct {
	jobs int
	file string
	more string // further commands of each job
}

// script returns the line of a job. number is a word for the shell.
func (b batch) script(number string) string {
	return fmt.Sprintf("echo %s >>'%s'; %s", number, b.file, b.more)
}

func (b batch) check() error {
	text, err := os.ReadFile(b.file)
	if err != nil {
		return err
	}
	runs := map[string]int{}
	for number := range strings.FieldsSeq(string(text)) {
		runs[number]++
	}
	for i := range b.jobs {
		if n := runs[strconv.Itoa(i)]; n != 1 {
			return fmt.Errorf("job %d of %d has run %d times", i, b.jobs, n)
		}
	}
	return nil
}

// cost is what a batch has taken.
type cost struct {
	took time.Duration // from the first submit until the last end is reported
	// cpu is the processor time of agents and keepers, or that of xargs with its shells.
	cpu time.Duration
}

// launcher runs a batch.
type launcher struct {
	name  string
	sizes []int
	run   func(context.Context, batch) (cost, error)
}

func (cfg *jobsConfig) launchers() ([]launcher, error) {
	var sizes []int
	for text := range strings.SplitSeq(cfg.sizes, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("-jobs %q: give positive numbers, such as 2000,20000", cfg.sizes)
		}
		sizes = append(sizes, n)
	}
	all := []launcher{
		{"xargs", sizes, runXargs}, {"array", sizes, cfg.onPool(muster, runArray)}, {"worlds", sizes, cfg.onPool(muster, runWorlds)},
	}
	if err := checkSlurm(); err != nil && cfg.slurm > 0 {
		fmt.Fprintln(os.Stderr, "Slurm is left out:", err)
	} else if cfg.slurm > 0 {
		for _, mode := range []string{"array", "jobs"} {
			all = append(all, launcher{"slurm-" + mode, []int{cfg.slurm}, runSlurm(mode)})
		}
	}
	isLeftOut := func(l launcher) bool { return cfg.only != "" && !slices.Contains(strings.Split(cfg.only, ","), l.name) }
	return slices.DeleteFunc(all, isLeftOut), nil
}

func (cfg *jobsConfig) run(ctx context.Context) error {
	launchers, err := cfg.launchers()
	if err != nil {
		return err
	}
	if len(launchers) == 0 || cfg.rounds < 1 {
		return errors.New("nothing to measure: check -only and -rounds")
	}
	if cfg.stateDirs, err = os.MkdirTemp("", "muster-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(cfg.stateDirs)
	type row struct {
		name string
		jobs int
	}
	costs := map[row][]cost{}
	for range cfg.rounds {
		for _, l := range launchers {
			for _, jobs := range l.sizes {
				spent, err := cfg.measure(ctx, l, jobs)
				if err != nil {
					return fmt.Errorf("%s: %w", l.name, err)
				}
				fmt.Fprintf(os.Stderr, "%s: %d jobs, %.0f a second\n", l.name, jobs, spent.rate(jobs))
				costs[row{l.name, jobs}] = append(costs[row{l.name, jobs}], spent)
			}
		}
	}
	rateOf := func(name string, jobs int) float64 {
		return median(costs[row{name, jobs}], func(c cost) float64 { return c.rate(jobs) })
	}
	cpuOfJob := func(name string, jobs int) float64 {
		return median(costs[row{name, jobs}], func(c cost) float64 { return c.cpu.Seconds() * 1000 / float64(jobs) })
	}
	table := [][]string{{"", "jobs", "per second", "against xargs", "against the first size", "processor ms", "against xargs"}}
	for _, l := range launchers {
		for _, jobs := range l.sizes {
			rate, cpu := rateOf(l.name, jobs), cpuOfJob(l.name, jobs)
			var rateRatio, cpuRatio float64
			if len(costs[row{"xargs", jobs}]) > 0 {
				rateRatio, cpuRatio = rate/rateOf("xargs", jobs), cpu/cpuOfJob("xargs", jobs)
			}
			ofFirst := rate / rateOf(l.name, l.sizes[0])
			table = append(table, []string{
				l.name, strconv.Itoa(jobs), rig.Number(rate), rig.Number(rateRatio), rig.Number(ofFirst), rig.Number(cpu), rig.Number(cpuRatio),
			})
		}
	}
	rig.Table(os.Stdout, table)
	return nil
}

// rate returns the jobs per second.
func (c cost) rate(jobs int) float64 { return float64(jobs) / c.took.Seconds() }

// measure runs one batch, and checks it.
func (cfg *jobsConfig) measure(ctx context.Context, l launcher, jobs int) (spent cost, err error) {
	err = local.Run(ctx, jobsLimit, func(ctx context.Context, g *local.Group) error {
		b := batch{jobs: jobs, file: filepath.Join(g.Dir, "ran"), more: cfg.more}
		if spent, err = l.run(ctx, b); err != nil {
			return err
		}
		return b.check()
	})
	return spent, err
}

func runXargs(ctx context.Context, b batch) (cost, error) {
	var numbers strings.Builder
	for i := range b.jobs {
		fmt.Fprintln(&numbers, i)
	}
	cmd := exec.CommandContext(ctx, "xargs", "-P", strconv.Itoa(jobHosts*jobSlots), "-n", "1", "sh", "-c", b.script("$0"))
	cmd.Stdin, cmd.Stderr = strings.NewReader(numbers.String()), os.Stderr
	began := time.Now()
	if err := cmd.Run(); err != nil {
		return cost{}, err
	}
	return cost{took: time.Since(began), cpu: cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()}, nil
}

// submitter submits a batch, and returns a function that reports whether all its jobs have ended.
type submitter func(context.Context, *client.Cluster, batch) (ended func() (bool, error), err error)

// onPool gives each batch new servers and agents.
func (cfg *jobsConfig) onPool(binary string, submit submitter) func(context.Context, batch) (cost, error) {
	return func(ctx context.Context, b batch) (spent cost, err error) {
		defaults := []string{"--report-interval", "2s", "--lease", "10s"}
		err = onClusterOf(ctx, binary, jobsLimit, defaults, func(ctx context.Context, c *cluster.Cluster, m *members.Client) error {
			return cfg.withAgents(ctx, c, jobHosts, func(agents []*local.Process) error {
				if err := load.Sleep(ctx, idleTime); err != nil {
					return err
				}
				before, idleCPU := lastEntry(ctx, c), cpuOfHosts(agents)
				if spent.took, err = timeBatch(ctx, m.Cluster, submit, b); err != nil {
					return err
				}
				spent.cpu = cpuOfHosts(agents) - idleCPU
				fmt.Fprintf(os.Stderr, "%.2f log entries for each job\n", float64(lastEntry(ctx, c)-before)/float64(b.jobs))
				return nil
			})
		})
		return spent, err
	}
}

func lastEntry(ctx context.Context, c *cluster.Cluster) (index uint64) {
	for _, node := range c.Nodes(ctx) {
		index = max(index, node.GetCommitIndex())
	}
	return index
}

// withAgents calls do while the pool has its hosts. They then end in order, so that they remove
// their control groups.
func (cfg *jobsConfig) withAgents(ctx context.Context, c *cluster.Cluster, hosts int, do func([]*local.Process) error) (err error) {
	dir := c.Dir
	if cfg.stateDirs != "" {
		dir = filepath.Join(cfg.stateDirs, filepath.Base(c.Dir))
	}
	agents, err := startAgents(ctx, c, hosts, dir, append([]string{"--slots", strconv.Itoa(jobSlots)}, strings.Fields(cfg.agents)...)...)
	for _, agent := range agents {
		defer func() { err = errors.Join(err, agent.Terminate(context.WithoutCancel(ctx))) }()
	}
	if err != nil {
		return err
	}
	return do(agents)
}

func timeBatch(ctx context.Context, c *client.Cluster, submit submitter, b batch) (time.Duration, error) {
	began := time.Now()
	ended, err := submit(ctx, c, b)
	for done := false; err == nil && !done; {
		if err = load.Sleep(ctx, 50*time.Millisecond); err == nil {
			done, err = ended()
		}
	}
	return time.Since(began), err
}

func (b batch) world(name, number string) *musterv1.WorldSpec {
	return &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "sh", Args: []string{"-c", b.script(number)}},
	}
}

func runArray(ctx context.Context, c *client.Cluster, b batch) (func() (bool, error), error) {
	_, err := c.SubmitJob(ctx, &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
		Job: "array", Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: uint32(b.jobs - 1)}}},
		Roles: []*musterv1.RoleSpec{{Name: "task", World: b.world("", "$MUSTER_ARRAY_INDEX")}},
	}})
	return func() (bool, error) {
		read, err := c.Jobs(ctx, &musterv1.JobsRequest{})
		return len(read.GetJobs()) == 0, err
	}, err
}

// runWorlds submits all jobs as fast as the cluster takes them.
func runWorlds(ctx context.Context, c *client.Cluster, b batch) (func() (bool, error), error) {
	var next atomic.Int64
	var all sync.WaitGroup
	errs := make([]error, jobSubmitters)
	for i := range errs {
		all.Go(func() {
			for n := next.Add(1) - 1; n < int64(b.jobs) && errs[i] == nil; n = next.Add(1) - 1 {
				_, errs[i] = c.UpsertWorld(ctx, &musterv1.UpsertWorldRequest{Spec: b.world(fmt.Sprint("job-", n), fmt.Sprint(n))})
			}
		})
	}
	all.Wait()
	return func() (bool, error) {
		read, err := c.View(ctx, &musterv1.ViewRequest{PageSize: 1, OmitProcs: true})
		return len(read.GetWorlds()) == 0, err
	}, errors.Join(errs...)
}
