package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/testing/rig"
	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// backupConfig is for the measurement of a large backup, and the comparison with etcd.
type backupConfig struct {
	mib    int // of environments
	procs  int
	rounds int
	store  string
	binary string
	// serverFlags are further flags of the servers, for tests.
	serverFlags []string
}

func (cfg *backupConfig) flags() *flag.FlagSet {
	flags := flag.NewFlagSet("backup", flag.ExitOnError)
	flags.IntVar(&cfg.mib, "mib", 1024, "size of the environments in MiB, at most 1024")
	flags.IntVar(&cfg.procs, "procs", 200_000, "members beside the environments")
	flags.IntVar(&cfg.rounds, "rounds", 1, "number of rounds; the comparison with etcd is their median")
	flags.StringVar(&cfg.binary, "binary", muster, "the binary of the servers and the commands")
	flags.StringVar(&cfg.store, "log-store", "boltdb", "log store of the servers")
	return flags
}

// run measures Muster and etcd in turn. etcd stores as many bytes as Muster's state file has.
func (cfg *backupConfig) run(ctx context.Context) error {
	if cfg.rounds < 1 {
		return fmt.Errorf("-rounds %d: give at least 1", cfg.rounds)
	}
	ours, theirs := make([]rig.Backup, cfg.rounds), make([]rig.Backup, cfg.rounds)
	for i := range cfg.rounds {
		result, fileBytes, err := cfg.measure(ctx)
		if err != nil {
			return err
		}
		ours[i] = result
		if err := runJSON(ctx, &theirs[i], etcd, "-bytes", fmt.Sprint(fileBytes), "backup"); err != nil {
			return err
		}
	}
	rows := [][]string{{"FIGURE", "MUSTER", "ETCD", "RATIO"}}
	compare := func(name string, figure func(rig.Backup) float64) {
		ratio := medianRatio(ours, theirs, figure)
		rows = append(rows, []string{name, rig.Number(median(ours, figure)), rig.Number(median(theirs, figure)), rig.Number(ratio)})
	}
	compare("save, s", func(b rig.Backup) float64 { return b.SaveSeconds })
	compare("restore into a new cluster, s", func(b rig.Backup) float64 { return b.RestoreSeconds })
	compare("memory of a server with files, MiB", func(b rig.Backup) float64 { return b.ServerMiB })
	fmt.Println()
	rig.Table(os.Stdout, rows)
	return nil
}

// measure runs one round on three new servers.
func (cfg *backupConfig) measure(ctx context.Context) (result rig.Backup, fileBytes int64, err error) {
	err = cluster.Run(ctx, cfg.binary, time.Hour, func(ctx context.Context, c *cluster.Cluster) error {
		small, err := cfg.smallState(c.Root().Keys.Current().Fingerprint())
		if err != nil {
			return err
		}
		file := filepath.Join(c.Dir, "backup.state")
		if err := writeInflated(file, small); err != nil {
			return err
		}
		info, err := os.Stat(file)
		if err != nil {
			return err
		}
		fileBytes = info.Size()
		fmt.Printf("The state file has %d MiB.\n", fileBytes>>20)
		c.Flags = append([]string{"--log-store", cfg.store, "--await-restore"}, cfg.serverFlags...)
		if err := c.Start(ctx); err != nil {
			return err
		}
		result, err = measureBackup(ctx, c, file)
		return err
	})
	return result, fileBytes, err
}

// smallState returns a state file with the members and the queued jobs, whose environments have one
// byte each. Submitting them at full size would take longer than all measurements.
func (cfg *backupConfig) smallState(fingerprint string) ([]byte, error) {
	jobs := cfg.mib << 20 / fsm.MaxEnvironment
	settings := fsm.DefaultSettings()
	t := settings.Timeouts // The members never report.
	t.LeaseNs, t.DeliveryNs, t.StartNs = int64(time.Hour), int64(time.Hour), int64(time.Hour)
	start := fsmtest.TermStart(settings)
	start.Fingerprints = []string{fingerprint}
	m := fsmtest.NewMachine()
	m.StartTerm(start)
	for i := range jobs + cfg.procs {
		unique := fmt.Appendf(nil, "%016d", i)
		c := &musterv1.Command{Caller: &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT}}
		if i < jobs {
			c.Body = &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
				Meta: &musterv1.RequestMeta{Id: unique},
				Spec: &musterv1.WorldSpec{
					World: fmt.Sprint("job", i), Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1,
					Exec:        &musterv1.Exec{Program: "true"},
					Environment: &musterv1.Environment{Id: unique, Sealed: []byte{0}, Fingerprint: fingerprint},
				},
			}}
		} else {
			c.Body = &musterv1.Command_Join{Join: &musterv1.JoinRequest{
				World: "fleet", Rank: uint32(i - jobs), Key: "key", Nonce: unique, Issued: m.State.Number(),
			}}
		}
		if refusal := m.Apply(c)[0].GetRefusal(); refusal != nil {
			return nil, fmt.Errorf("build the state: %s", refusal.Message)
		}
	}
	return fsmtest.Encode(m.State)
}

// writeInflated writes a copy of a state file in which each environment has the greatest size.
func writeInflated(path string, small []byte) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	bodies, header, _ := fsmtest.Records(small)
	ciphertext := make([]byte, fsm.MaxEnvironment)
	err = fsm.WriteFile(file, header, func(write func(*musterv1.Record)) {
		for _, body := range bodies {
			record := &musterv1.Record{}
			_ = proto.Unmarshal(body, record) // It was just encoded.
			if e := record.GetEnvironment(); e != nil {
				_, _ = rand.Read(ciphertext) // never fails
				e.Sealed = ciphertext
			}
			write(record)
		}
	})
	return errors.Join(err, file.Close())
}

// measureBackup restores a file into a new cluster. It then saves the state, restores it into the
// same cluster, and recovers it from one server.
func measureBackup(ctx context.Context, c *cluster.Cluster, file string) (rig.Backup, error) {
	var restore, save commandCost
	command := func(cost *commandCost, name string, args ...string) func(context.Context) error {
		return func(ctx context.Context) error { return cost.measure(ctx, c, name, args) }
	}
	crash := func(context.Context) (err error) {
		for _, s := range c.Servers {
			err = errors.Join(err, s.Process.Kill())
		}
		return err
	}
	for _, step := range []func(context.Context) error{
		command(&restore, "restore, new cluster", "state", "restore", file, "--yes"),
		c.AwaitHealthy,
		func(ctx context.Context) error { return awaitSnapshots(ctx, c) },
		command(&save, "save", "state", "save", file),
		command(new(commandCost), "verify", "state", "verify", file),
		command(new(commandCost), "plan", "state", "restore", file, "--plan"),
		command(new(commandCost), "restore, same cluster", "state", "restore", file, "--yes"),
		c.AwaitHealthy, crash,
		command(new(commandCost), "recover", "server", "recover", "--data-dir", c.Servers[0].Dir),
	} {
		if err := step(ctx); err != nil {
			return rig.Backup{}, err
		}
	}
	return rig.Backup{SaveSeconds: save.seconds, RestoreSeconds: restore.seconds, ServerMiB: restore.server.withFiles}, nil
}

// awaitSnapshots waits until no server has a snapshot due. All servers write one after a large
// restore, and those would compete with the save for the disk.
func awaitSnapshots(ctx context.Context, c *cluster.Cluster) error {
	const snapshotBytes = 64 << 20 // the default of --snapshot-bytes
	for _, url := range c.URLs() {
		for {
			metrics, err := rig.Metrics(ctx, url)
			if err != nil {
				return err
			}
			if metrics["muster_raft_log_since_snapshot_bytes"] < snapshotBytes {
				break
			}
			time.Sleep(200 * time.Millisecond)
		}
	}
	return nil
}

// commandCost is a command's duration and peak memory, and the peak of any one server meanwhile.
type commandCost struct {
	seconds         float64
	command, server peakMemory
}

// peakMemory is the highest resident memory among samples, in MiB. Mapped files, such as the log,
// count separately, since the kernel can reclaim their pages.
type peakMemory struct{ anonymous, withFiles float64 }

func (p *peakMemory) sample(pid int) {
	p.anonymous = max(p.anonymous, rig.MemoryMiB(pid, "RssAnon"))
	p.withFiles = max(p.withFiles, rig.MemoryMiB(pid, "VmRSS"))
}

func (p peakMemory) String() string {
	return fmt.Sprintf("%5.0f MiB (%5.0f with files)", p.anonymous, p.withFiles)
}

// measure runs a command, and prints its cost.
func (cost *commandCost) measure(ctx context.Context, c *cluster.Cluster, name string, args []string) error {
	cmd := exec.CommandContext(ctx, c.Muster, append(args, "--servers", strings.Join(c.Addresses, ","))...)
	var out strings.Builder
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), c.Env...), &out, os.Stderr
	began := time.Now()
	ended := make(chan error)
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case <-time.After(50 * time.Millisecond):
			cost.command.sample(cmd.Process.Pid)
			for _, s := range c.Servers {
				cost.server.sample(s.Process.PID())
			}
		case err := <-ended:
			if err != nil {
				return fmt.Errorf("%s: %w: %.1000s", name, err, &out)
			}
			cost.seconds = time.Since(began).Seconds()
			firstLine, _, _ := strings.Cut(out.String(), "\n")
			fmt.Printf("%-22s %6s s, command %v, server %v: %s\n", name, rig.Number(cost.seconds), cost.command, cost.server, firstLine)
			return nil
		}
	}
}
