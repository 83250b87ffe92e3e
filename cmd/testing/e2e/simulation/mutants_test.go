package simulation

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
	"muster/cmd/testing/plant"
	"muster/cmd/testing/replay"
)

// mutantSeeds bound the search. Most mutants fail one of the first few.
const mutantSeeds = "1-1000"

// mutant is a small fault in one file of Muster.
type mutant struct {
	name string
	// checks are those of which one must catch it. A panic or a complaint in a log does not count.
	// It may instead name a test that must fail, as in "system/scheduler.TestPlan_GivesNothingTwice".
	checks string
	file   string
	// edits are pairs of a text that the file has once, and its replacement.
	edits []string
}

var mutants = slices.Concat(planMutants, greedyMutants, gpuMutants, pullMutants, batchMutants, holdMutants, streamMutants, pauseMutants, []mutant{
	{"an order is executed after the lease", "fencing", "transport/client/lease.go", []string{
		"return m.lease, m.client.now().Before(m.lease)", "return m.lease.Add(time.Hour), true",
	}},
	{"a write is acknowledged before it is synced", "raft-commit,raft-leader,raft-author", "raftnode/storage/log.go", []string{
		"return s.LogStore.StoreLogs(logs)",
		`synced := make(chan error, 1)
		go func() { synced <- s.LogStore.StoreLogs(logs) }()
		select {
		case err := <-synced:
			return err
		case <-time.After(10 * time.Millisecond):
			return nil
		}`,
		"err := s.closeGap(logs)", "err := s.closeGap(nil)",
	}},
	{"a vote takes two writes", "raft-vote", "raftnode/storage/votes.go", []string{
		"s.pendingTerm = v\n", "s.pendingTerm = v\nif s.candidate != nil { return s.Set(lastVoteCandKey, s.candidate) }\n",
	}},
	{"a client reads the real clock", "repeats", "transport/client/delay.go", []string{
		"rand.N(pause)", "readClock(clockAwake)%pause",
	}},
	{"a stop gives hosts away before its ranks have ended", "taken-early", "fsm/rules_world_stop.go", []string{
		"default:\n\t\ti := s.addTarget(op, w, member)\n\t\ts.stopThroughHost(op, w, i)",
		"default:\ns.finishTarget(op, w, s.addTarget(op, w, member), notStarted)",
	}},
	{"a planned drain begins at once", "outcome", "fsm/rules_pool_drain.go", []string{
		"q.GetByNs() != 0 &&", "false &&",
	}},
	{"a drain waits for no world", "outcome", "fsm/rules_pool_drain.go", []string{
		"isDrain && !q.StopAll &&", "isDrain && false &&",
	}},
	{"a planned drain never begins", "devices", "fsm/rules_pool_drain.go", []string{
		"s.armDrain(h)", "",
	}},
	{"a requeue is counted as a restart", "restarts", "fsm/rules_failure_requeue.go", []string{
		"musterv1.Cause_FAULT_REQUEST", "musterv1.Cause_FAULT_UNSPECIFIED",
	}},
	{"an account loses the time of restarts", "outcome", "fsm/rules_world_account.go", []string{
		"l.bookAs(duringStop, untilNs)", "_, l.BookedNs = duringStop, untilNs",
	}},
	{"a request id is forgotten", "linearizable", "fsm/rules_log_requests.go", []string{
		"s.rememberRequest(meta.GetId(), sum, outcome, number)", "_ = number",
	}},
	{"a Place is not verified", "devices", "fsm/rules_pool_placement.go", []string{
		" || (h.closed != noObstacle && !s.takesAsBackfill(h, w))", "",
		"!h.unused().Plus(b.extraRoom[number]).Covers(need)", "false",
		"b.allocation.Exceeds(s.limitsOf(w.rec.Team), w.rec, total) != (Limit{})", "false",
	}},
	{"a free GPU loses its share", "system/scheduler.TestPlan_FreeGPUsKeepTheirShare", "system/scheduler/restraint.go", []string{
		"r&sparesGPUs != 0 && room.GPUs > 0", "r&sparesGPUs != 0 && room.GPUs > 1",
	}},
	{"a user's limit forgets a GPU", "system/scheduler.TestPlan_NoUserExceedsTheLimit", "fsm/rules_pool_teams.go", []string{
		"h.owners.of(owner), more)", "h.owners.of(owner).Minus(Room{GPUs: 1}), more)",
	}},
	{"a device is freed before its process has ended", "devices", "transport/client/host_rank.go", []string{
		" || other.competesWith(r)", "",
	}},
	{"a lost host is counted as a restart", "restarts", "fsm/rules_failure_restart.go", []string{
		"isFree := !isProgramAtFault(cause)",
		`isFree := !isProgramAtFault(cause) && cause.GetMachine() == ""`,
	}},
	{"every role pays for a restart of its job", "restarts", "fsm/rules_job_restart.go", []string{
		"&musterv1.Cause{Fault: musterv1.Cause_FAULT_PEER}", "&musterv1.Cause{}",
	}},
	{"roles that have left their hosts together never queue again", "progress", "fsm/rules_pool_preemption.go", []string{
		"case !anyIsStopping && ", "case false && !anyIsStopping && ",
	}},
	{"a stop that a restore has undone is counted as a restart", "restarts", "fsm/rules_failure_blame.go", []string{
		"case exit.GetOrdered():", "case false:",
	}},
	{"a preemption is counted as a restart", "restarts", "fsm/rules_pool_preemption.go", []string{
		"s.newCause(musterv1.Cause_FAULT_PREEMPTION, why)", "s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, why)",
	}},
	{"hosts of an elastic world get different sizes", "size", "fsm/view_orders.go", []string{
		"worldSize, _ := wantedSize(spec)", "worldSize, _ := wantedSize(spec)\nworldSize = max(worldSize, min(place, 1)*MaxSize(spec))",
	}},
	{"a program is killed before its grace period has ended", "outcome", "cmd/internal/host/agent/orders.go", []string{
		"one.program.StopNow(timeout)", "one.program.StopNow(timeout / 2)",
	}},
	{"an agent starts an adopted order again", "once", "cmd/internal/host/agent/orders.go", []string{
		"if program == nil {", "if program == nil || program.Running() {",
	}},
	{"an order is not synced before its start", "once", "cmd/internal/host/statedir/watermark.go", []string{
		"mode = machine.InPlace", "mode = machine.Unsynced",
	}},
	{"a stop is confirmed while its run is starting", "fencing", "transport/client/host_fitness.go", []string{
		"found && r.isStarting()", "found && false",
	}},
	{"a run is spawned while its stop is queued", "fencing", "transport/client/host.go", []string{
		" && !h.hasStop(r)", "",
		" || h.member.client.now().After(lease)", "",
	}},
	{"the end of a world stops the programs of jobs on its host", "outcome", "transport/client/host.go", []string{
		"r.Order.GetGeneration() == e.GetGeneration()", "r.Order.GetGeneration() == e.GetGeneration() || r.started && r.Order.GetReplica() != nil",
	}},
	{"a new leader takes its election for a lease of silence", "expiry", "system/leadership.go", []string{
		"s.Number(), s.ClockNs()", "s.Number(), s.ClockNs()+min(s.ShortestLeaseNs(), 10e9)",
	}},
	{"a watch goes on from now after a reconnect", "watch", "transport/client/watch.go", []string{
		"pause.reset()", "pause.reset()\nnext.From = 0",
	}},
	{"the state machine reads a clock", "replicas", "fsm/rules_failure_restart.go", []string{
		"rec.PausedUntilNs = s.core.ClockNs + pauseNs", "rec.PausedUntilNs = s.core.ClockNs + pauseNs - time.Now().UnixMilli()%100",
	}},
	{"an order that has waited for a new lease is never executed", "progress", "transport/client/receive.go", []string{
		"m.host.confirmed(s.round)", "",
	}},
	{"the worlds of a host share one copy of their uploads", "frozen", "cmd/internal/host/uploads/store.go", []string{
		"short, order.GetGeneration(), id[:8]", "short[:1], 1, id[:0]",
	}},
	{"an agent keeps the files of ranks that have ended", "leftovers", "cmd/internal/host/agent/orders.go", []string{
		"a.cfg.State.Forget(rank.Number)", "",
	}},
	{"a parked process wakes as another command", "warm-start", "cmd/internal/host/agent/standby_wake.go", []string{
		" || !slices.Equal(earlier.Args, next.Args)", "",
	}},
	{"a batch node misses the reason for its stop", "stop-announced", "cmd/internal/host/agent/orders.go", []string{
		"one.kind().announceStop(one, reason)", "",
	}},
	{"an exit waits for a progress file that hangs", "progress,leftovers", "cmd/internal/host/agent/progress.go", []string{
		"case <-time.After(lastReadTimeout):", "",
	}},
})

// neededFaults has the value of -having for each mutant that few kinds of faults reveal.
var neededFaults = map[string]string{
	"an exit waits for a progress file that hangs":  "paths of a world",
	"an order is executed after the lease":          "for a lease",
	"a write is acknowledged before it is synced":   "all servers lose power",
	"an agent starts an adopted order again":        "an agent crashes",
	"an order is not synced before its start":       "loses power briefly",
	"a stop is confirmed while its run is starting": "hangs briefly",
	"a run is spawned while its stop is queued":     "hangs long",
}

// apply returns the path of the mutant's file, and its text.
func (m mutant) apply(t *testing.T) (path, text string) {
	path, err := filepath.Abs(filepath.Join("../../../..", m.file))
	require.NoError(t, err)
	return path, plant.Edit(t, m.name, path, m.edits)
}

// overlay returns the flag of the go command that applies the mutant.
func (m mutant) overlay(t *testing.T) string {
	path, text := m.apply(t)
	return plant.Overlay(t, map[string]string{path: text})
}

// TestMutants_FitTheSource notices at once when a change has outdated the text of a mutant.
func TestMutants_FitTheSource(t *testing.T) {
	for _, m := range mutants {
		m.apply(t)
	}
}

// TestMutants_Compile compiles only the package of each mutant, without optimization.
func TestMutants_Compile(t *testing.T) {
	need.Long(t, "check-mutants")
	for _, m := range mutants {
		output, err := exec.CommandContext(t.Context(), "go", "build", m.overlay(t), "-gcflags=-N -l -dwarf=false", "muster/"+filepath.Dir(m.file)).CombinedOutput()
		require.NoError(t, err, "adapt the mutant %q: %s", m.name, output)
	}
}

// TestMutants_AreCaught builds the simulation with each mutant. "make sim-mutants" runs it.
func TestMutants_AreCaught(t *testing.T) {
	need.Long(t, "sim-mutants")
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			if dir, test, ok := strings.Cut(m.checks, "."); ok {
				output, _ := exec.CommandContext(t.Context(), "go", "test", m.overlay(t), "-vet=off", "-run=^"+test+"$", "muster/"+dir).CombinedOutput()
				require.Contains(t, string(output), "--- FAIL: "+test)
				require.NotContains(t, string(output), "panic: ")
				fmt.Printf("%s: caught by %s\n", m.name, test)
				return
			}
			path, text := m.apply(t)
			args := []string{
				"test", replay.OverlayWith(t, map[string]string{path: text}), "-vet=off", "-v", "-count=1", "-timeout=0", "-run=^TestSeeds$", ".",
				"-seeds", mutantSeeds, "-expect", m.checks, "-having", neededFaults[m.name], fmt.Sprint("-workers=", *workers),
			}
			if m.checks == string(repeats) {
				args = append(args, "-twice=20")
			}
			output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
			require.NoError(t, err, "%s", output)
			fmt.Printf("%s: %s\n", m.name, regexp.MustCompile(`(?m)^caught by .*`).Find(output))
		})
	}
}
