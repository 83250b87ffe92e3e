package keeper

import (
	"cmp"
	"errors"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
)

const (
	// broadcastWindow is how long a signal to the keeper itself counts as one that the program got,
	// too. systemd, Slurm and `kill -- -1` signal each process of a group, some milliseconds apart.
	broadcastWindow = 30 * time.Second
	// echoWindow is how long a signal to the keeper itself explains an order to pass the same one
	// on, or the end of the program.
	echoWindow = time.Second
	// leftoverGrace is the least time that processes which outlive the program have to end.
	leftoverGrace = 2 * time.Second
	// A keeper frees memory when the ranks that were started with it no longer need the processors:
	// after startupPerRank for each, and after maxStartup at the latest.
	startupPerRank, maxStartup = 250 * time.Millisecond, 10 * time.Second
	// startupGCPercent applies until then. It allows a heap of 2 MB, so that a keeper of short
	// programs seldom collects.
	startupGCPercent = 50
)

// process is the state of a keeper during one run.
type process struct {
	spec    Spec
	news    *os.File
	control *os.File
	files   files
	groups  string        // controlGroups at the start of the keeper
	oom     *oomJudge     // for this program
	guard   *guard        // nil if the program has no group of its own
	pmi     *pmiServer    // nil if the program has no PMI
	reaped  chan struct{} // closed when no child is left
	pauser  *pauser       // nil without Spec.Pause
	parked  *parked       // nil unless a process waits to become the program
	standby standbyFiles

	runsCopy   bool   // the program is a copy of Spec.Script
	scriptCopy string // the path of that copy, if it lies among the user's files

	heritage heritage // at the start of the keeper
	channel  *channel // nil without Spec.Channel; mu guards it once the program runs
	starting starting
	stuck    bool // a thread of awaitWrappedMPI may still hang on a dead mount

	mu        sync.Mutex
	status    Status
	asked     bool                         // the program is asked to end
	sent      bool                         // the stop signal was sent, by the keeper or to all processes
	reached   reach                        // the processes that must not get it again
	reason    string                       // why the host stops it; empty for any other stop
	unmatched map[syscall.Signal]time.Time // like heard, but takeUnmatched removes the signals that explain an order
	heard     map[syscall.Signal]time.Time // when the keeper itself last received each signal
	passed    *passedSignal                // the last one; nil if there was none
	workers   []proc.Entry                 // those below a shell that have had the stop signal
	deadline  *time.Timer                  // kills all processes; nil before the first stop
	until     time.Time                    // when deadline fires
	used      Usage                        // by the processes that were reaped
	exited    bool                         // the program was reaped, so another process may have its id
	isDoomed  bool                         // it was killed during a pause, so nothing of it may go on
	over      bool                         // nothing may be signalled, since the keeper may have another program

	// These are for the last line of Spec.LogFile, see whyEnded.
	explanation string         // the latest one from the agent
	stoppedFor  string         // why the first stop came, if the program still ran
	warning     syscall.Signal // the signal that has warned of the time limit; 0 = none

	mayAbandon bool          // see abandonLater
	abandoned  chan struct{} // ends the wait for the program
}

func newProcess(spec Spec, news, control *os.File) *process {
	return &process{
		spec:      spec,
		news:      news,
		control:   control,
		status:    Status{Keeper: os.Getpid()},
		unmatched: map[syscall.Signal]time.Time{},
		heard:     map[syscall.Signal]time.Time{},
		reaped:    make(chan struct{}),
		abandoned: make(chan struct{}),
	}
}

// run runs the program, and reports whether the keeper can take another one.
func (k *process) run(signals <-chan os.Signal, passed []*os.File) (reusable bool) {
	k.guard = newGuard(k.spec.ownGroup())
	defer k.standby.close()
	defer func() {
		if k.parked != nil && !k.status.Started {
			k.parked.kill()
		}
	}()
	if err := k.files.open(k.spec, passed); err != nil {
		k.guard.close()
		k.publish(func(s *Status) {
			s.Ended, s.HostFault = true, true
			s.Code, s.Failure = CodeCannotRun, "its log: "+err.Error()
		})
		return false
	}
	exception, err := newErrorFile(k.spec)
	if err == nil {
		defer exception.file.Close()
		if !k.spec.Guest {
			k.spec.Env = append(k.spec.Env, exception.variable())
		}
	}
	unlock := lockResources(k.spec)
	finishScratch := k.spec.Scratch.protect(k.spec)

	// Start the program. It inherits the settings that the keeper has at that moment.
	restore := bequeath(k.spec.Tag, k.spec.ReservesMemory) // sets the tag and the OOM score
	allowHugePages()
	setTimerSlack(k.spec.TimerSlack)
	k.watchStart(unlock) // obeys a stop even if the start hangs
	for _, note := range k.spec.Notes {
		_, _ = k.files.stderr.WriteString("muster: note: " + note + "\n")
	}
	pid, code, err := k.start()
	defer k.pauser.close()
	resume := k.settleStart() // orders wait until resume
	disableHugePages()
	restore()
	k.files.closeProgramEnds()
	if err != nil {
		unlock()
		k.failStart(code, err)
		return false
	}

	// Serve the program while it runs.
	noticeShutdown := k.watchShutdown()
	k.noteStart(pid)
	resume()
	defer k.starting.hideOwner()
	done := make(chan struct{})
	defer close(done)
	go k.recordSignals(signals, done)
	if k.pauser != nil {
		go k.followLease(done)
	}
	startup := min(time.Duration(max(k.spec.Ranks, 1))*startupPerRank, maxStartup)
	defer time.AfterFunc(startup, forgetStartup).Stop() // frees memory
	end := k.awaitEnd(pid, finishScratch)

	// Collect its last output, and report its end.
	exitCode := shellCode(syscall.WaitStatus(end.status))
	noticeShutdown(exitCode)
	unlock()
	k.pmi.finish()
	end.unwritten, end.logError = k.files.close()
	message, errorFileHangs := exception.message(k.spec.Secrets, exitCode != 0)
	end.exception = message
	failure, whyEnded := cmp.Or(end.breach, end.oomFailure), k.whyEnded(end.status)
	logFileHangs := k.files.output.CloseLogFile(failure, whyEnded)
	verdict, endingFileHangs := k.closeChannel(failure, whyEnded)
	end.verdict = verdict
	hangs := k.removeScriptCopy() || logFileHangs || endingFileHangs || errorFileHangs || k.stuck
	if hangs {
		defer k.news.Close() // a thread that outlasts SIGKILL would keep it open
	}
	reusable = k.spec.Reuse && !hangs && k.isAsNew()
	k.publishEnd(end, reusable)
	return reusable
}

// failStart cleans up after a start that has failed, and reports why.
func (k *process) failStart(code uint32, err error) {
	k.pmi.close()
	k.guard.close()
	k.removeScriptCopy()
	late := errors.Is(err, errLate)
	if !late {
		k.files.output.StartLogFile(func(string) {}) // the failure of the start matters more
		k.files.output.CloseLogFile(err.Error(), "")
	}
	k.publish(func(s *Status) {
		s.Ended, s.Late = true, late
		s.HostFault = isMachineError(err)
		s.Code, s.Failure = code, err.Error()
	})
}

// noteStart reports that the program runs, and starts the parts of the keeper that serve it.
func (k *process) noteStart(pid int) {
	k.publish(func(s *Status) {
		s.Started, s.Program = true, pid
		s.Group = k.spec.ownGroup()
	})
	k.files.output.StartLogFile(k.noteLogFileError)
	k.guard.watch()
	k.oom.program = pid
	k.servePMI()
	if k.channel != nil {
		go k.serveChannel(k.channel)
	}
}

func (k *process) noteLogFileError(why string) {
	k.publish(func(s *Status) { s.LogFileError = cmp.Or(s.LogFileError, why) })
}

// ending is what a keeper collects for the last Status of a program.
type ending struct {
	status     unix.WaitStatus
	oomFailure string // see oomJudge.verdict
	breach     string // see guard.enforce
	isOfMemory bool   // breach is that of the memory limit
	left       string // names the processes that could not be killed
	usage      Usage
	spareGroup *Group // nil unless the group stays for another run

	exception string // see Status.Error
	verdict   verdict
	logError  error
	unwritten *Unwritten
}

// awaitEnd waits for the program, and ends its other processes. Then it removes their group, or
// leaves it for another run. The caller fills in the fields from exception on.
func (k *process) awaitEnd(pid int, finishScratch func()) (end ending) {
	end.status = k.reap(pid)
	end.oomFailure = k.oom.verdict(end.status)
	end.left = k.endRest(pid, end.status)
	end.breach = k.guard.enforce()
	end.isOfMemory = k.guard.hasMemoryBreach()
	usage, peak := k.finalUsage(end.isOfMemory)
	end.usage = usage
	finishScratch()
	if end.left == "" && k.mayLeaveGroup(peak) {
		k.guard.leave() // first, since a stop that arrives until then changes the group
		end.spareGroup = k.spec.Group.ResetForReuse()
	} else {
		leftInGroup := k.guard.close()
		end.left = cmp.Or(end.left, leftInGroup)
	}
	return end
}

// isAsNew reports whether the keeper has no process or output of its program left, is back in its
// own control groups and keyring, and would pass on the settings with which it began.
func (k *process) isAsNew() bool {
	nothingIsLeft := isClosed(k.reaped) && isClosed(k.files.copied)
	return nothingIsLeft && controlGroups() == k.groups && !stranded && readHeritage() == k.heritage
}

// publishEnd publishes the last status of a program that has run.
func (k *process) publishEnd(end ending, reusable bool) {
	k.publish(func(s *Status) {
		k.over = true
		if k.deadline != nil {
			k.deadline.Stop()
		}
		s.Ended, s.Reusable, s.PausedAt = true, reusable, 0
		s.Left = end.left
		s.Usage = end.usage
		s.Group = end.spareGroup
		k.setCause(s, end)
		s.Error = end.exception
		s.Cancelled, s.ByCaller = end.verdict.cancelled, end.verdict.byCaller
		if end.logError != nil {
			s.LogError, s.Unwritten = end.logError.Error(), end.unwritten
		}
	})
}

// setCause writes to a status how and why the program has ended. The caller holds k.mu.
func (k *process) setCause(s *Status, end ending) {
	s.HostFault = k.reason != ""
	s.Ordered = k.asked && k.reason == ""
	if end.status.Signaled() {
		s.Signal = uint32(end.status.Signal())
	} else {
		s.Code = uint32(end.status.ExitStatus())
	}
	s.Failure = end.oomFailure
	s.OutOfMemory = end.oomFailure != ""
	if end.breach != "" { // always SIGKILL, even if the program happened to exit before the guard's kill
		s.Code, s.Signal, s.Failure = 0, uint32(syscall.SIGKILL), end.breach
		s.OutOfMemory = end.isOfMemory
	}
	if k.sent && s.Failure == "" && obeys(*s, k.spec.StopSignal) {
		s.Failure = k.reason
	}
	k.pmi.judge(s, k.asked)
}

// unlessOver calls send, which signals processes, unless the end of the program was published.
func (k *process) unlessOver(send func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.over {
		send()
	}
}

// publish changes the status and tells the agent.
func (k *process) publish(change func(*Status)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	change(&k.status)
	k.send(k.status)
}

// send stores a status for the next agent, and tells the present one.
func (k *process) send(s Status) {
	line := statusLine(k.spec.Dir, s)
	// Errors are ignored, since a full disk must not keep the program from ending.
	switch {
	case k.spec.Dir == "":
	case !s.Late:
		_ = writeStatusLine(k.spec.Dir, s, line)
	case k.starting.reportedHang: // after a late start the directory must look unused
		_ = writeStatus(k.spec.Dir, Status{})
	}
	if _, err := k.news.Write(line); err != nil && s.Ended { // the agent has gone
		removeTemp(k.spec.TempDir)
	}
}

// reap waits for the program, and returns how it ended. An abandoned program counts as killed. In
// the background, reap collects all other children until none is left.
func (k *process) reap(program int) unix.WaitStatus {
	ended := make(chan unix.WaitStatus, 1)
	go func() {
		defer close(k.reaped)
		for {
			var status unix.WaitStatus
			var used unix.Rusage
			pid, err := unix.Wait4(-1, &status, 0, &used)
			k.addUsage(&used)
			switch {
			case errors.Is(err, unix.EINTR):
			case err != nil:
				return // no child is left
			case pid == program:
				ended <- status
			}
		}
	}()
	select {
	case status := <-ended:
		return status
	case <-k.abandoned:
		return unix.WaitStatus(unix.SIGKILL)
	}
}
