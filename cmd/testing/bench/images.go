package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/members"
	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/fakegpu"
	"muster/cmd/testing/rig"
	"muster/transport/image"
)

//go:embed images.sh
var imagesScript string

// The rows of the tables.
const (
	withoutImage = "no image"
	withDigest   = "a cached image, by digest"
	withTag      = "a cached image, by tag"
	withCDI      = "a cached image, by tag, with CDI"
	coldPull     = "muster submit --image, to the first line"
	peerPull     = "skopeo copy and umoci unpack"
)

// imagesConfig is for the cost of --image.
type imagesConfig struct {
	rounds, pulls, mebibytes int
	hook                     string

	cluster  *cluster.Cluster
	registry string
	took     timings
	peakMiB  float64 // of the puller
}

func (cfg *imagesConfig) flags() *flag.FlagSet {
	f := flag.NewFlagSet("images", flag.ExitOnError)
	f.IntVar(&cfg.rounds, "rounds", 21, "number of jobs of each kind; the result is the median")
	f.IntVar(&cfg.pulls, "pulls", 3, "number of cold pulls; the result is the median")
	f.IntVar(&cfg.mebibytes, "mebibytes", 1024, "unpacked size of the large image")
	f.StringVar(&cfg.hook, "hook", ".build/tools/nvidia-cdi-hook", "path of NVIDIA's hook")
	return f
}

func (cfg *imagesConfig) run(ctx context.Context) error {
	if min(cfg.rounds, cfg.pulls, cfg.mebibytes) < 1 {
		return errors.New("nothing to measure: -rounds, -pulls and -mebibytes must be positive")
	}
	for _, tool := range []string{"docker-registry", "skopeo", "umoci", "busybox"} {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("%w; install docker-registry, skopeo, umoci and busybox-static", err)
		}
	}
	defaults := []string{"--report-interval", "2s", "--lease", "10s"}
	return onCluster(ctx, 30*time.Minute, defaults, cfg.measure)
}

func (cfg *imagesConfig) measure(ctx context.Context, c *cluster.Cluster, _ *members.Client) (err error) {
	cfg.cluster, cfg.took = c, timings{}
	driver := filepath.Join(c.Dir, "driver")
	hook, err := filepath.Abs(cfg.hook)
	if err := cmp.Or(err, os.Mkdir(driver, 0o755), fakegpu.WriteDriver(driver, hook)); err != nil {
		return err
	}
	if err := cfg.startRegistry(ctx); err != nil {
		return err
	}
	agents, err := startAgents(ctx, c, 1, c.Dir, "--cdi-dir", driver, "--devices", "0")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, agents[0].Terminate(context.WithoutCancel(ctx))) }()
	if err := cfg.measureStarts(ctx); err != nil {
		return err
	}
	return cfg.measurePulls(ctx, agents[0].PID())
}

func (cfg *imagesConfig) startRegistry(ctx context.Context) error {
	addresses, err := scratch.FreeAddresses(1)
	if err != nil {
		return err
	}
	cfg.registry = addresses[0]
	const format = "{version: 0.1, storage: {filesystem: {rootdirectory: %q}}, http: {addr: %q}}"
	dir := filepath.Join(cfg.cluster.Dir, "registry")
	if err := os.WriteFile(dir+".yml", fmt.Appendf(nil, format, dir, cfg.registry), 0o600); err != nil {
		return err
	}
	if _, err := cfg.cluster.Group.Start("registry", exec.Command("docker-registry", "serve", dir+".yml")); err != nil {
		return err
	}
	return cfg.cluster.Await(ctx, "the registry", func(context.Context) (bool, error) {
		connection, err := net.Dial("tcp", cfg.registry)
		return err == nil && connection.Close() == nil, nil
	})
}

// script runs a line with the functions of images.sh.
func (cfg *imagesConfig) script(ctx context.Context, format string, args ...any) error {
	line := fmt.Sprintf(format, args...)
	cmd := exec.CommandContext(ctx, "bash", "-c", imagesScript+line)
	cmd.Dir, cmd.SysProcAttr = cfg.cluster.Dir, local.Attributes()
	cmd.Env = append(os.Environ(), "REGISTRY="+cfg.registry)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, out)
	}
	return nil
}

// submit adds the time until the first line of a job to a row.
func (cfg *imagesConfig) submit(ctx context.Context, row string, flags ...string) error {
	c := cfg.cluster
	args := append([]string{"submit", "--servers", strings.Join(c.Addresses, ","), "--wait"}, flags...)
	cmd := exec.CommandContext(ctx, c.Muster, append(args, "--", "/bin/sh", "-c", "echo started")...)
	var errs bytes.Buffer
	cmd.Dir, cmd.Stderr, cmd.Env = c.Dir, &errs, append(os.Environ(), c.Group.Env...)
	out, err := cmd.StdoutPipe()
	start := time.Now()
	if err := cmp.Or(err, cmd.Start()); err != nil {
		return err
	}
	_, err = bufio.NewReader(out).ReadString('\n')
	cfg.took[row] = append(cfg.took[row], time.Since(start))
	if err := errors.Join(err, cmd.Wait()); err != nil {
		return fmt.Errorf("%s: %w: %s", row, err, &errs)
	}
	return nil
}

// measureStarts alternates between the kinds of job, so that a busy moment affects all of them.
func (cfg *imagesConfig) measureStarts(ctx context.Context) error {
	if err := cfg.script(ctx, "build_small; push small"); err != nil {
		return err
	}
	name := cfg.registry + "/bench:small"
	pinned, err := image.Pin(ctx, name)
	if err := cmp.Or(err, cfg.submit(ctx, "the pull", "--image", name)); err != nil {
		return err
	}
	kinds := []struct {
		row, aim string
		flags    []string
	}{
		{withoutImage, "-", nil},
		{withDigest, "30", []string{"--image", name + "@" + pinned.Image.Digest}},
		{withTag, "30", []string{"--image", name}},
		{withCDI, "100", []string{"--image", name, "--gpus", "1"}},
	}
	for range cfg.rounds {
		for _, kind := range kinds {
			const cleanUp = 300 * time.Millisecond // of the previous job
			if err := cmp.Or(load.Sleep(ctx, cleanUp), cfg.submit(ctx, kind.row, kind.flags...)); err != nil {
				return err
			}
		}
	}
	table := [][]string{{"", "first line, ms", "later, ms", "aim"}}
	for _, kind := range kinds {
		took := cfg.took.milliseconds(kind.row)
		later := took - cfg.took.milliseconds(withoutImage)
		table = append(table, []string{kind.row, rig.Number(took), rig.Number(later), kind.aim})
	}
	rig.Table(os.Stdout, table)
	return nil
}

func (cfg *imagesConfig) measurePulls(ctx context.Context, agent int) error {
	if err := cfg.script(ctx, "grow %d %q", cfg.mebibytes, cfg.cluster.Muster); err != nil {
		return err
	}
	for tag := range cfg.pulls {
		if err := cfg.script(ctx, "push %d; sync -f .", tag); err != nil {
			return err
		}
		watching, stop := context.WithCancel(ctx)
		peak := make(chan float64)
		go func() { peak <- peakOfPuller(watching, agent) }()
		err := cfg.submit(ctx, coldPull, "--image", fmt.Sprint(cfg.registry, "/bench:", tag))
		stop()
		cfg.peakMiB = max(cfg.peakMiB, <-peak)
		if err := cmp.Or(err, cfg.script(ctx, "sync -f .")); err != nil {
			return err
		}
		start := time.Now()
		if err := cfg.script(ctx, "copy_and_unpack %d", tag); err != nil {
			return err
		}
		cfg.took[peerPull] = append(cfg.took[peerPull], time.Since(start))
	}
	own, peer := cfg.took.milliseconds(coldPull), cfg.took.milliseconds(peerPull)
	fmt.Println()
	rig.Table(os.Stdout, [][]string{
		{fmt.Sprintf("a cold pull of %d MiB", cfg.mebibytes), "ms"},
		{coldPull, rig.Number(own)},
		{peerPull, rig.Number(peer)},
	})
	fmt.Printf("\nThe ratio is %.2f, and the aim is 1.2. The puller's peak memory was %.0f MiB.\n",
		own/peer, cfg.peakMiB)
	return nil
}

// peakOfPuller samples the memory of an agent's puller until ctx ends, in MiB.
func peakOfPuller(ctx context.Context, agent int) (peak float64) {
	puller := 0
	for load.Sleep(ctx, 50*time.Millisecond) == nil {
		if puller == 0 {
			puller = findPuller(agent)
		}
		peak = max(peak, rig.MemoryMiB(puller, "VmHWM"))
	}
	return peak
}

func findPuller(agent int) int {
	processes, _ := os.ReadDir("/proc")
	for _, process := range processes {
		pid, err := strconv.Atoi(process.Name())
		if err != nil || local.Parent(pid) != agent {
			continue
		}
		if command, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); string(command) == "muster-pull\x00" {
			return pid
		}
	}
	return 0
}
