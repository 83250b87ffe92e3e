package simulation

import (
	"bytes"
	"context"
	"encoding/json"
	"strconv"
	"time"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/testing/e2e/workload"
)

// This file is the model of a batch node, from the batchnode.Config that the real agent has made.
// The head acts the script once each worker runs, and has its address and its key. A worker waits
// until it is stopped. There are no steps, and no node loses its patience.

// oneKey fails unless the nodes of an attempt share a key, and no other node has it.
const oneKey workload.Check = "one-key"

// nodeAttempt names an attempt of a world.
type nodeAttempt struct {
	world, generation string
	number            int
}

// node returns the configuration of a keeper's program, if that is a batch node.
func (k *rankKeeper) node() (node batchnode.Config, isNode bool) {
	err := json.Unmarshal([]byte(k.getenv(batchnode.ConfigVariable)), &node)
	return node, err == nil
}

// withPeers returns p as one of several batch nodes, or unchanged if it is none.
func (k *rankKeeper) withPeers(living context.Context, p workload.Process) workload.Process {
	node, isNode := k.node()
	if !isNode || node.Nodes == 1 {
		return p
	}
	k.checkKey(node)
	p.Getenv = func(name string) string {
		switch name { // the agent gives a node none of torchrun's variables
		case "RANK":
			return strconv.Itoa(node.Rank)
		case "WORLD_SIZE":
			return strconv.Itoa(node.Nodes)
		}
		return k.getenv(name)
	}
	begins := make(chan time.Time)
	p.Begins = begins
	if node.Rank == 0 {
		go k.host.cluster.gather(living, node, begins)
	}
	return p
}

// gather closes a channel when all nodes of a head can reach it.
func (c *cluster) gather(living context.Context, head batchnode.Config, gathered chan<- time.Time) {
	for sleep(living, 250*time.Millisecond) {
		arrived := map[int]bool{}
		for _, h := range c.hosts {
			for _, k := range h.running() {
				node, _ := k.node()
				if k.current().Started && node.Head == head.Head && bytes.Equal(node.Key, head.Key) {
					arrived[node.Rank] = true
				}
			}
		}
		if len(arrived) == head.Nodes {
			close(gathered)
			return
		}
	}
}

// checkKey compares the key of a node that starts with those of all earlier nodes.
func (k *rankKeeper) checkKey(node batchnode.Config) {
	c, key := k.host.cluster, string(node.Key)
	attempt := nodeAttempt{k.getenv("MUSTER_WORLD"), k.getenv("MUSTER_GENERATION"), node.Attempt}
	fail := func(what string) {
		c.record.Failf(oneKey, time.Now(), []string{attempt.world, k.host.name},
			"node %d of %s, attempt %d, starts on %s %s", node.Rank, attempt.world, attempt.number, k.host.name, what)
	}
	firstKey, _ := c.keyOfAttempt.LoadOrStore(attempt, key)
	firstAttempt, _ := c.attemptOfKey.LoadOrStore(key, attempt)
	switch {
	case key == "":
		fail("without a key")
	case firstKey != key:
		fail("with another key than an earlier node")
	case firstAttempt != attempt:
		fail("with the key of another attempt")
	}
}
