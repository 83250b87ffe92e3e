package inprocess

import (
	"bytes"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// stalled is a state file whose end comes when it is let go.
type stalled struct {
	file, end *bytes.Reader
	letGo     chan struct{}
}

func stall(file []byte) *stalled {
	return &stalled{bytes.NewReader(file[:len(file)/2]), bytes.NewReader(file[len(file)/2:]), make(chan struct{})}
}

func (s *stalled) Read(p []byte) (int, error) {
	if n, err := s.file.Read(p); n > 0 || err != io.EOF {
		return n, err
	}
	<-s.letGo
	return s.end.Read(p)
}

// TestRestore_ClientStalls: a client sends half of a state file and then nothing. Changes are
// accepted meanwhile. The leader gives the upload up after a while, or at once if it loses
// leadership. The client gets an error, and the next restore works.
func TestRestore_ClientStalls(t *testing.T) {
	for how, then := range map[string]func(*testing.T, *Cluster, *Member){
		"for good": func(*testing.T, *Cluster, *Member) {},
		"and the leader dies": func(_ *testing.T, c *Cluster, leader *Member) {
			c.Kill(leader)
			c.Leader()
			c.Start(leader)
		},
		"and leadership goes away and comes back": func(t *testing.T, c *Cluster, leader *Member) {
			require.NoError(t, leader.Node.TransferLeadership(Within(t, 10*time.Second), ""))
			c.Eventually("another leader", func() bool { return c.Leader() != leader })
			require.NoError(t, c.Leader().Node.TransferLeadership(Within(t, 10*time.Second), leader.Name))
			c.Eventually("it to lead again", func() bool { return c.Leader() == leader })
			require.Zero(t, leader.Node.System().Stats().Uploads, "it went with the leadership")
		},
	} {
		t.Run(how, func(t *testing.T) {
			Bubble(t, nil, func(t *testing.T, c *Cluster) { restoreAndStall(t, c, then) })
		})
	}
}

func restoreAndStall(t *testing.T, c *Cluster, then func(*testing.T, *Cluster, *Member)) {
	const worlds = 24
	cl := c.Client()
	for i := range worlds { // several messages
		_, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{
			Spec: &musterv1.WorldSpec{World: fmt.Sprint("old-", i), Shape: &musterv1.Shape{Dims: []uint32{1}},
				Exec: &musterv1.Exec{Program: "p", Args: []string{string(bytes.Repeat([]byte("x"), 60<<10))}}, ProcsPerHost: 1},
		})
		require.NoError(t, err)
	}
	var file bytes.Buffer
	save(t, cl, &file)

	leader := c.Leader()
	source := stall(file.Bytes())
	answer := make(chan error, 1)
	go func() {
		_, err := cl.Cluster().RestoreState(Soon(t), source, false)
		answer <- err
	}()
	uploads := func() int { return leader.Node.System().Stats().Uploads }
	c.Eventually("the upload to begin", func() bool { return uploads() == 1 })
	began := time.Now()
	CreateWorld(t, cl, "meanwhile", 1)
	require.Less(t, time.Since(began), time.Second)
	for _, m := range c.Members {
		m.Node.Read(func(s node.StateAt) { require.False(t, s.State.Restoring()) })
	}
	then(t, c, leader)
	c.Eventually("the upload to be given up", func() bool { return uploads() == 0 })
	require.Less(t, time.Since(began), 20*time.Second)
	close(source.letGo)
	err := <-answer
	require.Error(t, err)
	require.False(t, client.OutcomeUnknown(err), "its end was not sent")
	c.RequireConverged()
	require.Len(t, worldNames(c.View()), worlds+1, "the restore has not happened")

	require.NoError(t, restore(Soon(t), cl, file.Bytes()))
	c.RequireConverged()
	require.Len(t, worldNames(c.View()), worlds, "this one has")
}

// slowLink is a file that arrives at 256 KiB in 9 seconds.
type slowLink struct{ io.Reader }

func (l slowLink) Read(p []byte) (int, error) {
	n, err := l.Reader.Read(p)
	time.Sleep(time.Duration(n) * 9 * time.Second / (256 << 10))
	return n, err
}

func TestRestore_HasNoTimeLimitWhileItProgresses(t *testing.T) {
	need.Long(t, "test-long")
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		exec := &musterv1.Exec{Program: "p", Args: []string{string(bytes.Repeat([]byte("x"), 60<<10))}}
		for i := range 300 {
			_, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
				World: fmt.Sprint("w", i), Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: exec, ProcsPerHost: 1,
			}})
			require.NoError(t, err)
		}
		var file bytes.Buffer
		save(t, cl, &file)
		began := time.Now()
		_, err := cl.Cluster().RestoreState(Within(t, time.Hour), slowLink{&file}, false)
		require.NoError(t, err)
		require.Greater(t, time.Since(began), 10*time.Minute)
	})
}
