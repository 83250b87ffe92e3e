package inprocess

import (
	"bytes"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/node"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// TestEnvironment_ReachesOnlyHosts: the variables of a submitter are in no log, file or view. They
// outlast a change of the secret, and so do the secret variables of a numbered world.
func TestEnvironment_ReachesOnlyHosts(t *testing.T) {
	const variables, key = "HF_TOKEN=only for the program\x00", "a secret value"
	path, entries := filepath.Join(t.TempDir(), "secret"), raft.NewInmemStore()
	require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()))
	Bubble(t, func(cfg *node.Config) {
		cfg.Keys = tlsconf.FileKeyring(path)
		require.NoError(t, cfg.Keys.Reload())
		if cfg.Name == "n1" {
			cfg.Storage = raftnodetest.NewStorageOn("n1", entries)
		}
	}, func(t *testing.T, c *Cluster) {
		asRoot := client.Config{SecretFile: path}
		root := c.ClientAs(asRoot, "root").Cluster()
		u := job("train", 0)
		u.Numbered, u.Spec.Resources, u.Spec.Environment = true, nil, &musterv1.Environment{Variables: []byte(variables)}
		u.Spec.Shape, u.Spec.ProcsPerHost = &musterv1.Shape{Dims: []uint32{1}}, 1
		withSecret(key)(u)
		created, err := root.UpsertWorld(Soon(t), u)
		require.NoError(t, err)
		require.Equal(t, "train-1", created.World)
		c.RequireConverged()

		view, err := root.View(Soon(t), &musterv1.ViewRequest{})
		require.NoError(t, err)
		require.Zero(t, proto.Size(view.Worlds[0].Spec.Environment))
		file := saved(t, c)
		stored := bytes.Clone(file)
		for i, e := uint64(1), (raft.Log{}); entries.GetLog(i, &e) == nil; i++ {
			stored = append(stored, e.Data...)
		}
		require.NotContains(t, string(stored), "HF_TOKEN")

		state, err := fsm.Decode(bytes.NewReader(file))
		require.NoError(t, err)
		copied := proto.CloneOf(u)
		copied.Spec.Environment = state.Environments()[0]
		_, err = root.UpsertWorld(Soon(t), copied)
		require.ErrorContains(t, err, "only nodes may send ciphertext")

		require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()+"\n"+tlsconf.NewSecret().Text()))
		_, err = root.Rotate(Soon(t), &musterv1.RotateRequest{})
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = root.Retire(Soon(t), &musterv1.RetireRequest{Anyway: true})
		require.NoError(t, err)

		a := NewAgent()
		cfg := a.Config("a")
		cfg.Offer.Features = []string{"environment"}
		a.Member = JoinWith(t, c.ClientAs(asRoot, "a"), cfg)
		_, err = root.WaitWorld(Soon(t), created.World, 0, client.UntilLive)
		require.NoError(t, err)
		order := a.Run(0).Order
		require.True(t, proto.Equal(&musterv1.Environment{Variables: []byte(variables)}, order.Environment))
		require.Equal(t, key, string(order.Exec.Secrets[0].Value))
	})
}

func withVariables(variables string) func(*musterv1.UpsertWorldRequest) {
	return func(u *musterv1.UpsertWorldRequest) {
		u.Spec.Environment = &musterv1.Environment{Variables: []byte(variables)}
	}
}
