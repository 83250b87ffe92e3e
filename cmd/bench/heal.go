package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"

	"muster/cmd/internal/loadgen/heal"
	"muster/cmd/internal/loadgen/load"
)

// healings are the failures of "make heal", with the goals in milliseconds.
var healings = []struct {
	name, title string
	rounds      int
	measure     func(ctx context.Context, muster string, rounds int) (heal.Result, error)
	goal        string
}{
	{"rank", "a rank of 8 is killed: all run again", 100, heal.Rank, "p50 < 150, p99 < 500; 20x faster than torchrun"},
	{"torchrun", "the same with torchrun", 10, heal.Torchrun, ""},
	{"thousand", "a rank of 1,000 is killed", 5, heal.Thousand, "max < 5000"},
	{"host", "a host is killed, one is spare: after the lease", 50, heal.Host, "p99 < 250"},
	{"leader", "the leader is killed, too", 100, heal.Leader, "each rank once, and no more restarts"},
	{"leader-hang", "the same while a rank hangs", 20, heal.LeaderOfHang, "each rank once"},
	{"leader-thousand", "the same with 1,000 ranks", 10, heal.LeaderOfThousand, "each rank once, and no more restarts"},
	{"stopped", "SIGSTOP for a rank: named after --hang-after", 20, heal.Stopped, "max < 1000"},
}

// measureHealing prints a table, and the same as JSON in the last line. It measures all failures,
// or only one.
func measureHealing(ctx context.Context, percent int, only string) error {
	rows := [][]string{{"FAILURE, ms", "ROUNDS", "P50", "P99", "MAX", "LOAD", "GOAL"}}
	results := map[string]heal.Result{}
	var broken []error
	for _, h := range healings {
		if only != "" && only != h.name {
			continue
		}
		if h.name == "torchrun" && !heal.HasTorchrun(ctx) {
			rows = append(rows, []string{h.title, "skipped: python3 has no torch (Debian: python3-torch)"})
			continue
		}
		r, err := h.measure(ctx, muster, max(1, h.rounds*percent/100))
		if err != nil {
			broken = append(broken, fmt.Errorf("%s: %w", h.title, err))
			continue
		}
		results[h.name] = r
		rows = append(rows, []string{h.title, strconv.Itoa(r.Rounds), load.Number(r.P50), load.Number(r.P99), load.Number(r.Max), r.Load, h.goal})
	}
	load.Table(os.Stdout, rows)
	line, err := json.Marshal(results)
	if err != nil {
		return err
	}
	fmt.Println(string(line))
	return errors.Join(broken...)
}
