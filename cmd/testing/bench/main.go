package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"time"

	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/bench/flood"
	"muster/cmd/testing/rig"
)

// The binaries that the Makefile builds, seen from the top of the tree.
const muster, etcd = "./muster", ".build/etcd"

func main() {
	if len(os.Args) == 2 && os.Args[1] == rackCommand {
		rig.Main(rackCommand, serveRack)
		return
	}
	if len(os.Args) == 2 && os.Args[1] == flood.Command {
		rig.Main(flood.Command, func(ctx context.Context) error { return flood.Serve(ctx, connectFlood) })
		return
	}
	var overload overloadConfig
	var large stormConfig
	var w ways
	var backup backupConfig
	var c compareConfig
	var s scaleConfig
	compare := flag.NewFlagSet("compare", flag.ExitOnError)
	compare.IntVar(&c.rounds, "rounds", 3, "number of rounds; the result is the median")
	compare.DurationVar(&c.duration, "duration", 5*time.Second, "duration of each measurement")
	compare.StringVar(&c.only, "only", "", "regular expression for the loads to measure, such as 'joins, boltdb$|etcd grant$'")
	failover := flag.NewFlagSet("failover", flag.ExitOnError)
	percent := failover.Int("percent", 100, "percentage of the trials")
	healing := flag.NewFlagSet("heal", flag.ExitOnError)
	healPercent := healing.Int("percent", 100, "percentage of the rounds")
	healOnly := healing.String("only", "", "measure only these figures: their names in the last line, separated by commas")
	scale := flag.NewFlagSet("scale", flag.ExitOnError)
	scale.StringVar(&s.sizes, "procs", "1000,10000,100000,1000000", "sizes of the fleets")
	scale.IntVar(&s.sessions, "sessions", 100, "number of sessions that report for a fleet")
	scale.DurationVar(&s.interval, "interval", 10*time.Second, "report interval")
	scale.DurationVar(&s.lease, "lease", 30*time.Second, "lease of the procs")
	scale.DurationVar(&s.duration, "duration", time.Minute, "how long each fleet reports")
	scale.Float64Var(&s.die, "die", 0.01, "share of the procs that die half way")
	scale.Int64Var(&s.snapshotBytes, "snapshot-bytes", 64<<20, "log between two snapshots")
	var h hostsConfig
	hosts := flag.NewFlagSet("hosts", flag.ExitOnError)
	hosts.IntVar(&h.hosts, "hosts", 15_625, "number of simulated hosts")
	hosts.IntVar(&h.slots, "slots", 64, "ranks on each")
	hosts.IntVar(&h.connections, "connections", 25, "connections that the hosts share")
	hosts.DurationVar(&h.interval, "interval", 10*time.Second, "report interval")
	hosts.DurationVar(&h.lease, "lease", 30*time.Second, "lease of the hosts")
	hosts.DurationVar(&h.duration, "duration", 610*time.Second, "how long the pool is measured; servers collect garbage at least every ten minutes")
	hosts.IntVar(&h.changes, "changes", 20_000, "hosts that join or leave while worlds wait")
	hosts.IntVar(&h.starts, "starts", 20, "worlds that real agents start")
	hosts.StringVar(&h.binary, "binary", muster, "the binary of the pool's servers")
	hosts.BoolVar(&h.restart, "restart", false, "also restart all ranks at once")
	var v savesConfig
	saves := flag.NewFlagSet("saves", flag.ExitOnError)
	saves.IntVar(&v.procs, "procs", 1_000_000, "size of the state")
	saves.IntVar(&v.saves, "saves", 5, "number of measured saves")
	saves.BoolVar(&v.awake, "awake", true, "keep the processors from sleeping, since a virtual one may wake up late")
	saves.StringVar(&v.dir, "dir", "", "directory for the saves (default: on the disk of the logs)")
	saves.DurationVar(&v.every, "every", 15*time.Second, "interval of the saves")
	var q schedulerConfig
	u := uploadConfig{}
	uploading := flag.NewFlagSet("upload", flag.ExitOnError)
	uploading.IntVar(&u.rounds, "rounds", 10, "submits of each kind with small files")
	uploading.IntVar(&u.files, "files", 1000, "number of small files")
	uploading.Int64Var(&u.bytes, "bytes", 200<<20, "size of the large upload")
	var j jobsConfig
	jobs := j.flags()
	var r releaseConfig
	var b sbatchConfig
	var i imagesConfig
	var g goodputConfig
	soaking := flag.NewFlagSet("soak", flag.ExitOnError)
	soakFor := soaking.Duration("duration", 10*time.Minute, "duration of the load")

	commands := map[string]struct {
		flags *flag.FlagSet
		run   func(context.Context) error
	}{
		"backup":    {backup.flags(), backup.run},
		"compare":   {compare, c.run},
		"failover":  {failover, func(ctx context.Context) error { return failovers(ctx, *percent) }},
		"goodput":   {g.flags(), g.run},
		"heal":      {healing, func(ctx context.Context) error { return measureHealing(ctx, *healPercent, *healOnly) }},
		"hosts":     {hosts, h.run},
		"images":    {i.flags(), i.run},
		"jobs":      {jobs, j.run},
		"overload":  {overload.flags(), overload.run},
		"release":   {r.flags(), r.run},
		"saves":     {saves, v.run},
		"sbatch":    {b.flags(), b.run},
		"scale":     {scale, s.run},
		"scheduler": {q.flags(), q.run},
		"soak":      {soaking, func(ctx context.Context) error { return soak(ctx, *soakFor) }},
		"storm":     {large.flags(), large.run},
		"upload":    {uploading, u.run},
		"ways":      {w.flags(), w.run},
	}
	if len(os.Args) < 2 || commands[os.Args[1]].run == nil {
		fmt.Fprintln(os.Stderr, "usage: bench backup|compare|failover|goodput|heal|hosts|images|jobs|overload|release|saves|sbatch|scale|scheduler|soak|storm|upload|ways [flags]")
		os.Exit(2)
	}
	command := commands[os.Args[1]]
	_ = command.flags.Parse(os.Args[2:]) // it exits after an error
	rig.Main("bench", command.run)
}

// runJSON runs a program and decodes the JSON that it prints.
func runJSON(ctx context.Context, into any, program string, args ...string) error {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = local.Patience
	cmd.Stderr = os.Stderr
	out, failed := cmd.Output()
	if err := json.Unmarshal(out, into); err != nil {
		return fmt.Errorf("%v: %w", cmd.Args, errors.Join(failed, err))
	}
	return nil // a bad result is part of the output
}
