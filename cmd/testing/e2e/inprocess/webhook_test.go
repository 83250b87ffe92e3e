package inprocess

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
)

// hooks are receivers of events, by host: "fine" accepts everything, "moody" fails or is slow most
// of the time, and sometimes only its answer is lost, and "dead" never answers.
type hooks struct {
	mu    sync.Mutex
	posts int
	got   map[string][]uint64 // numbers of events in order of their first arrival, by host
	world map[string]bool     // worlds of the posts
}

// RoundTrip implements http.RoundTripper.
func (h *hooks) RoundTrip(q *http.Request) (*http.Response, error) {
	content, err := io.ReadAll(q.Body)
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	h.posts++
	mood := h.posts % 5
	h.mu.Unlock()
	answer := &http.Response{StatusCode: http.StatusNoContent, Body: http.NoBody, Request: q}
	switch q.URL.Host {
	case "dead":
		<-q.Context().Done()
		return nil, q.Context().Err()
	case "moody":
		switch mood {
		case 0:
			answer.StatusCode = http.StatusServiceUnavailable
			return answer, nil
		case 1:
			return nil, errors.New("connection refused")
		case 2:
			time.Sleep(3 * time.Second)
		}
	}
	if err := h.accept(q.URL.Host, content); err != nil {
		return nil, err
	}
	if q.URL.Host == "moody" && mood == 3 {
		return nil, errors.New("connection reset")
	}
	return answer, nil
}

func (h *hooks) accept(host string, content []byte) error {
	var post struct {
		Cluster, World string
		Missing        int
		Events         []struct{ Number string }
	}
	if err := json.Unmarshal(content, &post); err != nil {
		return err
	}
	if post.Cluster == "" || post.Missing != 0 || len(post.Events) == 0 {
		return errors.New("unexpected: " + string(content))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.world[post.World] = true
	for _, e := range post.Events {
		number, err := strconv.ParseUint(e.Number, 10, 64)
		if err != nil {
			return err
		}
		if !slices.Contains(h.got[host], number) {
			h.got[host] = append(h.got[host], number)
		}
	}
	return nil
}

func (h *hooks) of(host string) []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.got[host])
}

func eventNumbers(events []*musterv1.Event) (out []uint64) {
	for _, e := range events {
		out = append(out, e.GetNumber())
	}
	return out
}

// TestNotify_LeaderChanges: each event reaches its receiver in order, also if that fails and is
// slow while leaders change.
func TestNotify_LeaderChanges(t *testing.T) {
	h := &hooks{got: map[string][]uint64{}, world: map[string]bool{}}
	Bubble(t, func(cfg *node.Config) { cfg.Poster = h }, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		CreateWorld(t, cl, "before", 1)
		before := c.View().Number
		_, err := cl.Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: []*musterv1.SettingChange{{Name: "notify", Text: "https://moody/events"}}})
		require.NoError(t, err)
		train, err := cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
			World: "train", Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1, Notify: "http://fine/train",
		}})
		require.NoError(t, err)
		for i := range 12 {
			world := "w-" + strconv.Itoa(i)
			CreateWorld(t, cl, world, 1)
			StopWorld(t, cl, world)
			if i%3 == 0 {
				leader := c.Leader()
				c.Kill(leader)
				c.Leader()
				c.Start(leader)
			}
		}
		StopWorld(t, cl, "train")
		c.RequireConverged()
		var all, ofTrain []uint64
		c.Leader().Node.Read(func(at node.StateAt) {
			all, ofTrain = eventNumbers(at.State.Events(0, before)), eventNumbers(at.State.Events(train.GetGeneration(), 0))
		})
		c.Eventually("every event to arrive", func() bool { return len(h.of("moody")) >= len(all) && len(h.of("fine")) >= len(ofTrain) })
		require.Equal(t, all, h.of("moody"))
		require.Equal(t, ofTrain, h.of("fine"))
		require.Equal(t, map[string]bool{"": true, "train": true}, h.world)
	})
}

// TestNotify_DeadReceiver: a receiver that never answers delays no other, and status names it.
func TestNotify_DeadReceiver(t *testing.T) {
	h := &hooks{got: map[string][]uint64{}, world: map[string]bool{}}
	OneNode(t, func(cfg *node.Config) { cfg.Poster = h }, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		c.Leader()
		_, err := cl.Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: []*musterv1.SettingChange{{Name: "notify", Text: "https://dead/secret"}}})
		require.NoError(t, err)
		time.Sleep(time.Minute)
		began := time.Now()
		_, err = cl.Cluster().UpsertWorld(Soon(t), &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{
			World: "train", Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1, Notify: "http://fine/train",
		}})
		require.NoError(t, err)
		c.Eventually("an event to arrive", func() bool { return len(h.of("fine")) > 0 })
		require.Less(t, time.Since(began), 2*time.Second)
		status, err := cl.Cluster().Status(Soon(t), &musterv1.StatusRequest{})
		require.NoError(t, err)
		alarms := fmt.Sprint(status.GetAlarms())
		require.Contains(t, alarms, "the events of the cluster have not been accepted for ")
		require.NotContains(t, alarms, "secret")
		_, err = cl.Cluster().Set(Soon(t), &musterv1.SetRequest{Changes: []*musterv1.SettingChange{{Name: "notify"}}})
		require.NoError(t, err)
		c.Eventually("the alarm to end", func() bool {
			status, err := cl.Cluster().Status(Soon(t), &musterv1.StatusRequest{})
			return err == nil && len(status.GetAlarms()) == 0
		})
	})
}
