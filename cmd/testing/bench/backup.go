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

// backupConfig is for the measurement of a backup with 1 GiB of environments.
type backupConfig struct {
	procs int
	store string
}

func (cfg *backupConfig) flags() *flag.FlagSet {
	flags := flag.NewFlagSet("backup", flag.ExitOnError)
	flags.IntVar(&cfg.procs, "procs", 200_000, "members beside the 1 GiB of environments")
	flags.StringVar(&cfg.store, "log-store", "boltdb", "log store of the servers")
	return flags
}

func (cfg *backupConfig) run(ctx context.Context) error {
	return cluster.Run(ctx, muster, time.Hour, func(ctx context.Context, c *cluster.Cluster) error {
		small, err := cfg.smallState(c.Root().Keys.Current().Fingerprint())
		if err != nil {
			return err
		}
		file := filepath.Join(c.Dir, "backup.state")
		if err := writeInflated(file, small); err != nil {
			return err
		}
		c.Flags = []string{"--log-store", cfg.store, "--await-restore"}
		if err := c.Start(ctx); err != nil {
			return err
		}
		return measureBackup(ctx, c, file)
	})
}

// smallState returns a state file with the members and the queued jobs, whose environments have one
// byte each. Submitting them at full size would take longer than all measurements.
func (cfg *backupConfig) smallState(fingerprint string) ([]byte, error) {
	const jobs = (1 << 30) / fsm.MaxEnvironment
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
func measureBackup(ctx context.Context, c *cluster.Cluster, file string) error {
	command := func(name string, args ...string) func(context.Context) error {
		return func(ctx context.Context) error { return measureCommand(ctx, c, name, args) }
	}
	crash := func(context.Context) (err error) {
		for _, s := range c.Servers {
			err = errors.Join(err, s.Process.Kill())
		}
		return err
	}
	for _, step := range []func(context.Context) error{
		command("restore, new cluster", "state", "restore", file, "--yes"),
		c.AwaitHealthy,
		command("save", "state", "save", file),
		command("verify", "state", "verify", file),
		command("plan", "state", "restore", file, "--plan"),
		command("restore, same cluster", "state", "restore", file, "--yes"),
		c.AwaitHealthy, crash,
		command("recover", "server", "recover", "--data-dir", c.Servers[0].Dir),
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// measureCommand prints a command's duration and peak resident memory, and the peak of any one
// server meanwhile. The peaks omit mapped files, such as the log, which the kernel can reclaim.
func measureCommand(ctx context.Context, c *cluster.Cluster, name string, args []string) error {
	cmd := exec.CommandContext(ctx, c.Muster, append(args, "--servers", strings.Join(c.Addresses, ","))...)
	var out strings.Builder
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), c.Env...), &out, os.Stderr
	began := time.Now()
	ended := make(chan error)
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { ended <- cmd.Wait() }()
	var commandKiB, serverKiB int64
	for {
		select {
		case <-time.After(50 * time.Millisecond):
			commandKiB = max(commandKiB, anonymousKiB(cmd.Process.Pid))
			for _, s := range c.Servers {
				serverKiB = max(serverKiB, anonymousKiB(s.Process.PID()))
			}
		case err := <-ended:
			if err != nil {
				return fmt.Errorf("%s: %w: %.1000s", name, err, &out)
			}
			firstLine, _, _ := strings.Cut(out.String(), "\n")
			fmt.Printf("%-22s %6s s, command %5d MiB, server %5d MiB: %s\n", name, rig.Number(time.Since(began).Seconds()),
				commandKiB>>10, serverKiB>>10, firstLine)
			return nil
		}
	}
}

// anonymousKiB returns the resident memory of a process without mapped files; 0 if it has ended.
func anonymousKiB(pid int) (kib int64) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	_, _ = fmt.Sscan(rest, &kib)
	return kib
}
