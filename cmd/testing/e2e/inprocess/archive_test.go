package inprocess

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestArchive_SurvivesItsServer(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, f := c.Client(), freeze(t, "train.py", 200<<10)
		leader, taker, absent := c.leaderAndFollowers()
		require.False(t, f.isFound(t, cl))
		c.Kill(absent)
		require.NoError(t, f.uploadTo(t, c, taker))
		require.True(t, f.isOn(leader, taker), "a majority has it before the answer")
		require.True(t, f.isFound(t, cl))
		CreateGang(t, cl, "w", 1, 1, f.name)

		c.Kill(taker)
		taker.Wipe()
		c.Start(absent)
		f.requireServed(t, cl, "w")
		c.Eventually("the copy of the server that was away", func() bool { return f.isOn(absent) })

		c.Start(taker)
		c.Eventually("the rejoin", func() bool {
			_, err := cl.Cluster().RejoinNode(Soon(t), &musterv1.RejoinNodeRequest{Node: taker.Name})
			return err == nil
		})
		c.Eventually("the copy of the rejoined server", func() bool { return f.isOn(taker) })
		c.RequireConverged()
	})
}

// interrupter calls a function after the first piece that it gets.
type interrupter struct {
	bytes.Buffer
	then func()
}

func (w *interrupter) Write(b []byte) (int, error) {
	if w.Len() == 0 {
		w.then()
	}
	return w.Buffer.Write(b)
}

func TestArchive_TransfersGoOnElsewhere(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, f := c.Client(), freeze(t, "data", 3<<20)
		leader, first, second := c.leaderAndFollowers()
		_, err := cl.Cluster().FindLeader(Soon(t)) // so that the client begins with a follower
		require.NoError(t, err)
		restartFollowers := func() {
			for _, m := range []*Member{first, second} {
				c.Kill(m)
				c.Start(m)
			}
		}
		starts := 0
		require.NoError(t, cl.Cluster().UploadArchive(Soon(t), f.Archive, bytes.NewReader(f.content), func(sent int64) {
			if sent <= 512<<10 {
				if starts++; starts == 1 {
					restartFollowers()
				}
			}
		}))
		require.Greater(t, starts, 1)
		CreateGang(t, cl, "w", 1, 1, f.name)
		c.Eventually("all copies", func() bool { return f.isOn(leader, first, second) })

		got := &interrupter{then: func() { c.Kill(first); c.Kill(second) }}
		c.Leader()
		require.NoError(t, cl.Cluster().DownloadArchive(Soon(t), "w", c.World("w").Generation, got), "it needs no majority")
		require.True(t, bytes.Equal(f.content, got.Bytes()))

		c.Kill(leader)
		err = cl.Cluster().DownloadArchive(t.Context(), "w", 0, io.Discard)
		require.ErrorIs(t, err, client.ErrNoAnswer)
		require.NotErrorIs(t, err, client.ErrArchiveLost)
	})
}

func TestArchive_DamageIsMended(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, f := c.Client(), freeze(t, "train.py", 1000)
		leader, first, second := c.leaderAndFollowers()
		f.submit(t, cl, "w")
		c.Eventually("all copies", func() bool { return f.isOn(c.Members...) })
		f.damage(t, first)
		f.damage(t, second)
		for _, m := range []*Member{first, second} {
			_ = call(t, c.Conn(m), &musterv1.DownloadArchiveRequest{World: "w"}) // the other one may have read it first
		}
		f.requireServed(t, cl, "w")
		c.Eventually("new copies", func() bool { return f.isOn(c.Members...) })
		require.NotZero(t, total(t, c, "muster_uploads_damaged_total"))

		c.Kill(leader)
		f.damage(t, leader)
		c.Start(leader)
		c.Eventually("a new copy without any read", func() bool { return f.isOn(leader) })
	})
}

func TestArchive_RemovalWaitsForCopies(t *testing.T) {
	d := &disks{}
	LongBubble(t, d.configure, func(t *testing.T, c *Cluster) {
		cl, f := c.Client(), freeze(t, "train.py", 1000)
		leader, leaving, full := c.leaderAndFollowers()
		d.fill(full.Name)
		d.fill("n4")
		time.Sleep(2 * time.Second)
		f.submit(t, cl, "w")
		added := c.addServer("n4")
		_, err := cl.Cluster().RemoveNode(Within(t, 30*time.Second), c.removal(leaving, "n4"))
		require.ErrorContains(t, err, "do not have all uploads yet: 1 would not be on a majority")
		require.Len(t, leader.Node.Members(), 4)
		require.Contains(t, alarmsOf(added), "node n4 lacks 1 of the uploads: the disk of server n4 cannot take")

		time.AfterFunc(3*time.Second, d.clear)
		_, err = cl.Cluster().RemoveNode(Soon(t), c.removal(leaving, "n4"))
		require.NoError(t, err)
		require.True(t, f.isOn(leader, full) || f.isOn(leader, added))
		c.Eventually("the copy of the new server", func() bool { return f.isOn(added) })

		f.lose(t, c.Members...)
		_, err = cl.Cluster().RemoveNode(Soon(t), c.removal(full, ""))
		require.NoError(t, err, "an archive that is lost everywhere is no obstacle")
	})
}

func TestArchive_AutopilotWaitsForCopies(t *testing.T) {
	d := &disks{}
	LongBubble(t, func(cfg *node.Config) { d.configure(cfg); cfg.CleanupDeadAfter = 15 * time.Second }, func(t *testing.T, c *Cluster) {
		cl, f := c.Client(), freeze(t, "train.py", 1000)
		leader, dead, full := c.leaderAndFollowers()
		d.fill(full.Name)
		d.fill("n4")
		time.Sleep(2 * time.Second)
		f.submit(t, cl, "w")
		c.addServer("n4")
		c.Kill(dead)
		time.Sleep(45 * time.Second)
		require.Len(t, leader.Node.Members(), 4)
		require.Contains(t, alarmsOf(leader), "the uploads of these worlds are not on a majority of the servers: w;")
		require.EqualValues(t, 1, scrape(t, c, leader)["muster_upload_worlds_at_risk minority"])

		d.clear()
		c.Eventually("the removal", func() bool { return len(leader.Node.Members()) == 3 })
		c.Eventually("the end of the alarm", func() bool { return !strings.Contains(alarmsOf(leader), "uploads") })
	})
}

func TestArchive_Restore(t *testing.T) {
	LongBubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, kept, lost := c.Client(), freeze(t, "kept", 1000), freeze(t, "lost", 1000)
		CreateWorld(t, cl, "other", 1)
		empty := saved(t, c)
		kept.submit(t, cl, "kept")
		lost.submit(t, cl, "lost")
		file := saved(t, c)
		require.NotContains(t, string(file), string(kept.content[100:200]))

		r, err := cl.Cluster().RestoreState(Soon(t), bytes.NewReader(empty), false)
		require.NoError(t, err)
		require.Zero(t, r.MissingUploads)
		require.False(t, kept.isFound(t, cl))
		time.Sleep(10 * time.Second)
		lost.lose(t, c.Members...)
		r, err = cl.Cluster().RestoreState(Soon(t), bytes.NewReader(file), false)
		require.NoError(t, err)
		require.Equal(t, []string{"lost"}, r.MissingUploadWorlds)
		kept.requireServed(t, cl, "kept")
		require.ErrorIs(t, cl.Cluster().DownloadArchive(Soon(t), "lost", 0, io.Discard), client.ErrArchiveLost)
		c.Eventually("the alarm", func() bool { return strings.Contains(alarmsOf(c.Leader()), "cannot run them: lost;") })

		require.False(t, lost.isFound(t, cl), "so the directory is sent again")
		require.NoError(t, lost.upload(t, cl))
		lost.requireServed(t, cl, "lost")
		c.RequireConverged()
	})
}

func TestArchive_ReachesOnlyCapableHosts(t *testing.T) {
	OneNode(t, Open, func(t *testing.T, c *Cluster) {
		f, old, capable := freeze(t, "train.py", 1000), NewAgent().Join(t, c, "a"), NewAgent()
		f.submit(t, c.Client(), "w")
		require.Equal(t, musterv1.Status_STATUS_PENDING, c.Status("w"))
		capable.Offer.Features = []string{"upload"}
		capable.Join(t, c, "b")
		c.AwaitStatus("w", Live)
		require.Equal(t, f.Archive.String(), capable.Run(0).Order.Upload.String())
		require.Nil(t, old.Run(0))
	})
}
