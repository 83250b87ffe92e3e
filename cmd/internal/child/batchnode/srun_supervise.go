package batchnode

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/slurm"
)

// policy says when srun ends its tasks.
type policy struct {
	killsOnFailure bool
	// wait (--wait) is how long tasks may run after the first exit. limit is --time. 0 means no limit.
	wait, limit time.Duration
}

func readPolicy(given slurm.Settings) (p policy, err error) {
	if setting, isGiven := given.Last("kill-on-bad-exit"); isGiven {
		p.killsOnFailure = strings.TrimPrefix(setting.Value, "=") != "0"
	}
	if setting, isGiven := given.Last("wait"); isGiven {
		seconds, err := slurm.ParseCount(setting.Value, 0)
		if err != nil {
			return p, setting.Errorf("%w", err)
		}
		p.wait = time.Duration(seconds) * time.Second
	}
	p.limit, err = given.TimeLimit()
	return p, err
}

// maxReported bounds the failed tasks that get a line. More would hide the first one.
const maxReported = 16

// supervision is the state of a step that runs.
type supervision struct {
	*srun
	status   Status // how srun itself will exit
	culprit  *culprit
	failedAt time.Time
	failures int
	// isEnding means that srun has begun to end the tasks, so no later exit is blamed.
	isEnding      bool
	kill          <-chan time.Time
	lastInterrupt time.Time
	meeting       meeting
}

// news is a message from a part. With isLost, the stream has broken and the message is empty.
type news struct {
	part *remotePart
	message
	isLost bool
}

// supervise follows the parts until all have ended.
func (s *srun) supervise(signals <-chan os.Signal) outcome {
	arriving := make(chan news)
	for _, p := range s.parts {
		go s.listen(p, arriving)
	}
	v := &supervision{srun: s}
	var limit <-chan time.Time
	if s.policy.limit > 0 {
		limit = time.After(s.policy.limit)
	}
	for left := len(s.parts); left > 0; {
		select {
		case n := <-arriving:
			v.handle(n)
			if n.Done != nil || n.isLost {
				left--
			}
		case received := <-signals:
			v.obey(received.(syscall.Signal))
		case <-limit:
			v.terminate("DUE TO TIME LIMIT")
		case <-v.kill:
			v.killAll("Job step aborted")
		}
	}
	if v.failures > maxReported {
		s.notef("error: %d more tasks have failed", v.failures-maxReported)
	}
	if v.culprit != nil {
		v.culprit.Ago = time.Since(v.failedAt)
	}
	if s.Visit != nil {
		s.Visit.lastStep.Store(&v.status)
	}
	return outcome{Code: v.status.ShellCode(), Culprit: v.culprit}
}

// listen passes on the output of a part, and its messages up to the last one.
func (s *srun) listen(p *remotePart, arriving chan<- news) {
	defer close(p.taken)
	defer p.stream.Close()
	for {
		kind, m, content, err := p.stream.receiveFrame()
		switch {
		case err != nil:
			arriving <- news{part: p, isLost: true}
			return
		case kind != frameMessage:
			s.write(kind, content)
		case m.InputTaken:
			p.taken <- struct{}{}
		default:
			arriving <- news{part: p, message: m}
			if m.Done != nil {
				return
			}
		}
	}
}

func (v *supervision) handle(n news) {
	name := v.job.Nodes[n.part.node].Name
	switch {
	case n.isLost && v.Visit.loss() != nil:
		v.isCutOff = true
	case n.isLost:
		v.notef("error: Node failure on %s", name)
		v.status.Code = max(v.status.Code, 1)
		v.head.send(message{Lost: name})
	case n.Exit != nil:
		if n.Exit.Stopped { // the task's node is ending
			v.head.send(message{Lost: name})
		}
		v.noteExit(n.part.node, *n.Exit)
	case n.Done != nil && v.culprit != nil && v.culprit.Node == n.part.node:
		v.culprit.Lines = n.Done.Lines
	case n.Barrier != nil:
		if all := v.meeting.enter(n.Barrier, len(v.parts)); all != nil {
			v.tellAll(message{Barrier: all})
		}
	}
}

// noteExit prints a task's failure, blames the first failed task, and ends the other tasks if the
// policy or MPI requires it. srun's status is the first signal, or else the highest exit code.
func (v *supervision) noteExit(node int, e exit) {
	if v.kill == nil && v.policy.wait > 0 {
		v.kill = time.After(v.policy.wait)
	}
	if e.Status.isSuccess() {
		return
	}
	what, slurmsWords := describeFailure(e.Status)
	v.failures++
	if v.failures <= maxReported {
		v.notef("error: %s: task %d: %s", v.job.Nodes[node].Name, e.Task, slurmsWords)
	}
	v.status = Status{Code: max(v.status.Code, e.Status.Code), Signal: cmp.Or(v.status.Signal, e.Status.Signal)}
	if v.isEnding || e.Stopped {
		return
	}
	if v.culprit == nil {
		v.culprit = &culprit{Node: node, Text: fmt.Sprintf("task %d of step %d %s", e.Task, v.grant.Step, what)}
		v.failedAt = time.Now()
	}
	if e.Aborts {
		v.killAll("Job step aborted, since the other tasks of this MPI program would wait for ever")
	} else if v.policy.killsOnFailure {
		v.terminate(fmt.Sprint("since task ", e.Task, " has failed"))
	}
}

// describeFailure words a failure twice: for the cause of the job, and as Slurm's srun prints it.
func describeFailure(status Status) (forCause, slurmsWords string) {
	if status.Signal == 0 {
		return fmt.Sprint("exited with code ", status.Code), fmt.Sprint("Exited with exit code ", status.Code)
	}
	meaning := status.Signal.String()
	capitalized := strings.ToUpper(meaning[:1]) + meaning[1:]
	return "was ended by " + cmp.Or(unix.SignalName(status.Signal), meaning), capitalized
}

// obey treats a signal as Slurm's srun does.
func (v *supervision) obey(s syscall.Signal) {
	isRepeated := time.Since(v.lastInterrupt) < time.Second
	passesInterrupt := s == syscall.SIGINT && v.Given.Has("disable-status")
	switch {
	case s == syscall.SIGPIPE:
	case s == syscall.SIGUSR1, s == syscall.SIGUSR2, passesInterrupt:
		v.tellAll(message{Signal: s})
	case s == syscall.SIGINT && !isRepeated && !v.Given.Has("quit-on-interrupt"):
		v.lastInterrupt = time.Now()
		v.notef("interrupt (one more within 1 sec to abort)")
	default:
		if v.Visit != nil {
			v.Visit.abortedBy.Store(int64(s))
		}
		v.killAll("forcing job termination")
	}
}

// terminate asks all tasks to end, and kills them after the grace period of the job.
func (v *supervision) terminate(why string) {
	v.notef("*** STEP %s.%d CANCELLED %s ***", v.job.Names.JobID, v.grant.Step, why)
	v.isEnding = true
	v.kill = time.After(v.job.Grace)
	v.tellAll(message{Signal: syscall.SIGCONT})
	v.tellAll(message{Signal: syscall.SIGTERM})
}

func (v *supervision) killAll(why string) {
	v.notef("%s", why)
	v.isEnding = true
	v.tellAll(message{Signal: syscall.SIGKILL})
}

func (v *supervision) tellAll(m message) {
	for _, p := range v.parts {
		p.stream.send(m)
	}
}
