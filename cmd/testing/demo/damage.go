package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"muster/cmd/internal/bench/cluster"
)

// damage spoils the log of a stopped server, and waits until the server has repaired itself.
func (d *demo) damage(ctx context.Context) error {
	if err := d.AwaitHealthy(ctx); err != nil {
		return err
	}
	s := d.Servers[cluster.Size-1]
	former := d.Nodes(ctx)[s.Name].GetServerId()
	if err := s.Process.Terminate(ctx); err != nil {
		return err
	}
	path := filepath.Join(s.Dir, "raft.db")
	log, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := os.WriteFile(path, bytes.ReplaceAll(log, []byte("standby"), []byte("standbx")), 0o600); err != nil {
		return err
	}
	d.say("%s is stopped, and bits of its raft.db are flipped. It starts again with --auto-repair", s.Name)
	s.Flags = append(s.Flags, "--auto-repair")
	began := time.Now()
	if err := d.StartServer(s); err != nil {
		return err
	}
	if err := d.AwaitHealthy(ctx); err != nil {
		return err
	}
	repaired := d.Nodes(ctx)[s.Name].GetServerId()
	if repaired == former {
		return errors.New("the server has not noticed the damage")
	}
	d.say("it has the state from the others, and votes again after %.1f s, as server %s instead of %s",
		time.Since(began).Seconds(), repaired, former)
	return d.command(ctx, "alarm", "list")
}
