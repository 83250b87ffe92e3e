package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/child/container"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/collectives"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/pmi"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// run is a program that has not ended.
type run struct {
	of       machine.Generation
	rank     *client.Rank
	program  machine.Program
	user     *machine.User // nil for that of the agent
	progress progress      // guarded by monitor.mu
	warned   uint64        // the last warning that it got; only NoticeRank uses it
	peak     atomic.Uint64 // the most memory in a sample
	samples  int           // only followUsage uses it
	gpus     gpuWatch      // the same
	ownGPUs  gpuWatch      // the same, for its series
	grace    time.Duration // the world's
	done     chan struct{} // closed when it has ended, and the client knows how
	standby  *standby      // nil unless its world has one

	collectives *collectives.Watch // nil unless its world is watched
}

// stoppedByAgent is why programs end that their agent has ended by itself.
const stoppedByAgent = "the agent of its host was stopped"

func (a *Agent) logOf(rank *client.Rank) hclog.Logger {
	return a.log.With("world", rank.Order.GetProc().GetWorld(), "rank", rank.Order.GetProc().GetRank())
}

// Accept chooses the port of rank 0, and keeps the order for a later agent.
func (a *Agent) Accept(rank *client.Rank) error {
	a.ordered.Store(true)
	// A host learns only of the end of the generation that has sent its last order. The release comes
	// last, so that the new generation gets another port.
	defer a.cfg.Ports.ReleaseOthers(machine.GenerationOf(rank.Order))
	a.uploads.Use(rank.Number, rank.Order)
	// The other hosts start their ranks once this one has named a port. After that a world without a
	// restart policy cannot move, so look for a fault now.
	named := rank.Order.GetMasterPort() != 0 || a.cfg.Ports.Has(machine.GenerationOf(rank.Order), rank.Order.GetAttempt())
	if !named && rank.Order.GetPlaces() > 1 && !a.isClosed() {
		if err := a.probe(); err != nil {
			return a.blameHost(rank, err)
		}
	}
	if rank.Order.GetExec() != nil && rank.Order.GetMasterPort() == 0 {
		take := a.cfg.Ports.Take
		if rank.Order.Exec.Steps && rank.Order.GetPlaces() > 1 {
			take = a.cfg.Ports.TakeHighest
		}
		port, err := take(machine.GenerationOf(rank.Order), rank.Order.GetAttempt())
		if err != nil {
			return a.blameHost(rank, err)
		}
		rank.Order.MasterPort = port
	} else if rank.Order.GetProc().GetRank() == 0 {
		a.cfg.Ports.Hold(machine.GenerationOf(rank.Order), rank.Order.GetAttempt(), rank.Order.GetMasterPort())
	}
	if err := a.cfg.State.Keep(rank); err != nil {
		return a.blameHost(rank, err)
	}
	return nil
}

// Forget drops the order, since the cluster knows how the rank ended.
func (a *Agent) Forget(rank *client.Rank) {
	if a.survivors.postponeForget(rank.Number) {
		return
	}
	a.uploads.Release(rank.Number)
	a.cfg.State.Forget(rank.Number)
}

// Spawn starts a rank's program.
func (a *Agent) Spawn(rank *client.Rank) {
	if a.isClosed() {
		return
	}
	if a.watermark.MayHaveRun(rank) {
		rank.Exited(lostWithBoot())
		return
	}
	if exit := a.withoutEnvironment(rank); exit != nil {
		rank.Exited(exit)
		return
	}
	a.warnOfTooFewProcessors(rank)
	program, err := a.start(rank)
	if err != nil {
		a.cannotStart(rank, err)
		return
	}
	a.watch(rank, program)
}

// Resume takes over a program from an earlier agent.
func (a *Agent) Resume(rank *client.Rank) (found bool) {
	a.cfg.Ports.ReleaseOthers(machine.GenerationOf(rank.Order)) // see Accept
	a.uploads.Use(rank.Number, rank.Order)
	a.cfg.Ports.Hold(machine.GenerationOf(rank.Order), rank.Order.GetAttempt(), rank.Order.GetMasterPort())
	program := a.adopted[rank.Number]
	if program == nil && rank.Number <= a.lastOfEarlierBoot {
		rank.Exited(lostWithBoot())
		return true
	}
	if program == nil {
		return false
	}
	if program.Running() {
		rank.Started()
	}
	a.logOf(rank).Info("rank goes on")
	a.watch(rank, program)
	return true
}

// start starts the keeper of a rank. The error is an unwellError unless the world is the reason.
func (a *Agent) start(rank *client.Rank) (machine.Program, error) {
	order := a.withOwnExec(rank.Order)
	exec := order.GetExec()
	if exec == nil {
		return nil, errors.New("the world has no program for a host to run: its procs join by themselves")
	}
	if err := rankenv.CheckSecrets(exec); err != nil {
		return nil, err
	}
	u, err := a.users.ofOrder(order)
	if err != nil {
		return nil, err
	}
	inside, err := a.containerOf(order, u)
	if err != nil {
		return nil, err
	}
	if err := a.watermark.Cover(rank, rank.NewestOrder()); err != nil {
		return nil, unwellError{err}
	}
	var shared string
	if u != nil {
		shared, err = a.cfg.State.Share(rank.Number, u)
		if err != nil {
			return nil, unwellError{fmt.Errorf("a directory for user %s: %w", u.Name, err)}
		}
	}
	mark := rankenv.Mark(rank.Number, a.cfg.State.Key())
	log, files, err := a.output.Open(order)
	if errors.Is(err, logs.ErrNameTaken) {
		return nil, err
	}
	if err != nil {
		return nil, unwellError{err}
	}
	progress, err := a.cfg.State.ProgressPath(rank.Number)
	if err != nil {
		a.logOf(rank).Warn("rank cannot report its progress", "error", err)
	}
	spec := a.specOf(rank, order, u, inside, mark, progress)
	spec.SharedDir = shared
	spec.Log = log
	if err := forScript(&spec, order, progress); err != nil {
		files.Close()
		return nil, err
	}
	if err := a.forCollectives(&spec, order, progress); err != nil {
		a.logOf(rank).Warn("the collectives of a rank are not watched, since its hook cannot be written", "error", err)
	}
	if err := errors.Join(forMpirun(&spec, order, progress), a.forSteps(&spec, order, inside, progress)); err != nil {
		files.Close()
		return nil, unwellError{err}
	}
	program, err := a.startOrWake(rank.Number, order, spec, mark, files)
	if err != nil {
		return nil, unwellError{err}
	}
	return program, nil
}

// withOwnExec applies Config.Exec to an order.
func (a *Agent) withOwnExec(order *musterv1.SpawnOrder) *musterv1.SpawnOrder {
	if a.cfg.Exec != nil {
		order = proto.CloneOf(order)
		order.Exec = a.cfg.Exec
	}
	return order
}

// specOf describes the program of a rank for its keeper, and provides its TMPDIR. order is that of
// the rank, with Config.Exec applied. u is nil for the user of the agent, and inside for a program
// without a container.
func (a *Agent) specOf(
	rank *client.Rank, order *musterv1.SpawnOrder, u *machine.User, inside *container.Info, mark, progress string,
) keeper.Spec {
	exec := order.GetExec()
	if exec.GetSteps() { // a node stays outside, and starts its script and its tasks inside
		inside = nil
	}
	var user *syscall.Credential
	if u != nil {
		user = &u.Credential
	}
	dir := a.uploads.WorkingDirectory(order, u)
	inherited, scratch := a.scratch.Provide(a.inherited(order, u, dir), order, user)
	env := rankenv.BuildIn(inside, inherited, a.cfg.Client.Servers(), a.fence.renumber(order), mark, progress)
	spec := keeper.Spec{
		Dir: a.cfg.State.RankDir(rank.Number), Program: exec.GetProgram(), Args: exec.GetArgs(), User: user,
		Env: a.uploads.WithVariable(env, order, u), WorkingDirectory: dir, Scratch: scratch,
		LogBytes: a.cfg.LogBytes, Keep: a.cfg.Keep,
		StopSignal: stopSignal(exec), Grace: time.Duration(order.GetProcTimeoutNs()),
	}
	enter(&spec, inside)
	spec.Claim = a.encodeProgramInfo(order)
	spec.Env = rankenv.Delete(spec.Env, a.cfg.Surplus.Of(order)...)
	spec.Env = a.gpus.Give(spec.Env, order.GetDevices())
	spec.MPI = pmi.Offer(order)
	spec.Secrets, _ = rankenv.SecretLines(exec)
	spec.StartBy = a.cfg.State.Machine().Uptime() // read first, so that a delay makes the deadline earlier
	spec.StartBy += rank.StartWithin()
	spec.SignalGroup = exec.GetSignalTo() == musterv1.Exec_SIGNAL_TO_GROUP
	spec.Ulimits = a.ulimitsOf(order)
	spec.LogFile, spec.StderrFile = a.outputFilesOf(order)
	spec.Ranks = order.GetLocalWorldSize()
	if spec.Dir == "" && progress != "" {
		spec.TempDir = filepath.Dir(progress)
	}
	if order.GetProc().GetRank() == 0 {
		spec.Port = order.GetMasterPort()
	}
	return spec
}

const (
	// prepareInterval is how often the agent checks whether enough keepers are ready.
	prepareInterval = time.Second
	// maxReady is the greatest number of keepers that are ready. Each takes 0.7 MB, and shares 2 MB.
	maxReady = 16
)

// prepare keeps a keeper and a directory ready for each free slot of a pool host until ctx ends.
func (a *Agent) prepare(ctx context.Context) {
	defer a.keepers.Release()
	if len(a.cfg.Offer.GetWorlds()) > 0 {
		return // it gets all its ranks at once
	}
	if !a.cfg.State.IsLocal() {
		return
	}
	_ = a.keepers.Prepare(0)         // starts none, but lets those of the first ranks return
	_ = a.cfg.State.PrepareSpares(0) // the same for directories
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(prepareInterval):
		}
		if a.groups != nil {
			a.groups.Trim()
		}
		free := int(a.cfg.Offer.GetSlots()) - len(a.all())
		if err := a.keepers.Prepare(min(free, maxReady)); err != nil {
			a.log.Debug("no keeper is ready", "error", err)
		}
		if !a.keepers.Quiet() {
			continue
		}
		if err := a.cfg.State.PrepareSpares(min(free, maxReady)); err != nil {
			a.log.Debug("no directory is ready", "error", err)
		}
	}
}

// Release ends what only this agent needs, before another one replaces it in its process. Parked
// processes may hang, so they end afterwards, when their sockets are closed.
func (a *Agent) Release() {
	a.gpus.Release()
	a.keepers.Release()
}

// stopSignal returns the signal that asks a program to end.
func stopSignal(exec *musterv1.Exec) syscall.Signal {
	return cmp.Or(syscall.Signal(exec.GetStopSignal()), syscall.SIGTERM)
}

// watch reports how a program is until it has ended.
func (a *Agent) watch(rank *client.Rank, program machine.Program) {
	path, _ := a.cfg.State.ProgressPath(rank.Number)
	one := &run{
		of: machine.GenerationOf(rank.Order), rank: rank, program: program,
		progress: progress{machine: a.cfg.State.Machine(), path: path, phase: phaseStart, since: time.Now()},
		grace:    time.Duration(rank.Order.GetProcTimeoutNs()), user: a.users.ofRun(rank), done: make(chan struct{}),
	}
	if a.adopted[rank.Number] != nil {
		one.peak.Store(a.cfg.State.Peak(rank.Number))
		go a.expectEnd(one, time.Second) // it may have been killed under the earlier agent
	}
	a.addStandby(one)
	one.watchCollectives(a.adopted[rank.Number] != nil)
	a.mu.Lock()
	a.runs[rank.Number] = one
	a.mu.Unlock()
	log := a.logOf(rank)
	a.output.Track(rank, a.laterRuns(rank))
	if local, ok := program.(*keeper.Program); ok {
		local.OnLogFileError(rank.LogFileFailed)
	}
	endPMI := a.pmi.Relay(rank, program)
	a.running.Go(func() { a.awaitExit(one, log, endPMI) })
}

// awaitExit reports the start of a program, waits for its exit, reports that, and removes the run.
func (a *Agent) awaitExit(one *run, log hclog.Logger, endPMI func()) {
	rank := one.rank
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
	if status.Group != nil && a.groups != nil {
		a.groups.Recycle(status.Group, limitsOf(rank.Order))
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
		a.unsaved = fmt.Errorf("world %s: the log of rank %d is incomplete: %s",
			one.of.World, rank.Order.GetProc().GetRank(), status.LogError)
		a.mu.Unlock()
	}
	log.Info("rank ended", "code", status.Code, "signal", status.Signal, "failure", status.Failure)
	if one.hasSteps() {
		status = withFailureOfNode(status)
	}
	lines := withException(a.output.LastLines(rank, status), status.Error)
	a.monitor.readLast(one)
	a.output.Record(rank.Number, a.readingOf(one, keeper.Usage{}, nil)) // for its last steps and its last save
	a.output.End(rank)
	status.Usage.Memory = max(status.Usage.Memory, one.peak.Load())
	a.reportEnd(rank, status, rankenv.Redact(lines, rank.Order.GetExec()))
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.runs, rank.Number) // not earlier: stopAll waits for the runs that are here
}

// withException adds the exception in a program's error file to its last lines, or the reason why
// that file could not be read.
func withException(lines, exception string) string {
	switch {
	case strings.HasPrefix(exception, keeper.UnreadError) && lines != "":
		// The last line is the cause of the exit, so it stays last.
		lastLine := strings.LastIndexByte(strings.TrimRight(lines, "\n"), '\n') + 1
		return logs.LastLines([]byte(lines[:lastLine]+exception+"\n"+lines[lastLine:]), false)
	case exception != "" && !strings.Contains(lines, exception):
		return logs.LastLines([]byte(strings.TrimPrefix(lines+"\n"+exception, "\n")), false)
	}
	return lines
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

// StopRank asks a program to exit. Systems such as Slurm reserve the hosts of a job, and signal all
// processes on all of them. Then the order may arrive before the signal.
func (a *Agent) StopRank(rank *client.Rank, timeout time.Duration, reason string) {
	one := a.run(rank.Number)
	if one == nil {
		return
	}
	a.logOf(rank).Info("rank is asked to end", "timeout", timeout, "reason", reason)
	hasOutputFile := rank.Order.GetLogFile() != "" || rank.Order.GetErrorFile() != ""
	if local, ok := one.program.(*keeper.Program); ok && hasOutputFile {
		local.Explain(reason)
	}
	if one.hasSteps() {
		a.tellNode(one, batchnode.Notice{Stop: reason})
	}
	if len(a.cfg.Offer.GetWorlds()) > 0 {
		one.program.Stop(timeout, "") // the cluster knows why
	} else {
		one.program.StopNow(timeout)
		go a.expectEnd(one, timeout+dyingTime)
	}
}

// SignalRank sends a program a signal.
func (a *Agent) SignalRank(rank *client.Rank, signal syscall.Signal) {
	if one := a.run(rank.Number); one != nil {
		one.program.Signal(signal)
	}
}

func (a *Agent) run(number uint64) *run {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.runs[number]
}

// Stop asks all programs to end, without an order of the cluster.
func (a *Agent) Stop() {
	for _, one := range a.all() {
		one.program.Stop(cmp.Or(a.cfg.Grace, one.grace), stoppedByAgent)
	}
}

// stopAll calls Stop and waits until the programs have ended. It kills those that still run when
// hurry is closed.
func (a *Agent) stopAll(hurry <-chan struct{}) {
	a.Stop()
	for _, one := range a.all() {
		select {
		case <-one.done:
		case <-hurry:
			one.program.Kill()
			<-one.done
		}
	}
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

// refuse starts nothing from now on.
func (a *Agent) refuse() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
}

func (a *Agent) isClosed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.closed
}

// close ends every program of a membership that is over, and forgets them unless the next agent
// must report how they ended.
func (a *Agent) close(hurry <-chan struct{}) {
	a.refuse()
	a.standbys.dismiss(func(*standby) bool { return true })
	a.stopAll(hurry)
	a.running.Go(a.images.Close)
	a.awaitChores()
	a.cfg.Ports.ReleaseAll()
	a.cfg.State.RemoveTemp()
	if a.owes {
		return
	}
	orders, _ := a.cfg.State.Orders()
	for _, order := range orders { // the cluster does not want to know how these ended
		a.cfg.State.Forget(order.GetId())
		a.cfg.Output.Close(order.GetSpawn().GetProc().GetWorld())
	}
}

// awaitChores waits for the goroutines of an agent whose programs have ended. Those of a service
// may hang on a dead mount, and must not hold up the shutdown of its machine. Those of `muster run`
// may have output to pass on.
func (a *Agent) awaitChores() {
	if a.cfg.State.Path() == "" {
		a.running.Wait()
		return
	}
	done := make(chan struct{})
	go func() {
		a.running.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(probeTimeout):
		a.log.Warn("leaving without waiting for a file system that does not answer")
	}
}

// Summary describes the agent in a few words. It blocks while the agent hangs.
func (a *Agent) Summary() string { return fmt.Sprintf("ranks: %d", len(a.all())) }

// PMIReports implements client.PMIHandler.
func (a *Agent) PMIReports(newSession bool) []*musterv1.PMIReport { return a.pmi.Reports(newSession) }

// PMIReply implements client.PMIHandler.
func (a *Agent) PMIReply(r *musterv1.PMIReply) { a.pmi.Receive(r) }
