package main

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// leaseSeconds is so long that no lease expires during a measurement.
	leaseSeconds = 600
	// leasesPerStream is the number of leases that a caller renews at once.
	leasesPerStream = 16
)

// A prepareFunc returns what one caller repeats, and the number of operations in each call.
type prepareFunc func(ctx context.Context, c *cluster, client *clientv3.Client, caller int) (call func(ctx context.Context, n int) error, batch int, err error)

var loads = map[string]prepareFunc{
	"grant": func(_ context.Context, _ *cluster, client *clientv3.Client, _ int) (func(context.Context, int) error, int, error) {
		return func(ctx context.Context, _ int) error {
			_, err := client.Grant(ctx, leaseSeconds)
			return err
		}, 1, nil
	},
	// A join replaces both calls: a lease, and a key that is attached to it.
	"grant-put": func(_ context.Context, _ *cluster, client *clientv3.Client, _ int) (func(context.Context, int) error, int, error) {
		return func(ctx context.Context, n int) error {
			lease, err := client.Grant(ctx, leaseSeconds)
			if err == nil {
				_, err = client.Put(ctx, fmt.Sprint("/bench/", n), "tcp:bench:1", clientv3.WithLease(lease.ID))
			}
			return err
		}, 1, nil
	},
	"put": func(_ context.Context, _ *cluster, client *clientv3.Client, _ int) (func(context.Context, int) error, int, error) {
		return func(ctx context.Context, n int) error {
			_, err := client.Put(ctx, fmt.Sprint("/bench/", n), "tcp:bench:1")
			return err
		}, 1, nil
	},
	"keepalive": prepareKeepalive,
	"watch":     prepareWatch,
}

// prepareKeepalive renews some leases over one stream, as etcd's clients do.
func prepareKeepalive(ctx context.Context, _ *cluster, client *clientv3.Client, _ int) (func(context.Context, int) error, int, error) {
	var leases []clientv3.LeaseID
	for range leasesPerStream {
		lease, err := client.Grant(ctx, leaseSeconds)
		if err != nil {
			return nil, 0, err
		}
		leases = append(leases, lease.ID)
	}
	stream, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return nil, 0, err
	}
	return func(context.Context, int) error {
		for _, id := range leases {
			if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(id)}); err != nil {
				return err
			}
		}
		for range leases {
			if _, err := stream.Recv(); err != nil {
				return err
			}
		}
		return nil
	}, leasesPerStream, nil
}

// prepareWatch puts a key and waits until a watcher has received the event. The watchers take
// turns, and each uses another node.
func prepareWatch(ctx context.Context, c *cluster, client *clientv3.Client, caller int) (func(context.Context, int) error, int, error) {
	prefix := fmt.Sprintf("/watch/%d/", caller)
	var watches []clientv3.WatchChan
	for _, n := range c.nodes {
		watcher, err := connect(n.client) // it ends with the process
		if err != nil {
			return nil, 0, err
		}
		watch := watcher.Watch(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		if first := <-watch; !first.Created {
			return nil, 0, fmt.Errorf("watch %s: %w", n.name, first.Err())
		}
		watches = append(watches, watch)
	}
	return func(ctx context.Context, n int) error {
		key := fmt.Sprint(prefix, n)
		if _, err := client.Put(ctx, key, ""); err != nil {
			return err
		}
		for resp := range watches[n%len(watches)] {
			for _, e := range resp.Events {
				if string(e.Kv.Key) == key {
					return nil
				}
			}
		}
		return fmt.Errorf("the watch has ended: %w", context.Cause(ctx))
	}, 1, nil
}
