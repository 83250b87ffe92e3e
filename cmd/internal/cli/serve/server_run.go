package serve

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
	"muster/cmd/internal/node"
	"muster/raftnode/storage"
)

// run serves as a node until ctx ends.
func (f *serverFlags) run(ctx context.Context, c *base.Globals, log io.Writer) error {
	daemon.SurviveBrokenPipes()
	cfg, err := f.config(c.Version, log, log)
	if err != nil {
		return err
	}
	// Refuse a data directory in the format of an earlier release.
	if warning, err := storage.CheckRelease(f.dataDir); err != nil {
		return err
	} else if warning != "" {
		cfg.Logger.Warn(warning)
	}
	if len(cfg.Join) > 0 {
		if err := checkJoinSecret(c, f.dataDir); err != nil {
			return err
		}
	}
	return node.LocateDamage(f.serve(ctx, c, cfg))
}

// restartProcess runs the server again with the same process id, so that a repair needs no service
// manager. A node that has met damage cannot be closed, since Raft is still waiting for its read.
func restartProcess(systemd *daemon.Systemd) error {
	path, err := os.Executable()
	if err == nil {
		err = daemon.Exec(path, append(os.Environ(), systemd.Variables...))
	}
	if errors.Is(err, daemon.ErrEnding) {
		return nil
	}
	return fmt.Errorf("restart for the repair: %w; start the server again", err)
}

// serve runs a node. If its data is damaged or its disk hangs, it abandons the node without an
// orderly shutdown.
func (f *serverFlags) serve(ctx context.Context, c *base.Globals, cfg node.Config) (err error) {
	hangs := make(chan string, 1)
	cfg.DiskHangs = func(problem string) { hangs <- problem }
	open := storage.Open
	if f.autoRepair {
		open = storage.OpenForRepair
	}
	cfg.Storage, err = open(f.dataDir, f.node, f.logStore)
	if err != nil {
		return err
	}
	damaged := node.WatchDamage(cfg.Storage)
	cfg.Keys, err = nodeKeys(c, cfg.Storage.Identity(), f.dataDir, cfg.Logger)
	if err != nil {
		return errors.Join(err, cfg.Storage.Close())
	}
	cfg.Listener, err = net.Listen("tcp", f.listen)
	if err != nil {
		_ = cfg.Storage.Close()
		return fmt.Errorf("listen: %w; is another server running there?", err)
	}
	daemon.RelaxTimers()
	n, err := node.Start(cfg)
	if err != nil {
		return err
	}
	cfg.Logger.Info("listening", "node", f.node, "address", f.listen, "advertise", cfg.Advertise, "data", f.dataDir, "version", c.Version)
	systemd := daemon.TakeSystemd()
	stopSupervising := systemd.Supervise(ctx, cfg.Logger, n.Summary)
	defer stopSupervising()
	tuneCtx, stopTuning := context.WithCancel(context.Background())
	var tuner sync.WaitGroup
	tuner.Go(func() { daemon.TuneGarbage(tuneCtx, daemon.ServerGarbage) })
	tuner.Go(func() { daemon.ReserveThreads(tuneCtx) })
	defer tuner.Wait()
	defer stopTuning()
	closed := make(chan error, 1)
	stop := context.AfterFunc(ctx, func() {
		cfg.Logger.Info("stopping: transferring leadership and closing connections")
		closeCtx, cancel := context.WithTimeout(context.Background(), node.CloseTimeout)
		defer cancel()
		closed <- n.Close(closeCtx)
	})
	defer stop()
	select {
	case err = <-closed:
		return err
	case err = <-damaged:
		n.Abandon()
		damage, isDamage := errors.AsType[*storage.Damage](err)
		if !isDamage || !f.autoRepair {
			return err
		}
		cfg.Logger.Error("a file is damaged, and the node needs it: restarting for a repair", "damage", damage.Finding())
		return restartProcess(systemd)
	case err = <-n.Reopen():
		n.Abandon()
		if err != nil {
			return err
		}
		return restartProcess(systemd)
	case problem := <-hangs: // possibly during the shutdown
		n.Abandon()
		return base.WithCode(base.ExitDiskHangs, fmt.Errorf(
			"the disk of %s hangs: %s; the other nodes continue; check the disk, then start this node again", f.dataDir, problem))
	}
}
