package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"muster/cmd/internal/bench/failover"
	"muster/cmd/internal/bench/load"
	"muster/cmd/testing/rig"
)

// trials are the leader changes of "make failover".
var trials = []struct {
	mode   string
	number int
}{
	{"kill", 200},
	{"kill --insecure", 100},
	{"pause", 20},
	{"partition", 20},
	{"transfer", 50},
	{"replace", 10},
	{"rolling", 5},
}

const etcdTrials = 15

// failovers measures all modes, or a percentage of their trials, and etcd after a kill.
func failovers(ctx context.Context, percent int) error {
	rows := [][]string{{"PAUSE, ms", "CHANGES", "P50", "P99", "MAX", "SLOW DISK", "LATE EXPIRY"}}
	row := func(name string, changes int, s load.Summary, more ...string) {
		rows = append(rows, append([]string{name, strconv.Itoa(changes), rig.Number(s.P50), rig.Number(s.P99), rig.Number(s.Max)}, more...))
	}
	var broken []error
	for _, t := range trials {
		var r failover.Result
		number := strconv.Itoa(max(1, t.number*percent/100))
		if err := runJSON(ctx, &r, muster, strings.Fields("bench failover --output json --trials "+number+" --mode "+t.mode)...); err != nil {
			return err
		}
		row(t.mode, r.Changes, r.Summary, strconv.Itoa(r.SlowDisk), rig.Number(r.LateExpiry))
		if r.SlowDisk > 0 {
			row("  without a slow disk", r.Changes-r.SlowDisk, r.WithoutSlowDisk, "", "")
		}
		if err := r.Err(); err != nil {
			broken = append(broken, fmt.Errorf("%s: %w", t.mode, err))
		}
	}
	var s load.Summary
	number := max(1, etcdTrials*percent/100)
	if err := runJSON(ctx, &s, etcd, "-trials", strconv.Itoa(number), "failover"); err != nil {
		return err
	}
	row("kill of an etcd leader", number, s)
	rig.Table(os.Stdout, rows)
	return errors.Join(broken...)
}
