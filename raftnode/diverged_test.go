package raftnode_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/raftnode"
	"muster/raftnode/storage"
)

// inDirs gives nodes in virtual time a data directory each.
func inDirs(d *dirs) func(string) (*storage.Store, error) {
	return func(name string) (*storage.Store, error) { return storage.Open(d.of(name), name, storage.Bolt) }
}

// A snapshot from the leader replaces the memory and the log of a parked node, but not its file.
func TestDiverged_FileOutlastsASnapshot(t *testing.T) {
	d := newDirs(t)
	cfg := clusterConfig{Storage: inDirs(d), Configure: func(c *raftnode.Config) { c.TrailingLogs = 1 }}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		leader, others := settled(t, c)
		odd := others[0]
		odd.Node.Read(func() { odd.Machine.(*journal).keep("lost") })
		write(t, c, "after the loss")
		c.Eventually("the file", func() bool { return strings.Contains(odd.Node.Status().Problem, "is saved in") })

		c.Network.Refuse(leader.Address, odd.Address)
		for range 200 {
			write(t, c, "meanwhile")
		}
		require.NoError(t, leader.Node.Raft().Snapshot().Error())
		c.Heal()
		c.RequireConverged()
		require.NotContains(t, lines(odd), "lost")

		files, _ := filepath.Glob(filepath.Join(d.of(odd.Name), "diverged-*"))
		require.Len(t, files, 1)
		saved, err := os.ReadFile(files[0])
		require.NoError(t, err)
		require.JSONEq(t, `["before", "lost", "after the loss"]`, string(saved))
	})
}

// unsavable is a journal whose frozen state cannot be written.
type unsavable struct{ *journal }

func (u unsavable) Freeze() (raftnode.Frozen, error) { return u, nil }
func (unsavable) WriteTo(io.Writer) (int64, error)   { return 0, errors.New("no space") }

func TestDiverged_ParksEvenIfTheSaveFails(t *testing.T) {
	d := newDirs(t)
	cfg := clusterConfig{Storage: inDirs(d), Machine: func(name string) raftnode.StateMachine {
		return unsavable{&journal{corrupt: map[string]string{"n3": "a bit has flipped"}[name]}}
	}}
	inCluster(t, cfg, func(t *testing.T, c *cluster) {
		odd := c.Member("n3").Node
		c.Eventually("the report", func() bool { return strings.Contains(odd.Status().Problem, "could not save its state (no space)") })
		require.False(t, odd.Status().Serving)
		files, _ := filepath.Glob(filepath.Join(d.of("n3"), "diverged-*"))
		require.Empty(t, files)
	})
}
