package raftnode_test

import (
	"cmp"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/raftnode"
	"muster/raftnode/storage"
)

const copyAddress = "copy:7700"

// copying is a cluster with data directories in virtual time, and a copy of one directory.
type copying struct {
	*cluster
	t    *testing.T
	dirs *dirs
	copy *member // not among the Members

	startsCopy bool   // the node that starts now is the copy
	advertise  string // by the copy, if that is not its address
}

func inCopying(t *testing.T, nodes int, f func(t *testing.T, c *copying)) {
	c := &copying{dirs: newDirs(t)}
	cfg := clusterConfig{
		Nodes: nodes,
		Storage: func(name string) (*storage.Store, error) {
			if c.startsCopy {
				return storage.Open(c.dirs.of("copy"), name, storage.Bolt)
			}
			return storage.Open(c.dirs.of(name), name, storage.Bolt)
		},
		Configure: func(cfg *raftnode.Config) {
			if c.startsCopy {
				cfg.Advertise = cmp.Or(c.advertise, cfg.Advertise)
			}
		},
	}
	inCluster(t, cfg, func(t *testing.T, cluster *cluster) {
		c.cluster, c.t, c.copy = cluster, t, &member{join: []string{"nowhere:7700"}}
		defer c.close(c.copy)
		write(t, cluster, "before")
		settle()
		f(t, c)
	})
}

// takeCopy copies the directory of a member, like a snapshot of its machine.
func (c *copying) takeCopy(original *member) {
	synctest.Wait() // until no write is in progress
	require.NoError(c.t, os.RemoveAll(c.dirs.of("copy")))
	require.NoError(c.t, os.CopyFS(c.dirs.of("copy"), os.DirFS(c.dirs.of(original.Name))))
	c.copy.Name = original.Name
}

func (c *copying) startCopy(address string) {
	c.copy.Address, c.startsCopy = address, true
	c.start(c.copy)
	c.startsCopy = false
}

// reportsCopy reports whether a running member names both addresses.
func (c *copying) reportsCopy(original *member, copyAt string) bool {
	want := "node " + original.Name + " at " + original.Address + " has a copy at " + copyAt + ","
	return slices.ContainsFunc(c.Running(), func(m *member) bool {
		return strings.Contains(strings.Join(m.Node.Copies(), ""), want)
	})
}

// requireKeptOut checks that the copy gets no entry, and that no member takes its address.
func (c *copying) requireKeptOut(original *member, copyAt string) {
	c.t.Helper()
	c.Eventually("the report", func() bool { return c.reportsCopy(original, copyAt) })
	write(c.t, c.cluster, "not for the copy")
	time.Sleep(2 * time.Second)
	require.NotContains(c.t, lines(c.copy), "not for the copy")
	require.Nil(c.t, c.copy.term.Load(), "the copy has led")
	require.Contains(c.t, c.copy.Node.Status().Problem, "has a copy at "+copyAt)
	for _, m := range c.Running() {
		for _, s := range m.Node.Status().Servers {
			require.Equal(c.t, c.Member(s.Name).Address, s.Address, "as %s knows it", m.Name)
		}
	}
}

// A copy stays out while its original runs, is down and returns. Its report ends with it.
func TestCopy_IsKeptOut(t *testing.T) {
	follower := func(c *copying) *member {
		_, others := followers(c.cluster)
		return others[0]
	}
	// Each case starts a copy, and returns the original and the copy's address in the report.
	for name, start := range map[string]func(c *copying) (*member, string){
		"of a follower": func(c *copying) (*member, string) {
			m := follower(c)
			c.takeCopy(m)
			c.startCopy(copyAddress)
			return m, copyAddress
		},
		"of the leader": func(c *copying) (*member, string) {
			m := c.Leader()
			c.takeCopy(m)
			c.startCopy(copyAddress)
			return m, copyAddress
		},
		"that advertises the address of the original": func(c *copying) (*member, string) {
			m := c.Leader()
			c.takeCopy(m)
			c.advertise = m.Address
			c.startCopy(copyAddress)
			return m, "copy"
		},
		"that starts while the original is down": func(c *copying) (*member, string) {
			m := follower(c)
			c.takeCopy(m)
			write(c.t, c.cluster, "after the copy")
			c.RequireConverged()
			c.Kill(m.Name)
			c.startCopy(copyAddress)
			time.Sleep(time.Second)
			c.Restart(m.Name)
			return m, copyAddress
		},
		"that a move has left behind": func(c *copying) (*member, string) {
			m := follower(c)
			former := m.Address
			c.Kill(m.Name)
			c.takeCopy(m)
			c.Move(m.Name, "moved:7700")
			c.Restart(m.Name)
			c.RequireConverged()
			time.Sleep(time.Second)
			c.startCopy(former)
			return m, former
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCopying(t, 3, func(t *testing.T, c *copying) {
				original, copyAt := start(c)
				c.requireKeptOut(original, copyAt)
				c.Kill(original.Name)
				c.requireKeptOut(original, copyAt)
				c.Restart(original.Name)
				c.RequireConverged()
				c.requireKeptOut(original, copyAt)
				c.close(c.copy)
				c.Eventually("the report to end", func() bool { return !c.reportsCopy(original, copyAt) })
			})
		})
	}
}

func TestCopy_OfTheOnlyServerDoesNotLead(t *testing.T) {
	inCopying(t, 1, func(t *testing.T, c *copying) {
		c.takeCopy(c.Leader())
		c.startCopy(copyAddress)
		c.requireKeptOut(c.Leader(), copyAddress)
	})
}

// A server may move to where its copy was refused, even if its former machine drops all packets.
func TestCopy_DoesNotPreventAMove(t *testing.T) {
	inCopying(t, 3, func(t *testing.T, c *copying) {
		m := c.Leader()
		c.takeCopy(m)
		c.startCopy(copyAddress)
		c.requireKeptOut(m, copyAddress)
		c.close(c.copy)

		c.Network.Isolate(m.Address)
		c.Kill(m.Name)
		c.Move(m.Name, copyAddress)
		began := time.Now()
		c.Restart(m.Name)
		write(t, c.cluster, "after")
		c.RequireConverged()
		require.Less(t, time.Since(began), 5*time.Second)
	})
}
