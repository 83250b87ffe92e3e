package simulation

import (
	"context"
	"slices"
	"sync"

	"muster/cmd/testing/e2e/workload"
)

// Rare situations, which a run counts.
const (
	writeLost         workload.Situation = "a server lost a write that was not synced"
	diskHung          workload.Situation = "a server exited because its disk hung"
	snapshotInstalled workload.Situation = "a server installed a snapshot of the leader"
	requestOvertaken  workload.Situation = "a request of Raft overtook another by a second"
	suffixDeleted     workload.Situation = "a server deleted entries that its leader lacked"
	serverRejoined    workload.Situation = "a server rejoined with an empty disk"
	serverReplaced    workload.Situation = "a server was replaced"
	fileLost          workload.Situation = "a host lost a file that was not synced"
	programAdopted    workload.Situation = "an agent adopted a running program"
	exitAdopted       workload.Situation = "an agent found an exit that it had missed"
	strayDismissed    workload.Situation = "an agent stopped a program that its state lacked"
	startTooLate      workload.Situation = "a keeper found that the lease had ended"
	keepRanOut        workload.Situation = "a keeper stopped a program that had no agent"
	progressHung      workload.Situation = "an agent read a progress file on a dead mount"
	hungStartStopped  workload.Situation = "a start on a dead mount obeyed a stop"
	setAside          workload.Situation = "a host set itself aside"
	directoryReused   workload.Situation = "a run got the directory of an earlier one"
	startedWarm       workload.Situation = "a parked process became a run"
	nodeStopped       workload.Situation = "the cluster stopped a batch node"
	pullHung          workload.Situation = "a pull hung"
	pullCanceled      workload.Situation = "a pull ended because no run needed it"
	pullOrphaned      workload.Situation = "an agent ended in the middle of a pull"
	runPaused         workload.Situation = "a keeper paused its program"
	runResumed        workload.Situation = "a paused program went on"
	pausedRunKilled   workload.Situation = "a paused program was killed"
	pausePostponed    workload.Situation = "a program outlasted its wait while the servers were out"
	nameTaken         workload.Situation = "a second machine took the name of a host"
	faultHitAim       workload.Situation = "a fault struck during a recovery"
)

// required are the situations that a test of many seeds must reach.
var required = slices.Concat([]workload.Situation{
	writeLost, diskHung, snapshotInstalled, serverRejoined, serverReplaced, fileLost, programAdopted, exitAdopted,
	strayDismissed, startTooLate, keepRanOut, progressHung, hungStartStopped, setAside, faultHitAim, streamResumed,
	pullHung, pullCanceled, pullOrphaned, requestOvertaken, suffixDeleted, directoryReused, startedWarm, nodeStopped,
	callerOutlasted, callerLost, runPaused, runResumed, pausedRunKilled, pausePostponed, nameTaken,
}, rulesSituations, workload.Situations)

// Common situations, which only faults look for.
const (
	leaderElected  workload.Situation = "a server began to lead"
	serverStarted  workload.Situation = "a server started"
	agentStarted   workload.Situation = "an agent started"
	orderAccepted  workload.Situation = "an agent was accepting an order"
	uploadUnpacked workload.Situation = "an agent was unpacking an upload"
	keeperStarted  workload.Situation = "a keeper was starting its program"
	programStarted workload.Situation = "a program started"
	programAsked   workload.Situation = "a program was asked to end"
)

// aims are the moments at which something is under way, so that a fault does most harm.
var aims = []workload.Situation{
	leaderElected, serverStarted, snapshotInstalled, agentStarted, programAdopted, orderAccepted, orderAccepted, programStarted, programAsked,
	uploadUnpacked,
	runPaused, workload.RestoreBegan, workload.HostLost, workload.WorldRestarting, workload.WorldPreempted,
}

// moments tells faults of the situations that they wait for. The zero value is ready for use.
type moments struct {
	mu      sync.Mutex
	waiting []*ambush
}

type ambush struct {
	situation workload.Situation
	subject   chan string
}

// pass wakes the fault that has waited longest for a situation.
func (m *moments) pass(situation workload.Situation, subject string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i := slices.IndexFunc(m.waiting, func(a *ambush) bool { return a.situation == situation }); i >= 0 {
		m.waiting[i].subject <- subject
		m.waiting = slices.Delete(m.waiting, i, i+1)
	}
}

// await returns the subject of the next such situation. came is false if ctx ends first.
func (m *moments) await(ctx context.Context, situation workload.Situation) (subject string, came bool) {
	a := &ambush{situation, make(chan string, 1)}
	m.mu.Lock()
	m.waiting = append(m.waiting, a)
	m.mu.Unlock()
	select {
	case subject := <-a.subject:
		return subject, true
	case <-ctx.Done():
		return "", false
	}
}
