package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/scratch"
)

// cluster is three etcd nodes, each of them this program in a process of its own.
type cluster struct {
	group   *local.Group
	nodes   []*node
	initial string // NAME=URL of all nodes
}

type node struct {
	name, client, peer string // the latter two are URLs
	process            *local.Process
}

func startCluster(ctx context.Context, g *local.Group) (*cluster, error) {
	addresses, err := scratch.FreeAddresses(6)
	if err != nil {
		return nil, err
	}
	c := &cluster{group: g}
	var initial []string
	for i := range 3 {
		n := &node{name: fmt.Sprintf("e%d", i+1), client: "http://" + addresses[2*i], peer: "http://" + addresses[2*i+1]}
		c.nodes = append(c.nodes, n)
		initial = append(initial, n.name+"="+n.peer)
	}
	c.initial = strings.Join(initial, ",")
	for i := range c.nodes {
		if err := c.start(i); err != nil {
			return nil, err
		}
	}
	_, err = c.awaitLeader(ctx)
	return c, err
}

// start starts a node, also again after a crash.
func (c *cluster) start(i int) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	n := c.nodes[i]
	n.process, err = c.group.Start(n.name, exec.Command(program, "node", n.name, filepath.Join(c.group.Dir, n.name), n.client, n.peer, c.initial))
	return err
}

// runNode runs one node in this process.
func runNode(ctx context.Context, args []string) error {
	if len(args) != 5 {
		return errors.New("usage: etcd node NAME DIRECTORY CLIENT-URL PEER-URL CLUSTER")
	}
	client, err1 := url.Parse(args[2])
	peer, err2 := url.Parse(args[3])
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	cfg := embed.NewConfig() // with etcd's default timers and synchronous writes
	cfg.Name, cfg.Dir, cfg.InitialCluster, cfg.LogLevel = args[0], args[1], args[4], "error"
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = []url.URL{*client}, []url.URL{*client}
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = []url.URL{*peer}, []url.URL{*peer}
	etcd, err := embed.StartEtcd(cfg)
	if err != nil {
		return err
	}
	defer etcd.Close()
	select {
	case err := <-etcd.Err():
		return err
	case <-ctx.Done():
		return nil
	}
}

func (c *cluster) clientURLs() (urls []string) {
	for _, n := range c.nodes {
		urls = append(urls, n.client)
	}
	return urls
}

func connect(urls ...string) (*clientv3.Client, error) {
	client, err := clientv3.New(clientv3.Config{Endpoints: urls, DialTimeout: time.Second, Logger: zap.NewNop()})
	if err != nil {
		return nil, fmt.Errorf("connect to %v: %w", urls, err)
	}
	return client, nil
}

// awaitLeader waits until all nodes follow the same leader, and returns its index.
func (c *cluster) awaitLeader(ctx context.Context) (leader int, err error) {
	client, err := connect(c.clientURLs()...)
	if err != nil {
		return 0, err
	}
	defer client.Close()
	err = c.group.Await(ctx, "an etcd leader", func(ctx context.Context) (bool, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		id := uint64(0)
		for i, n := range c.nodes {
			status, err := client.Status(ctx, n.client)
			if err != nil || status.Leader == 0 || id != 0 && status.Leader != id {
				return false, nil
			}
			if id = status.Leader; status.Header.MemberId == id {
				leader = i
			}
		}
		return true, nil
	})
	return leader, err
}
