package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"muster/cmd/testing/bench/flood"
)

// overload measures puts under floods of ranges over 10,000 keys, each as large as a job's row.
func (c *cluster) overload(ctx context.Context, duration time.Duration) (results []flood.Result, err error) {
	leader, err := c.awaitLeader(ctx)
	if err != nil {
		return nil, err
	}
	client, err := connect(c.nodes[leader].client)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var puts []clientv3.Op
	for i := range 10_000 {
		puts = append(puts, clientv3.OpPut(fmt.Sprint("/jobs/", i), strings.Repeat("v", 200)))
	}
	for some := range slices.Chunk(puts, 100) {
		if _, err := client.Txn(ctx).Then(some...).Commit(); err != nil {
			return nil, err
		}
	}
	pid := func(after int) int { return c.nodes[(leader+after)%len(c.nodes)].process.PID() }
	if err := flood.Pin(pid(0), pid(1), pid(2)); err != nil {
		return nil, err
	}
	plan := flood.Plan{Kind: "range", Servers: []string{c.nodes[leader].client}, Duration: duration}
	saturating, err := plan.Saturating(ctx)
	if err != nil {
		return nil, err
	}
	for _, factor := range []int{1, 10, 100} {
		plan.Callers = factor * saturating
		r, err := plan.Measure(ctx, func(ctx context.Context) error {
			_, err := client.Put(ctx, "/probe", "v")
			return err
		})
		if err != nil {
			return nil, err
		}
		results = append(results, r)
	}
	return results, nil
}

func connectFlood(_ context.Context, p flood.Plan, _ int) (flood.Call, error) {
	client, err := connect(p.Servers...)
	return func(ctx context.Context) error {
		_, err := client.Get(ctx, "/jobs/", clientv3.WithPrefix())
		return err
	}, err
}
