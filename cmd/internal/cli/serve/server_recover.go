package serve

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/node"
	"muster/cmd/internal/render"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
	"muster/transport/tlsconf"
)

// recoverCluster turns the data directory of a stopped server into that of a cluster of one.
//
// It restores the state in a new cluster, rather than rewriting Raft's configuration. The new id
// keeps the lost servers out if they return. The new epoch makes hosts report what they run, since
// they may have got orders that the survivor never saw.
func recoverCluster(c *base.Globals, cmd *cobra.Command, dir string) error {
	const includeUncommitted = true
	state, recovered, err := node.Recover(dir, includeUncommitted)
	if err != nil {
		return fmt.Errorf("recover the state: %w", err)
	}
	id, kind, err := storage.Describe(dir)
	if err != nil {
		return err
	}
	if err := checkOwner(dir); err != nil {
		return err
	}
	warnOfLoss(cmd, recovered)
	cfg := node.Config{
		Name: id.Name, Dial: node.DialTCP, Version: c.Version, Settings: state.Status().GetSettings(),
		MinFree: -1, // no limit
	}
	if security := state.Security(); security.GetSecured() {
		if err := setRecoveryKeys(c, &cfg, id, dir, security); err != nil {
			return err
		}
	}
	last := lastEventText(state) // before RestoreAlone, which frees the memory of state
	newDir, err := os.MkdirTemp(dir, "recovering-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(newDir)
	cfg.Storage, err = storage.Open(newDir, id.Name, kind)
	if err == nil {
		err = node.RestoreAlone(cmd.Context(), cfg, state)
	}
	if err != nil {
		return fmt.Errorf("create the new cluster: %w; nothing was changed", err)
	}
	backup := filepath.Join(dir, "before-recovery-"+id.ServerID)
	if err := storage.Replace(dir, newDir, backup); err != nil {
		return fmt.Errorf("replace the data in %s: %w", dir, err)
	}
	return c.Printer(cmd).Line(`Node %s is now a cluster of one, with the state after its last log entry, %d.
Its last event: %s
May be lost: later changes, which only the other servers had.
May have been applied: requests that got no answer, in log entries after %d.
The former data is in %s.
Next: start this server, then two others with empty data directories and --join. Never start the lost ones again.`,
		id.Name, recovered.Last, last, recovered.Committed, backup)
}

// setRecoveryKeys gives cfg the one secret with which the recovered cluster starts.
func setRecoveryKeys(
	c *base.Globals, cfg *node.Config, id storage.Identity, dir string, security *musterv1.Security,
) (err error) {
	cfg.Keys, err = nodeKeys(c, id, dir, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	if err := cfg.CheckSecret(id); err != nil {
		return err
	}
	// A new cluster would take the last secret of the file, which may not be in use yet. During a
	// rotation, prefer the previous secret.
	inUse := cmp.Or(cfg.Keys.Find(security.Previous), cfg.Keys.Find(security.Fingerprint))
	if inUse == nil {
		return fmt.Errorf("the cluster has the secret %s: pass it with --secret-file", tlsconf.Short(security.Fingerprint))
	}
	cfg.Keys = tlsconf.NewKeyring(inUse)
	return nil
}

// lastEventText returns the time, the world and the text of the last event of a state.
func lastEventText(state *fsm.State) string {
	events := state.Events(0, 0) // all stored events of all worlds
	if len(events) == 0 {
		return "none"
	}
	e := events[len(events)-1]
	at := time.UnixMilli(e.GetWallMs()).UTC().Format(time.RFC3339)
	return fmt.Sprintf("%s %s %s", at, e.GetWorld(), render.OneLine(e.GetText()))
}
