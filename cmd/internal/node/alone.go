package node

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/rpcstatus"
)

// RestoreAlone writes state into the new cfg.Storage. To do so, it runs a single node on loopback,
// restores the state through the API, and kills the node. It closes the storage.
func RestoreAlone(ctx context.Context, cfg Config, state *fsm.State) (err error) {
	var file bytes.Buffer
	frozen, err := state.Freeze()
	if err == nil {
		_, err = frozen.WriteTo(&file)
	}
	if err == nil {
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
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute+time.Duration(file.Len()/slowestRate)*time.Second)
	defer cancel()
	defer func() { err = errors.Join(err, n.Kill(ctx)) }() // at once, so that no lease runs out
	muster, err := client.New(client.Config{Servers: []string{cfg.Advertise}, Keys: cfg.Keys, Insecure: cfg.Keys == nil})
	if err != nil {
		return err
	}
	defer muster.Close()
	stateFingerprint := state.Security().GetFingerprint()
	if cfg.Keys != nil && cfg.Keys.Find(stateFingerprint) == nil { // The new node does not trust the state's secret yet.
		if err := n.repeatRotation(ctx, muster.Cluster(), stateFingerprint); err != nil {
			return err
		}
	}
	const adopt = true // The state is that of another cluster.
	_, err = muster.Cluster().RestoreState(ctx, bytes.NewReader(file.Bytes()), adopt)
	return err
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
