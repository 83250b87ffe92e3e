package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"muster/cmd/testing/bench/heal"
	"muster/cmd/testing/rig"
)

// healings are the failures of "make heal".
var healings = []struct {
	name, title string
	rounds      int
	measure     func(ctx context.Context, muster string, rounds int) (heal.Result, error)
	needsTorch  bool
}{
	{"rank", "a rank of 8 is killed: all run again", 100, heal.Rank, false},
	{"torchrun", "the same with torchrun", 10, heal.Torchrun, true},
	{"training", "a rank of a DDP training is killed: its next step", 10, heal.Training, true},
	{"training-standby", "the same with --standby", 10, heal.TrainingStandby, true},
	{"training-torchrun", "the same with torchrun", 10, heal.TrainingTorchrun, true},
	{"import", "python3 -c 'import torch'", 10, heal.ImportTorch, true},
	{"thousand", "a rank of 1,000 is killed", 5, heal.Thousand, false},
	{"xargs", "xargs runs 1,000 shells", 5, thousandShells, false},
	{"host", "a host is killed, one is spare: after the lease", 50, heal.Host, false},
	{"leader", "the leader is killed, too", 100, heal.Leader, false},
	{"leader-hang", "the same while a rank hangs", 20, heal.LeaderOfHang, false},
	{"leader-thousand", "the same with 1,000 ranks", 10, heal.LeaderOfThousand, false},
	{"stopped", "SIGSTOP for a rank: named after --hang-after", 20, heal.Stopped, false},
}

// thousandShells is the floor of heal.Thousand.
func thousandShells(ctx context.Context, _ string, rounds int) (heal.Result, error) {
	return heal.Measure(rounds, func() (time.Duration, error) {
		spent, err := runXargs(ctx, batch{jobs: 1000, file: os.DevNull})
		return spent.took, err
	})
}

// measureHealing prints a table, and the same as JSON in the last line. It measures the failures
// whose names are in only, or all if that is empty.
func measureHealing(ctx context.Context, percent int, only string) error {
	rows := [][]string{{"FAILURE, ms", "ROUNDS", "HUNG", "P50", "P99", "MAX", "LOAD"}}
	results := map[string]heal.Result{}
	torch := heal.TorchVersion(ctx)
	var broken []error
	names := strings.Split(only, ",")
	if slices.Contains(names, "thousand") {
		names = append(names, "xargs")
	}
	for _, h := range healings {
		if only != "" && !slices.Contains(names, h.name) {
			continue
		}
		if h.needsTorch && torch == "" {
			rows = append(rows, []string{h.title, "skipped", "", "", "", "", ""})
			continue
		}
		r, err := h.measure(ctx, muster, max(1, h.rounds*percent/100))
		if err != nil {
			broken = append(broken, fmt.Errorf("%s: %w", h.name, err))
			continue
		}
		results[h.name] = r
		rows = append(rows, []string{
			h.title, strconv.Itoa(r.Rounds), strconv.Itoa(r.Hung),
			rig.Number(r.P50), rig.Number(r.P99), rig.Number(r.Max), r.Load,
		})
	}
	rig.Table(os.Stdout, rows)
	if ranks, shells := results["thousand"].P50, results["xargs"].P50; ranks > 0 && shells > 0 {
		fmt.Printf("the restart of 1,000 ranks takes %s times as long as xargs\n", rig.Number(ranks/shells))
	}
	if torch == "" {
		fmt.Println("python3 has no torch (Debian: python3-torch)")
	} else {
		fmt.Printf("torch %s; a hung job did not run again within %v, and is not in the times\n", torch, heal.Deadline)
	}
	line, err := json.Marshal(results)
	if err != nil {
		return err
	}
	fmt.Println(string(line))
	return errors.Join(broken...)
}
