package cli

import (
	"encoding/json"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/render"
	musterv1 "muster/proto/muster/v1"
)

var update = flag.Bool("update", false, "write the golden files that do not exist yet")

// examples returns the example lines of a command and its subcommands.
func examples(cmd *cobra.Command) []string {
	var lines []string
	for line := range strings.Lines(cmd.Example) {
		lines = append(lines, strings.TrimSpace(line))
	}
	for _, sub := range cmd.Commands() {
		lines = append(lines, examples(sub)...)
	}
	return lines
}

// splitQuoted splits a command line at spaces outside quotes.
func splitQuoted(line string) []string {
	var words []string
	for line != "" {
		i := strings.IndexAny(line, `"'`)
		if i < 0 {
			return append(words, strings.Fields(line)...)
		}
		quoted, rest, _ := strings.Cut(line[i+1:], line[i:i+1])
		words, line = append(append(words, strings.Fields(line[:i])...), quoted), rest
	}
	return words
}

func worker(rank uint32, health musterv1.Health) *musterv1.ProcView {
	return &musterv1.ProcView{
		Proc:   &musterv1.ProcRef{World: "train", Role: musterv1.Role_ROLE_WORKER, Rank: rank, Incarnation: 100 + uint64(rank)},
		Health: health, Mode: musterv1.Mode_MODE_MANAGED_BY_SYSTEM, Address: "tcp:10.0.0.1:900" + string(rune('0'+rank)),
		Machine: "m1", ReportAgeNs: int64(1234 * time.Millisecond),
	}
}

func exampleView() *musterv1.ViewResponse {
	expired := worker(1, musterv1.Health_HEALTH_EXPIRED)
	expired.Cause, expired.ReportAgeNs = "silent for 10s\nor more", int64(90*time.Second)
	sick := worker(2, musterv1.Health_HEALTH_ALIVE)
	sick.FailedActorCount, sick.Address = 2, ""
	sick.FailedActors = []*musterv1.FailedActor{{Actor: "trainer", Pid: 0, Cause: "loss is NaN"}, {Actor: "loader", Pid: 1, Cause: "EOF"}}
	return &musterv1.ViewResponse{
		ExecutionId: "e1", Phase: musterv1.Phase_PHASE_RUNNING, Number: 200, ClockNs: int64(3 * time.Hour),
		Worlds: []*musterv1.WorldView{
			{
				World: "crowd", Generation: 3, Spec: &musterv1.WorldSpec{World: "crowd", Shape: &musterv1.Shape{Open: true}},
				Condition: &musterv1.Condition{Status: musterv1.Status_STATUS_AWAITING_CREATION, SinceNs: int64(3*time.Hour - 5*time.Second)}, Joined: 2, Healthy: 2,
			},
			{
				World: "train", Generation: 7, LabelRevision: 150, Labels: []*musterv1.Label{{Key: "team", Value: "vision"}},
				Spec: &musterv1.WorldSpec{World: "train", Shape: &musterv1.Shape{Dims: []uint32{2, 3}}, ProcsPerHost: 8},
				Condition: &musterv1.Condition{
					Status: musterv1.Status_STATUS_STARTING, SinceNs: int64(time.Hour), SinceUnixMs: 1_700_000_000_000, Reason: "ranks 3-5 have not joined",
				},
				Wanted: 6, Joined: 3, Healthy: 1,
				Timeouts: &musterv1.Timeouts{ReportIntervalNs: 2e9, LeaseNs: 10e9, StartNs: 600e9, EvictionNs: -1, DeliveryNs: 10e9, ProcTimeoutNs: 30e9},
				Procs:    []*musterv1.ProcView{worker(0, musterv1.Health_HEALTH_ALIVE), expired, sick},
			},
		},
	}
}

// exampleHosts has a host in every state.
func exampleHosts() *musterv1.HostsResponse {
	closed := func(state musterv1.Scheduling_State) *musterv1.Scheduling {
		return &musterv1.Scheduling{State: state, Reason: "no CUDA-capable\ndevice", Caller: "ada"}
	}
	const draining, cordoned = musterv1.Scheduling_STATE_DRAINING, musterv1.Scheduling_STATE_CORDONED
	place := &musterv1.HostedPlace{World: "train", FirstRank: 2, Ranks: 2, Devices: []string{"0", "1"}}
	r := &musterv1.HostsResponse{ClockNs: int64(3 * time.Hour), Hosts: []*musterv1.HostView{
		{
			Name: "node-a", Health: musterv1.Health_HEALTH_ALIVE, Labels: []*musterv1.Label{{Key: "gpu", Value: "h100"}, {Key: "rack", Value: "b"}},
			Spec: &musterv1.HostSpec{Slots: 8, Devices: []string{"0", "1", "2", "3"}}, UsedSlots: 3, UsedDevices: place.GetDevices(),
			Places: []*musterv1.HostedPlace{{World: "eval", Ranks: 1}, place}, Failures: []*musterv1.HostFailure{{World: "train"}},
		},
		{Name: "node-b", Health: musterv1.Health_HEALTH_EXPIRED, Cause: "silent for 10s", Spec: &musterv1.HostSpec{Slots: 2}},
		{Name: "node-c", Health: musterv1.Health_HEALTH_ALIVE, Scheduling: closed(cordoned), Spec: &musterv1.HostSpec{Slots: 2}},
		{
			Name: "node-d", Health: musterv1.Health_HEALTH_ALIVE, Scheduling: closed(draining), Spec: &musterv1.HostSpec{Slots: 2}, UsedSlots: 2,
			Places: []*musterv1.HostedPlace{place},
		},
		{Name: "node-e", Health: musterv1.Health_HEALTH_STOPPED, Cause: "left", Scheduling: closed(draining), Spec: &musterv1.HostSpec{Slots: 2}},
		{
			Name: "node-f", Health: musterv1.Health_HEALTH_ALIVE,
			Spec: &musterv1.HostSpec{Slots: 4096, Worlds: []*musterv1.ReservedWorld{{World: "grid"}, {World: "sweep"}}},
		},
	}}
	for _, h := range r.Hosts {
		h.ReportAgeNs = int64(1234 * time.Millisecond)
	}
	return r
}

func exampleStatus() *musterv1.StatusResponse {
	return &musterv1.StatusResponse{
		ClusterId: "c0ffee", Leader: &musterv1.LeaderHint{Node: "n2", Address: "127.0.0.1:7382", Epoch: 100, RaftTerm: 5},
		Nodes: []*musterv1.NodeStatus{
			{
				Name: "n1", Address: "127.0.0.1:7381", Role: musterv1.NodeStatus_NODE_ROLE_FOLLOWER, RaftTerm: 5, AppliedIndex: 41, Number: 200,
				LastContactMs: 12, Version: "dev", Digest: "0123456789abcdef0123", FlagsDiffer: []string{"--lease"}, Sessions: 0,
			},
			{
				Name: "n2", Address: "127.0.0.1:7382", Role: musterv1.NodeStatus_NODE_ROLE_LEADER, RaftTerm: 5, AppliedIndex: 41, Number: 200,
				Version: "dev", Digest: "0123456789abcdef0123", TermPublished: true, Sessions: 6,
			},
			{Name: "n3", Address: "127.0.0.1:7383", LastContactMs: -1, Problem: "connection refused"},
		},
		State: &musterv1.StateStatus{
			ExecutionId: "e1", Phase: musterv1.Phase_PHASE_RUNNING, Epoch: 100, Number: 200, ClockNs: 5e9, Worlds: 2, Pool: &musterv1.PoolStatus{Open: 9}, Procs: 4, Unhealthy: 2, EndedWorlds: 1, Restoring: true, MachineVersion: 3,
		},
		Alarms: []*musterv1.Alarm{{Text: "node n3 cannot be reached"}, {Text: "a restore is in progress"}},
	}
}

// Run with -update to write the golden file of a new example.
func TestText_MatchesGoldens(t *testing.T) {
	view := exampleView()
	train := view.GetWorlds()[1]
	for name, print := range map[string]func(*render.Buffer){
		"world_list":        func(out *render.Buffer) { render.WorldTable(out, view) },
		"world_get":         func(out *render.Buffer) { render.WorldDetails(out, view, train) },
		"ps":                func(out *render.Buffer) { render.ProcTable(out, nil, train, true) },
		"view":              func(out *render.Buffer) { render.View(out, view) },
		"ps_program":        func(out *render.Buffer) { render.ProcTable(out, nil, exampleProgram(), true) },
		"world_get_program": func(out *render.Buffer) { render.WorldDetails(out, view, exampleProgram()) },
		"hosts":             func(out *render.Buffer) { render.HostTable(out, exampleHosts()) },
		"stop_outcome":      func(out *render.Buffer) { render.OutcomeTable(out, exampleStop()) },
		"status":            func(out *render.Buffer) { render.Status(out, exampleStatus()) },
		"status_none":       func(out *render.Buffer) { render.Status(out, &musterv1.StatusResponse{}) },
		"view.json": func(out *render.Buffer) {
			require.NoError(t, render.Printer{Out: out, JSON: true}.Message(view, func(*render.Buffer) { panic("text instead of JSON") }))
		},
	} {
		t.Run(name, func(t *testing.T) {
			out := &render.Buffer{}
			print(out)
			requireGolden(t, name, out.String())
		})
	}
}

// withoutNewColumns cuts each table of a text after the columns that it has in an earlier text.
func withoutNewColumns(text, earlier string) string {
	lines, before, width := strings.Split(text, "\n"), strings.Split(earlier, "\n"), 0
	for i, line := range lines[:min(len(lines), len(before))] {
		if rest, longer := strings.CutPrefix(line, before[i]+"  "); longer && tableHeader.MatchString(line) {
			width = len(line) - len(strings.TrimLeft(rest, " "))
		} else if line == "" {
			width = 0
		}
		if width > 0 {
			lines[i] = strings.TrimRight(line[:min(width, len(line))], " ")
		}
	}
	return strings.Join(lines, "\n")
}

// requireGolden compares text with a golden file. With -update it writes a missing file, but never
// changes one: it may be that of a release. JSON may have more keys than its file, and a table
// more columns at its end. Other words are listed in rewordedGoldens.
func requireGolden(t *testing.T, name, got string) {
	t.Helper()
	golden := filepath.Join("testdata", "golden", name)
	if _, err := os.Stat(golden); *update && os.IsNotExist(err) {
		require.NoError(t, os.WriteFile(golden, []byte(got), 0o644))
	}
	want, err := os.ReadFile(golden)
	require.NoError(t, err)
	if filepath.Ext(name) != ".json" {
		expected := inPresentWords(name, string(want))
		require.Equal(t, expected, withoutNewColumns(got, expected))
		return
	}
	var released, now any
	require.NoError(t, errors.Join(json.Unmarshal(want, &released), json.Unmarshal([]byte(got), &now)))
	dropNewKeys(now, released)
	require.Equal(t, released, now)
}

// dropNewKeys removes the keys from a JSON value that an earlier value lacks, at every depth.
func dropNewKeys(value, earlier any) {
	switch value := value.(type) {
	case map[string]any:
		known, _ := earlier.(map[string]any)
		for key := range value {
			if _, ok := known[key]; !ok {
				delete(value, key)
			}
			dropNewKeys(value[key], known[key])
		}
	case []any:
		known, _ := earlier.([]any)
		for i := range min(len(value), len(known)) {
			dropNewKeys(value[i], known[i])
		}
	}
}
