package agent

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	"muster/transport/client"
)

// run is a program that has not ended.
type run struct {
	of          machine.Generation
	rank        *client.Rank
	program     machine.Program
	log         hclog.Logger
	user        *machine.User // nil for the agent's user
	progress    progress      // guarded by monitor.mu
	duty        duty          // of a batch node; guarded by monitor.mu
	warned      uint64        // the last warning that it got; only NoticeRank uses it
	toldHang    string        // the last hang that its node was told of; likewise
	toldGPUsOut *uint64       // see tellOfGPUsOut
	peak        atomic.Uint64 // the most memory in a sample
	samples     int           // only followUsage uses it
	gpus        gpuWatch      // all GPUs that it sees; only followUsage uses it
	ownGPUs     gpuWatch      // its share of those GPUs, for its time series; only followUsage uses it
	grace       time.Duration // the time that the world allows between the stop signal and SIGKILL
	done        chan struct{} // closed when it has ended, and the client knows how
	standby     *standby      // its parked process; nil without Exec.Standby

	collectives machine.Collectives // nil unless its world is watched
}

func (r *run) machine() machine.Machine { return r.progress.machine }

func (a *Agent) logOf(rank *client.Rank) hclog.Logger {
	return a.log.With("world", rank.Order.GetProc().GetWorld(), "rank", rank.Order.GetProc().GetRank())
}

// watch adds the run of a program that was started or adopted, and follows it until its exit.
func (a *Agent) watch(rank *client.Rank, program machine.Program) {
	path, _ := a.cfg.State.ProgressPath(rank.Number)
	one := &run{
		of:       machine.GenerationOf(rank.Order),
		rank:     rank,
		program:  program,
		log:      a.logOf(rank),
		progress: progress{machine: a.machine, path: path, phase: phaseStart, since: time.Now()},
		grace:    time.Duration(rank.Order.GetProcTimeoutNs()),
		user:     a.users.ofRun(rank),
		done:     make(chan struct{}),
	}
	isAdopted := a.adopted[rank.Number] != nil
	if isAdopted {
		one.peak.Store(a.cfg.State.Peak(rank.Number))
		go a.expectEnd(one, time.Second) // its processes may have survived a SIGKILL under the earlier agent
	}
	one.enableProbes() // lets the monitor test the disk when the program is silent
	a.addStandby(one)
	one.watchCollectives(isAdopted)
	a.mu.Lock()
	a.runs[rank.Number] = one
	missedStop := a.closed // stopAll may have listed the runs before this one was added
	a.mu.Unlock()
	if missedStop {
		a.stop(one)
	}
	a.output.Track(rank, a.laterRuns(rank)) // later runs matter for finding this run's log
	program.OnLogFileError(rank.LogFileFailed)
	endPMI := a.pmi.Relay(rank, program) // exchanges the keys with which MPI programs start
	a.running.Go(func() { a.awaitExit(one, endPMI) })
}

// awaitExit reports the start of a program, waits for its exit, reports that, and removes the run.
func (a *Agent) awaitExit(one *run, endPMI func()) {
	rank, log := one.rank, one.log
	defer close(one.done)
	defer one.program.Close()
	status, err := one.program.Wait(func() {
		log.Info("rank started")
		one.standby.noteStart(log)
		a.cfg.Output.Started(rank.Order.GetProc().GetRank())
		rank.Started()
	})
	endPMI()
	if err != nil {
		return // the agent is being replaced
	}
	a.releaseCPUs(rank.Number)
	if status.Group != nil && a.groups != nil {
		a.groups.Recycle(status.Group, limitsOf(rank.Order)) // a later run may reuse the control group
	}
	if status.Late {
		a.postpone(one, status.Failure)
		return
	}
	if status.Left != "" {
		log.Error("a rank left processes that this agent may not end: end them by hand", "left", status.Left)
	}
	if status.Started {
		a.followSurvivors(rank, status.LeftProcesses())
	}
	if status.LogError != "" {
		log.Error("the log of a rank is incomplete", "error", status.LogError)
		a.mu.Lock()
		a.logError = fmt.Errorf("world %s: the log of rank %d is incomplete: %s",
			one.of.World, rank.Order.GetProc().GetRank(), status.LogError)
		a.mu.Unlock()
	}
	log.Info("rank ended", "code", status.Code, "signal", status.Signal, "failure", status.Failure)
	status = one.kind().exit(status)
	lines := withException(a.output.LastLines(rank, status), status.Error)
	a.monitor.readLast(one)                                             // reports the final progress before the exit
	a.output.Record(rank.Number, a.readingOf(one, keeper.Usage{}, nil)) // adds the last steps and save to the time series
	a.output.End(rank)
	status.Usage.Memory = max(status.Usage.Memory, one.peak.Load())
	a.reportEnd(rank, status, rankenv.Redact(lines, rank.Order.GetExec()))
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.runs, rank.Number) // not earlier: stopAll waits for the runs that are here
}

// postpone returns a run to the client, since its keeper was too late to start the program.
func (a *Agent) postpone(one *run, reason string) {
	a.logOf(one.rank).Warn("the rank was not started within a lease, and starts only if the cluster still wants it; "+
		"if that repeats, check the file system of its program", "reason", reason)
	one.program.Close() // the next keeper needs its directory
	a.output.Untrack(one.rank.Number)
	a.mu.Lock()
	delete(a.runs, one.rank.Number)
	a.mu.Unlock()
	one.rank.Postpone()
}

func (a *Agent) run(number uint64) *run {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.runs[number]
}

func (a *Agent) all() []*run {
	a.mu.Lock()
	defer a.mu.Unlock()
	var all []*run
	for _, one := range a.runs {
		all = append(all, one)
	}
	return all
}
