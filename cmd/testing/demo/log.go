package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"muster/cmd/internal/bench/cluster"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// fourEntries matches a log that has the four mutations of showLog, in their order.
var fourEntries = regexp.MustCompile(`(?s) join +tour\[0\]\n.* upsert-world +tour\n.* report +tour\[0\] actors: 1 failed.* stop +tour\n`)

// showLog makes four mutations, finds them in the Raft log, and compares the servers' states.
func (d *demo) showLog(ctx context.Context) error {
	before, err := d.Client.Cluster().RaftLog(ctx, &musterv1.RaftLogRequest{Backward: true})
	if err != nil {
		return err
	}
	if err := d.mutate(ctx); err != nil {
		return err
	}
	out, err := d.output(ctx, 0, "cluster", "log", "--from", fmt.Sprint(before.GetLastIndex()+1))
	if err != nil {
		return err
	}
	indent(out)
	if !fourEntries.MatchString(out) {
		return errors.New("the log does not have the join, the upsert, the report and the stop in this order")
	}
	return d.compareDigests(ctx)
}

// mutate joins a world, creates it, reports a failed actor, and stops the world.
func (d *demo) mutate(ctx context.Context) error {
	member, err := d.Client.Join(ctx, client.MemberConfig{World: "tour"})
	if err != nil {
		return err
	}
	d.say("a program joins the world tour as rank 0, before that world is created")
	if err := d.command(ctx, "world", "create", "tour", "--procs", "1"); err != nil {
		return err
	}
	if err := member.ReportFailure("loader", errors.New("a shard is missing")); err != nil {
		return err
	}
	d.say("the program reports that one of its actors has failed")
	err = d.Await(ctx, "the supervision report", func(ctx context.Context) (bool, error) {
		view, err := d.Client.Cluster().ViewAll(ctx, &musterv1.ViewRequest{Worlds: []string{"tour"}})
		if err != nil {
			return false, err
		}
		return len(view.Worlds[0].Procs[0].GetFailedActors()) > 0, nil
	})
	if err != nil {
		return err
	}
	return d.command(ctx, "world", "stop", "tour", "--wait")
}

// compareDigests waits until all servers report the same index, and requires equal digests there.
func (d *demo) compareDigests(ctx context.Context) error {
	var nodes map[string]*musterv1.NodeStatus
	distinct := func(of func(*musterv1.NodeStatus) any) int {
		values := map[any]bool{}
		for _, node := range nodes {
			values[of(node)] = true
		}
		return len(values)
	}
	err := d.Await(ctx, "all servers at one index", func(ctx context.Context) (bool, error) {
		nodes = d.Nodes(ctx)
		indexes := distinct(func(n *musterv1.NodeStatus) any { return n.GetAppliedIndex() })
		return len(nodes) == cluster.Size && indexes == 1, nil
	})
	if err != nil {
		return err
	}
	d.say("each server has applied these entries to its own state machine:")
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		indent(fmt.Sprintf("%s  index %d  digest %s", name, nodes[name].GetAppliedIndex(), nodes[name].GetDigest()))
	}
	if distinct(func(n *musterv1.NodeStatus) any { return n.GetDigest() }) != 1 {
		return errors.New("the digests differ")
	}
	return nil
}
