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
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/raftnodetest"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// TestScript_ReachesOnlyTheHostsThatRunIt: a stored script is in no log, file or answer, not even
// for root. It outlasts a change of the secret, and a restore.
func TestScript_ReachesOnlyTheHostsThatRunIt(t *testing.T) {
	stored := &musterv1.Environment{Script: []byte("echo " + planted)}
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
		role := func(name, script string) *musterv1.RoleSpec {
			exec := &musterv1.Exec{Program: "a.sh", Script: script}
			return &musterv1.RoleSpec{Name: name, World: &musterv1.WorldSpec{Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: exec}}
		}
		spec := &musterv1.JobSpec{Job: "j", Environment: stored, Roles: []*musterv1.RoleSpec{role("with", "a.sh"), role("without", "")}}
		_, err := root.SubmitJob(Soon(t), &musterv1.SubmitJobRequest{Spec: spec})
		require.NoError(t, err)
		c.RequireConverged()

		file := saved(t, c)
		written := bytes.Clone(file)
		for i, e := uint64(1), (raft.Log{}); entries.GetLog(i, &e) == nil; i++ {
			written = append(written, e.Data...)
		}
		require.NotContains(t, string(written), planted)
		_, err = root.RestoreState(Soon(t), bytes.NewReader(file), false)
		require.NoError(t, err)

		require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()+"\n"+tlsconf.NewSecret().Text()))
		_, err = root.Rotate(Soon(t), &musterv1.RotateRequest{})
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = root.Retire(Soon(t), &musterv1.RetireRequest{Anyway: true})
		require.NoError(t, err)

		a, orders := NewAgent(), make(chan *musterv1.SpawnOrder, 2)
		a.Start = func(r *client.Rank) bool {
			orders <- r.Order
			return true
		}
		cfg := a.Config("a")
		cfg.Offer.Slots, cfg.Offer.Features = 2, []string{"environment", "script"}
		a.Member = JoinWith(t, c.ClientAs(asRoot, "a"), cfg)
		c.Eventually("both roles", func() bool { return len(orders) == 2 })
		for range 2 {
			if order := <-orders; order.Replica.Role == "with" {
				require.True(t, proto.Equal(stored, order.Environment))
			} else {
				require.Nil(t, order.Environment, "an empty one would mean that it cannot be decrypted")
			}
		}
	})
}

func TestScript_AnAttemptKeepsItsKeyThroughARotation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()))
	Bubble(t, func(cfg *node.Config) {
		cfg.Keys = tlsconf.FileKeyring(path)
		require.NoError(t, cfg.Keys.Reload())
	}, func(t *testing.T, c *Cluster) {
		asRoot := client.Config{SecretFile: path}
		root := c.ClientAs(asRoot, "root").Cluster()
		keys := make(chan []byte, 2)
		a := NewAgent()
		a.Start = func(r *client.Rank) bool {
			keys <- r.Order.AttemptKey
			return true
		}
		cfg := a.Config("a")
		cfg.Offer.Features = []string{"environment", "script", "steps"}
		a.Member = JoinWith(t, c.ClientAs(asRoot, "a"), cfg)
		silent := cfg
		silent.Machine, silent.Key = "b", "b"
		JoinWith(t, c.ClientAs(asRoot, "b"), silent)
		c.Network.Isolate("b")

		_, err := root.UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
			World: "w", Shape: &musterv1.Shape{Dims: []uint32{2}}, ProcsPerHost: 1, DistinctHosts: true,
			Exec:        &musterv1.Exec{Program: "a.sh", Script: "a.sh", Steps: true, MasterPort: 7000},
			Environment: &musterv1.Environment{Script: []byte("true")},
		}})
		require.NoError(t, err)
		c.Eventually("the first node", func() bool { return len(keys) == 1 })

		require.NoError(t, tlsconf.WritePrivate(path, Secret.Text()+"\n"+tlsconf.NewSecret().Text()))
		_, err = root.Rotate(Soon(t), &musterv1.RotateRequest{})
		require.NoError(t, err)
		time.Sleep(time.Second)
		_, err = root.Retire(Soon(t), &musterv1.RetireRequest{Anyway: true})
		require.NoError(t, err)
		spare := cfg
		spare.Machine, spare.Key = "c", "c"
		JoinWith(t, c.ClientAs(asRoot, "c"), spare)
		c.Eventually("the second node", func() bool { return len(keys) == 2 })
		first := <-keys
		require.Len(t, first, 32)
		require.Equal(t, first, <-keys)
	})
}

func TestScript_NoTeammateFindsIt(t *testing.T) {
	withPrivateScene(t, func(t *testing.T, s *privateScene) {
		u := program("batch")
		u.Spec.Shape = &musterv1.Shape{Dims: []uint32{1}}
		u.Spec.Exec.Script, u.Spec.Environment = u.Spec.Exec.Program, &musterv1.Environment{Script: []byte(planted)}
		s.must(s.ann.Cluster().UpsertWorld(Soon(t), u))
		require.Equal(t, planted, string(s.rank("batch").Order.Environment.Script))
		s.aimAt("batch")
		for _, as := range []client.Config{s.owner, s.outsiders["colleague"]} {
			require.Empty(t, s.find(as, readingMethods, s.targets))
		}
	})
}
