package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"muster/cmd/internal/bench/cluster"
	musterv1 "muster/proto/muster/v1"
)

const (
	standbyRanks = 3
	// victim is the rank of standby that is killed.
	victim = 1
	// slack is what a busy machine may add to a lease.
	slack = 3 * time.Second
)

// join starts the servers, and programs that join the world standby with the Go SDK.
func (d *demo) join(ctx context.Context) error {
	if err := d.Start(ctx); err != nil {
		return err
	}
	leader, err := d.Leader(ctx)
	if err != nil {
		return err
	}
	d.say("n1, n2 and n3 run, and %s leads", leader.Name)
	if err := d.command(ctx, "world", "create", "standby", "--procs", fmt.Sprint(standbyRanks)); err != nil {
		return err
	}
	for rank := range standbyRanks {
		name := fmt.Sprint("standby-", rank)
		p, err := d.Group.Start(name, exec.Command(d.member, "-servers", strings.Join(d.Addresses, ","), "-world", "standby", "-rank", fmt.Sprint(rank)))
		if err != nil {
			return err
		}
		d.members = append(d.members, p)
	}
	return d.command(ctx, "world", "wait", "standby", "--for", "live")
}

// standby describes each rank of the world: its incarnation and its health.
func (d *demo) standby(ctx context.Context) (string, error) {
	procs, err := d.procs(ctx)
	var text strings.Builder
	for _, p := range procs {
		health := strings.ToLower(strings.TrimPrefix(p.GetHealth().String(), "HEALTH_"))
		fmt.Fprintf(&text, "rank %d, incarnation %d: %s\n", p.GetProc().GetRank(), p.GetProc().GetIncarnation(), health)
	}
	return text.String(), err
}

// killMember kills a rank and waits until it has expired.
func (d *demo) killMember(ctx context.Context) error {
	if err := d.members[victim].Kill(); err != nil {
		return err
	}
	killed := time.Now()
	d.say("standby[%d] is killed; its lease is %v", victim, cluster.Lease)
	err := d.Await(ctx, "the expiry of the killed rank", func(ctx context.Context) (bool, error) {
		procs, err := d.procs(ctx)
		for _, p := range procs {
			if p.GetHealth() == musterv1.Health_HEALTH_EXPIRED {
				if rank := p.GetProc().GetRank(); rank != victim {
					return false, fmt.Errorf("rank %d has expired, but rank %d was killed", rank, victim)
				}
				return true, nil
			}
		}
		return false, err
	})
	if err != nil {
		return err
	}
	took := time.Since(killed)
	d.say("it has expired after %.1f s", took.Seconds())
	if took > cluster.Lease+cluster.Grace+slack {
		return errors.New("that was too late")
	}
	return d.command(ctx, "ps", "standby")
}

// restore saves the state, replaces the cluster by an empty one, and restores the state into that.
func (d *demo) restore(ctx context.Context) error {
	before, err := d.standby(ctx)
	if err != nil {
		return err
	}
	if err := d.command(ctx, "state", "save", "muster.state"); err != nil {
		return err
	}
	if err := d.command(ctx, "world", "stop", "standby", "--reason", "the cluster is replaced"); err != nil {
		return err
	}
	for rank, p := range d.members {
		if rank != victim {
			if err := p.Wait(ctx); err != nil {
				return err
			}
		}
	}
	d.say("the programs of standby were asked to end, and have ended")
	if err := errors.Join(d.Stop(ctx), d.Start(ctx)); err != nil {
		return err
	}
	d.say("three new servers run, with empty disks")
	if err := d.command(ctx, "state", "restore", "muster.state", "--yes"); err != nil {
		return err
	}
	after, err := d.standby(ctx)
	if err != nil {
		return err
	}
	if after != before {
		return fmt.Errorf("the restored state is not the saved one:\n%sinstead of\n%s", after, before)
	}
	d.say("the new cluster knows the ranks of standby as they were:")
	indent(after)
	return d.Stop(ctx)
}
