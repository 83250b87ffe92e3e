package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"muster/cmd/testing/rig"
)

// valueBytes is the size of Muster's largest stored environment.
const valueBytes = 100 << 10

// backup stores values with a total size, saves a snapshot, and restores it into three new nodes.
// It uses the library behind `etcdctl snapshot save` and `etcdutl snapshot restore`.
func (c *cluster) backup(ctx context.Context, bytes int) (result rig.Backup, err error) {
	leader, err := c.awaitLeader(ctx)
	if err != nil {
		return result, err
	}
	url, values := c.nodes[leader].client, bytes/valueBytes
	if err := fill(ctx, url, values); err != nil {
		return result, fmt.Errorf("store the values: %w", err)
	}
	file := filepath.Join(c.group.Dir, "backup.db")
	began := time.Now()
	if _, err := snapshot.NewV3(zap.NewNop()).Save(ctx, clientv3.Config{Endpoints: []string{url}, Logger: zap.NewNop()}, file); err != nil {
		return result, fmt.Errorf("save: %w", err)
	}
	result.SaveSeconds = time.Since(began).Seconds()
	if err := c.wipe(); err != nil {
		return result, err
	}

	began = time.Now()
	if err := c.restore(ctx, file); err != nil {
		return result, fmt.Errorf("restore: %w", err)
	}
	result.RestoreSeconds = time.Since(began).Seconds()
	for _, n := range c.nodes {
		result.ServerMiB = max(result.ServerMiB, rig.MemoryMiB(n.process.PID(), "VmHWM"))
	}
	return result, checkCount(ctx, url, values)
}

// fill stores random values, which do not compress, like the ciphertexts of environments.
func fill(ctx context.Context, url string, values int) error {
	client, err := connect(url)
	if err != nil {
		return err
	}
	defer client.Close()
	var puts errgroup.Group
	puts.SetLimit(connections)
	for i := range values {
		puts.Go(func() error {
			value := make([]byte, valueBytes)
			_, _ = rand.Read(value) // never fails
			_, err := client.Put(ctx, fmt.Sprint("job", i), string(value))
			return err
		})
	}
	return puts.Wait()
}

// wipe kills the nodes and deletes their data.
func (c *cluster) wipe() error {
	for _, n := range c.nodes {
		if err := n.process.Kill(); err != nil {
			return err
		}
		if err := os.RemoveAll(filepath.Join(c.group.Dir, n.name)); err != nil {
			return err
		}
	}
	return nil
}

// restore creates the data directories one after the other, and starts the nodes on them.
func (c *cluster) restore(ctx context.Context, file string) error {
	for _, n := range c.nodes {
		err := snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
			SnapshotPath: file, Name: n.name, OutputDataDir: filepath.Join(c.group.Dir, n.name),
			PeerURLs: []string{n.peer}, InitialCluster: c.initial, InitialClusterToken: embed.NewConfig().InitialClusterToken,
		})
		if err != nil {
			return err
		}
	}
	for i := range c.nodes {
		if err := c.start(i); err != nil {
			return err
		}
	}
	_, err := c.awaitLeader(ctx)
	return err
}

// checkCount returns an error unless the cluster has all values.
func checkCount(ctx context.Context, url string, values int) error {
	client, err := connect(url)
	if err != nil {
		return err
	}
	defer client.Close()
	stored, err := client.Get(ctx, "job", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err == nil && stored.Count != int64(values) {
		return fmt.Errorf("the restored cluster has %d of %d values", stored.Count, values)
	}
	return err
}
