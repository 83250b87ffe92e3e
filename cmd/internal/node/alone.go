package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/rpcstatus"
)

// RestoreAlone writes state into the new cfg.Storage. To do so, it runs a single node on loopback,
// restores the state through the API, and kills the node. It closes the storage.
//
// The node builds its own copy of the state. So that only one copy is in memory at a time, the
// state passes through a file, and the caller should not use state after the call.
func RestoreAlone(ctx context.Context, cfg Config, state *fsm.State) (err error) {
	stateFingerprint := state.Security().GetFingerprint()
	file, size, err := saveToScratch(cfg.Storage.Dir(), state)
	if err == nil {
		defer file.Close()
		cfg.Listener, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		return errors.Join(err, cfg.Storage.Close())
	}
	cfg.Advertise = cfg.Listener.Addr().String()
	n, err := Start(cfg)
	if err != nil {
		return err
	}
	const slowestRate = 1 << 20 // bytes per second
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute+time.Duration(size/slowestRate)*time.Second)
	defer cancel()
	defer func() { err = errors.Join(err, n.Kill(ctx)) }() // at once, so that no lease runs out
	muster, err := client.New(client.Config{Servers: []string{cfg.Advertise}, Keys: cfg.Keys, Insecure: cfg.Keys == nil})
	if err != nil {
		return err
	}
	defer muster.Close()
	if cfg.Keys != nil && cfg.Keys.Find(stateFingerprint) == nil { // The new node does not trust the state's secret yet.
		if err := n.repeatRotation(ctx, muster.Cluster(), stateFingerprint); err != nil {
			return err
		}
	}
	const adopt = true // The state is that of another cluster.
	_, err = muster.Cluster().RestoreState(ctx, io.NewSectionReader(file, 0, size), adopt)
	return err
}

// saveToScratch writes a state to a file in dir. The file has no name, so even a crash frees its
// space. The caller must close it.
func saveToScratch(dir string, state *fsm.State) (file *os.File, size int64, err error) {
	frozen, err := state.Freeze()
	if err != nil {
		return nil, 0, err
	}
	file, err = os.CreateTemp(dir, "state-")
	if err != nil {
		return nil, 0, fmt.Errorf("create a temporary state file: %w", err)
	}
	err = os.Remove(file.Name())
	if err == nil {
		size, err = frozen.WriteTo(file)
	}
	if err != nil {
		return nil, 0, errors.Join(err, file.Close())
	}
	return file, size, nil
}

// repeatRotation waits until the node leads, and then rotates the new cluster to the secret with
// the given fingerprint. The old cluster had not finished that rotation.
func (n *Node) repeatRotation(ctx context.Context, cluster *client.Cluster, fingerprint string) error {
	if _, err := cluster.FindLeader(ctx); err != nil {
		return err
	}
	out, err := n.System().Propose(ctx, &musterv1.Command{
		Caller: &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT},
		Body:   &musterv1.Command_Rotate{Rotate: &musterv1.RotateRequest{Fingerprint: fingerprint}},
	})
	return cmp.Or(err, rpcstatus.Error(out.GetRefusal()))
}
