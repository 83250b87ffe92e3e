package keeper

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/proc"
)

// This is the keeper's side of the dialogue with a parked process: see keeper_standby.go.

const (
	// A parked process has readyTimeout to answer, or busyTimeout if it is in a late import.
	readyTimeout, busyTimeout = 5 * time.Second, time.Second
	// lastLinesTimeout bounds the wait for the unread lines of a process that has ended.
	lastLinesTimeout = 100 * time.Millisecond
	// parkedNice gives a parked process a tenth of a busy processor. With less, its imports would take
	// many minutes.
	parkedNice = 10
	// maxBufferedOutput bounds each stream that a parked process passes on to its run.
	maxBufferedOutput = 32 << 10
)

// parked is a keeper's handle on a process that waits for the next run.
type parked struct {
	spec           Spec
	pid            int
	stamp          Stamp
	channel        *os.File
	channelFD      int // Fd would make the channel block
	stdout, stderr bufferedOutput
	niced          bool
	answerTimeout  atomic.Int64 // in nanoseconds; 0 until the process is first ready
	answer         chan string  // why the process refuses to wake; empty if it agrees
}

// park starts the process of a Spec with Standby.Beside. It reports to news until the process is
// woken or has ended. If the start fails, the result is only good for discard.
func park(spec Spec, news, journal *os.File) *parked {
	p := &parked{spec: spec, answer: make(chan string, 1)}
	if err := p.start(news, journal); err != nil {
		_ = json.NewEncoder(news).Encode(ParkedStatus{Ended: true, Refused: true, Note: err.Error()})
		_ = news.Close()
		return p
	}
	go p.listen(news)
	return p
}

func (p *parked) start(news, journal *os.File) (err error) {
	k := &process{spec: p.spec, standby: standbyFiles{journal: journal}}
	defer k.standby.close()
	defer k.files.closeProgramEnds()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|socketCloseOnExec, 0)
	if err != nil {
		return err
	}
	_ = unix.SetNonblock(pair[0], true)
	p.channelFD = pair[0]
	p.channel = os.NewFile(uintptr(pair[0]), "parked")
	k.standby.channel = os.NewFile(uintptr(pair[1]), "keeper")
	var errs [3]error
	k.files.stdin, errs[0] = os.Open(os.DevNull)
	k.files.stdout, errs[1] = p.stdout.open(p.spec)
	k.files.stderr, errs[2] = p.stderr.open(p.spec)
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	restore := bequeath(p.spec.Tag, p.spec.ReservesMemory) // the process inherits this and the following settings
	defer restore()
	allowHugePages()
	defer disableHugePages()
	setTimerSlack(p.spec.TimerSlack)
	hung := time.AfterFunc(readyTimeout, func() { // a start that hangs on a dead mount ends the keeper
		k.starting.mu.Lock() // never unlocked, so that no fork can follow
		_ = json.NewEncoder(news).Encode(ParkedStatus{Ended: true, Note: describeHang(k.starting.trace.Path())})
		proc.KillDescendants()
		os.Exit(0)
	})
	defer hung.Stop()
	p.pid, _, err = k.start()
	if err != nil {
		return err
	}
	p.stamp = k.status.Standby.Stamp
	if own, reversible := ownNice(); reversible {
		p.niced = unix.Setpriority(unix.PRIO_PGRP, p.pid, own+parkedNice) == nil
	}
	return nil
}

// listen reports the state of the process to news, until the process agrees to wake or gives up. It
// sends that outcome to p.answer.
func (p *parked) listen(news *os.File) {
	defer news.Close()
	status := ParkedStatus{Keeper: os.Getpid(), Pid: p.pid}
	for lines := bufio.NewScanner(p.channel); !status.Ended; {
		_ = json.NewEncoder(news).Encode(status)
		if !lines.Scan() {
			status.Ended, status.Note = true, Gone
			break
		}
		switch word, rest, _ := strings.Cut(lines.Text(), " "); word {
		case "ready":
			p.answerTimeout.Store(int64(readyTimeout))
			status.Ready, status.Note = true, rest
		case "busy":
			p.answerTimeout.CompareAndSwap(int64(readyTimeout), int64(busyTimeout))
			status.Ready = false
		case "yes":
			lacksOutput := rest == "whole" && (p.stdout.isCut.Load() || p.stderr.isCut.Load())
			if lacksOutput {
				p.answer <- fmt.Sprintf("the program prints more than %d KiB during its imports", maxBufferedOutput>>10)
			} else {
				p.answer <- ""
			}
			return
		default: // "no" or "again"
			status.Ended, status.Note = true, rest
			status.Refused = word != "again"
		}
	}
	if status.Note == "" {
		status.Note = Gone
	}
	_ = json.NewEncoder(news).Encode(status)
	p.answer <- status.Note
}

// wake turns the parked process into the program of a Spec, or returns why the program must start
// cold. The only error is errLate.
func (p *parked) wake(s Spec, f *files, journal *os.File) (cold string, err error) {
	const warming = "the parked process was not ready yet"
	if p.pid == 0 || p.isGone() {
		select {
		case cold = <-p.answer: // it may have given a reason
		case <-time.After(lastLinesTimeout):
		}
		return cmp.Or(cold, Gone), nil
	}
	timeout := time.Duration(p.answerTimeout.Load())
	if timeout == 0 {
		return warming, nil
	}
	p.restorePriority()
	_ = unix.Kill(-p.pid, unix.SIGCONT)
	_, _ = p.channel.WriteString(changedVariables(p.spec.Env, s.Env)) // after an error, listen answers
	select {
	case cold = <-p.answer:
	case <-time.After(timeout):
		cold = warming
	}
	if cold != "" {
		return cold, nil
	}
	p.restorePriority() // again, for a thread that the process was just starting
	for _, e := range proc.OwnDescendants() {
		bequeathTo(e.PID, s.Tag)
	}
	time.Sleep(s.Standby.Delay)
	if s.StartBy != 0 && Uptime() >= s.StartBy {
		return "", errLate
	}
	if p.isGone() {
		return Gone, nil
	}
	p.stdout.release(f.stdout)
	p.stderr.release(f.stderr)
	rights := unix.UnixRights(int(f.stdin.Fd()), int(f.stdout.Fd()), int(f.stderr.Fd()), int(journal.Fd()))
	if err := unix.Sendmsg(p.channelFD, []byte{0}, rights, nil, unix.MSG_NOSIGNAL); err != nil {
		return Gone, nil
	}
	// The process leaves a file in the socket that is slow to close, so the keeper does that later.
	time.AfterFunc(time.Second, func() { _ = p.channel.Close() }) // see _hang_up in standby_parked.py
	return "", nil
}

// isGone reports whether the process has ended. One that is being killed counts, although its
// socket is still open.
func (p *parked) isGone() bool {
	e, exists := proc.ReadEntry(strconv.Itoa(p.pid))
	return !exists || e.Exiting || proc.IsKilled(p.pid)
}

func (p *parked) restorePriority() {
	if p.niced {
		own, _ := ownNice()
		_ = unix.Setpriority(unix.PRIO_PGRP, p.pid, own)
	}
}

// changedVariables returns the message that turns one environment into another.
func changedVariables(from, to []string) string {
	var message strings.Builder
	for _, v := range from {
		name, _, _ := strings.Cut(v, "=")
		if !slices.ContainsFunc(to, func(v string) bool { return strings.HasPrefix(v, name+"=") }) {
			fmt.Fprint(&message, name, "\x00")
		}
	}
	for _, v := range to {
		if !slices.Contains(from, v) {
			fmt.Fprint(&message, v, "\x00")
		}
	}
	return message.String() + "\x00"
}

// kill kills the process with its descendants. It does not wait, since they may hang in a file
// system. The run that follows reaps them.
func (p *parked) kill() {
	if p.pid != 0 {
		_ = unix.Kill(-p.pid, unix.SIGKILL)
	}
	proc.KillDescendants()
	_ = p.channel.Close()
}

// discard ends a process that no run has taken, and removes its group. p may be nil.
func (p *parked) discard() {
	if p == nil {
		return
	}
	p.kill()
	k := &process{reaped: make(chan struct{}), guard: newGuard(p.spec.Group)}
	const noProgram = 0
	go k.reap(noProgram)
	k.killAll(k.killEverything)
	k.guard.close()
}

// bufferedOutput stores the output of a parked process until its run begins, so that the log is the
// same as after a cold start.
type bufferedOutput struct {
	mu     sync.Mutex
	buffer []byte
	to     *os.File // nil before release
	ended  bool
	isCut  atomic.Bool
}

// open returns the end of a pipe for the process.
func (h *bufferedOutput) open(s Spec) (*os.File, error) {
	read, write, err := Pipe()
	if err != nil {
		return nil, err
	}
	if s.User != nil {
		_ = write.Chown(int(s.User.Uid), -1) // as in outputPipe
	}
	go func() {
		defer read.Close()
		// The struct hides WriteTo, which ignores the buffer.
		_, _ = io.CopyBuffer(h, struct{ io.Reader }{read}, make([]byte, 4<<10))
		h.mu.Lock()
		defer h.mu.Unlock()
		h.ended = true
		_ = h.to.Close()
	}()
	return write, nil
}

func (h *bufferedOutput) Write(text []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.to != nil {
		_, _ = h.to.Write(text)
		return len(text), nil
	}
	room := maxBufferedOutput - len(h.buffer)
	if len(text) > room {
		h.isCut.Store(true)
	}
	h.buffer = append(h.buffer, text[:min(len(text), room)]...)
	return len(text), nil
}

// release writes the buffer to a file, and forwards later output there. Libraries and children may
// still write to the old pipe.
func (h *bufferedOutput) release(to *os.File) {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, _ = to.Write(h.buffer)
	h.buffer = nil
	if h.ended {
		return
	}
	if fd, err := unix.FcntlInt(to.Fd(), unix.F_DUPFD_CLOEXEC, 0); err == nil {
		h.to = os.NewFile(uintptr(fd), to.Name())
	}
}
