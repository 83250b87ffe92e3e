// Command etcd measures what Muster is compared with: three etcd nodes with default settings.
// It is a module of its own, so that Muster does not depend on etcd.
//
//	etcd -callers 256 -duration 5s grant
//	etcd -trials 15 failover
//	etcd overload
//	etcd -bytes 100000000 backup
//
// The output is JSON.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/local"
	"muster/cmd/testing/bench/flood"
	"muster/cmd/testing/rig"
)

const (
	connections = 8
	startLimit  = 2 * time.Minute
	trialLimit  = time.Minute
)

func main() {
	callers := flag.Int("callers", 256, "number of concurrent callers")
	duration := flag.Duration("duration", 5*time.Second, "duration of a load")
	trials := flag.Int("trials", 15, "number of leaders that the failover benchmark kills")
	bytes := flag.Int("bytes", 1<<30, "size of the values that the backup benchmark stores")
	flag.Parse()
	if flag.Arg(0) == "node" {
		rig.Main("etcd node", func(ctx context.Context) error { return runNode(ctx, flag.Args()[1:]) })
		return
	}
	if flag.Arg(0) == flood.Command {
		rig.Main("etcd flood", func(ctx context.Context) error { return flood.Serve(ctx, connectFlood) })
		return
	}
	rig.Main("etcd", func(ctx context.Context) error {
		limit := startLimit + *duration + time.Duration(*trials)*trialLimit
		return local.Run(ctx, limit, func(ctx context.Context, g *local.Group) error {
			c, err := startCluster(ctx, g)
			if err != nil {
				return err
			}
			var result any
			switch flag.Arg(0) {
			case "failover":
				result, err = c.failover(ctx, *trials)
			case "backup":
				result, err = c.backup(ctx, *bytes)
			case "overload":
				result, err = c.overload(ctx, *duration)
			default:
				result, err = c.load(ctx, flag.Arg(0), *callers, *duration)
			}
			if err != nil {
				return err
			}
			return json.NewEncoder(os.Stdout).Encode(result)
		})
	})
}

// load measures one of the loads.
func (c *cluster) load(ctx context.Context, name string, number int, duration time.Duration) (load.Result, error) {
	prepare, ok := loads[name]
	if !ok {
		return load.Result{}, fmt.Errorf("unknown load %q: give backup, failover, overload or one of %v", name, slices.Sorted(maps.Keys(loads)))
	}
	leader, err := c.awaitLeader(ctx)
	if err != nil {
		return load.Result{}, err
	}
	var clients []*clientv3.Client
	for range connections {
		client, err := connect(c.nodes[leader].client)
		if err != nil {
			return load.Result{}, err
		}
		defer client.Close()
		clients = append(clients, client)
	}
	callers := load.Callers{Number: number, Duration: duration, CPU: func(ctx context.Context) (float64, error) {
		usage, err := rig.ReadUsage(ctx, c.clientURLs()...)
		return usage.CPU, err
	}}
	calls := make([]func(ctx context.Context, n int) error, number)
	for i := range calls {
		if calls[i], callers.Batch, err = prepare(ctx, c, clients[i%connections], i); err != nil {
			return load.Result{}, err
		}
	}
	return callers.Run(ctx, func(ctx context.Context, caller, n int) error { return calls[caller](ctx, n) })
}

// failover kills the leader again and again. The result describes the client's pauses.
func (c *cluster) failover(ctx context.Context, trials int) (load.Summary, error) {
	client, err := connect(c.clientURLs()...)
	if err != nil {
		return load.Summary{}, err
	}
	defer client.Close()
	writes := &load.Repeater{Pause: 2 * time.Millisecond}
	writing, stop := context.WithCancel(ctx)
	defer stop()
	go writes.Run(writing, func(ctx context.Context, n int) bool {
		// A follower without a leader would hold the request for seconds.
		ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		defer cancel()
		_, err := client.Put(ctx, fmt.Sprint("key-", n%64), fmt.Sprint(n))
		return err == nil
	})
	var pauses []time.Duration
	for i := range trials {
		leader, err := c.awaitLeader(ctx)
		if err == nil {
			err = writes.Flow(ctx, time.Now())
		}
		killed := time.Now()
		if err == nil {
			err = c.nodes[leader].process.Kill()
		}
		if err == nil {
			err = writes.Flow(ctx, time.Now())
		}
		if err == nil {
			err = c.start(leader)
		}
		if err != nil {
			return load.Summary{}, fmt.Errorf("trial %d: %w", i+1, err)
		}
		pause := writes.LongestGap(killed).Duration()
		pauses = append(pauses, pause)
		fmt.Fprintf(os.Stderr, "etcd kill %d/%d: %.0f ms\n", i+1, trials, load.Milliseconds(pause))
	}
	return load.Summarize(pauses), nil
}
