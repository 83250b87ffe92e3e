package keeper

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Files are what an agent passes to a program in place of a log.
type Files struct {
	// Stdin, Stdout and Stderr are the program's. Start closes them.
	Stdin, Stdout, Stderr *os.File
	// StdoutReader and StderrReader are the ends that the agent reads. The keeper reads on when the
	// agent has died, so that the program does not die of a broken pipe. nil with a terminal.
	StdoutReader, StderrReader *os.File
}

// all are the files in the order of their descriptors in the keeper.
func (f *Files) all() []*os.File {
	if f == nil {
		return nil
	}
	all := []*os.File{f.Stdin, f.Stdout, f.Stderr}
	if f.StdoutReader != nil {
		all = append(all, f.StdoutReader, f.StderrReader)
	}
	return all
}

// Close closes the files that Start would take. f may be nil.
func (f *Files) Close() {
	if f == nil {
		return
	}
	for _, file := range []*os.File{f.Stdin, f.Stdout, f.Stderr} {
		_ = file.Close()
	}
}

// Program is an agent's handle on a keeper and its program. Safe for concurrent use.
type Program struct {
	mark    string        // see Starter.Start
	keeper  atomic.Int64  // the keeper's process id; 0 before Wait has read it
	last    Status        // as of the adoption
	group   *Group        // nil if the program has none of its own
	news    *os.File      // statuses from the keeper
	control *os.File      // orders to the keeper
	onPMI   func(PMINews) // may be nil
	standby atomic.Pointer[StandbyStatus]
	hangs   atomic.Value // Status.Hangs
	paused  atomic.Int64 // Status.PausedAt
	mute    atomic.Bool  // the keeper was adopted before its first status, and has sent none since

	onLogFileError func(why string) // may be nil

	groupState atomic.Int32 // see groupOpen

	starter *Starter             // nil if the keeper was adopted
	lent    atomic.Pointer[idle] // the keeper, while it may return to starter

	dir    string     // of an adopted keeper
	asking sync.Mutex // guards spec
	spec   *Spec      // nil until an adopted keeper has sent it
}

// MakeDir creates the files of a Spec.Dir. Start does that, too, and is quicker if they exist.
func MakeDir(dir string) error {
	if unix.Access(filepath.Join(dir, controlFile), unix.F_OK) == nil {
		return nil // controlFile is created last, so all files exist
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := writeStatus(dir, Status{}); err != nil { // without it a later agent would start the program again
		return fmt.Errorf("write its status: %w", err)
	}
	for _, name := range []string{newsFile, controlFile} {
		if err := unix.Mkfifo(filepath.Join(dir, name), 0o600); err != nil && !errors.Is(err, os.ErrExist) {
			return fmt.Errorf("make a FIFO: %w", err)
		}
	}
	return nil
}

// connect makes the pipes, and returns the keeper's ends.
func (p *Program) connect(dir string) (news, control *os.File, err error) {
	if dir == "" {
		p.news, news, err = os.Pipe()
		if err != nil {
			return nil, nil, err
		}
		control, p.control, err = os.Pipe()
		return news, control, err
	}
	if err := MakeDir(dir); err != nil {
		return nil, nil, err
	}
	// Opening a FIFO for both reading and writing does not block.
	news, err = openRaw(filepath.Join(dir, newsFile), os.O_RDWR, 0)
	if err != nil {
		return nil, nil, err
	}
	if err := unix.Flock(int(news.Fd()), unix.LOCK_EX); err != nil { // the keeper inherits the lock
		return nil, nil, err
	}
	if err := p.open(dir); err != nil {
		return nil, nil, err
	}
	control, err = openRaw(filepath.Join(dir, controlFile), os.O_RDONLY, 0)
	return news, control, err
}

// Adopt connects to the keeper that an earlier agent started in dir, which may have ended. It
// fails if there never was one. It does not wait for a keeper that is still starting its program.
func Adopt(dir, mark string) (*Program, error) {
	p := &Program{mark: mark, dir: dir}
	if err := p.open(dir); err != nil {
		return nil, fmt.Errorf("adopt a keeper: %w", err)
	}
	p.reportOOMKills()
	alive := isLocked(p.news) // before readStatus, since the keeper may write its status and end
	var err error
	p.last, err = readStatus(dir)
	if err == nil && p.last.Keeper == 0 && !alive {
		err = errors.New("it was never started")
	}
	p.mute.Store(p.last.Keeper == 0)
	if err != nil {
		p.Close()
		return nil, fmt.Errorf("adopt a keeper: %w", err)
	}
	p.group = p.last.Group
	p.paused.Store(int64(p.last.PausedAt))
	return p, nil
}

// isLocked reports whether a keeper holds the other end of a FIFO.
func isLocked(fifo *os.File) (locked bool) {
	if conn, err := fifo.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) {
			locked = unix.Flock(int(fd), unix.LOCK_EX|unix.LOCK_NB) != nil
			// Otherwise this lock would look like a keeper's, also while a child has a copy before its exec.
			_ = unix.Flock(int(fd), unix.LOCK_UN)
		})
	}
	return locked
}

// Running reports whether the program ran, and had not ended, when it was adopted.
func (p *Program) Running() bool { return p.last.Started && !p.last.Ended }

// open opens the agent's ends of the FIFOs in dir.
func (p *Program) open(dir string) (err error) {
	p.news, err = os.OpenFile(filepath.Join(dir, newsFile), os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	p.control, err = os.OpenFile(filepath.Join(dir, controlFile), os.O_RDWR|syscall.O_NONBLOCK, 0)
	if err != nil {
		_ = p.news.Close()
	}
	return err
}

// Close disconnects from the keeper, which lets the program run on for Spec.Keep.
func (p *Program) Close() {
	oomWatch.remove(p)
	_ = p.news.Close()
	_ = p.control.Close()
	if k := p.lent.Swap(nil); k != nil {
		_ = k.socket.Close()
	}
}

// OnLogFileError registers f, which Wait calls with each Status.LogFileError. Call it before Wait.
func (p *Program) OnLogFileError(f func(why string)) { p.onLogFileError = f }

// Wait returns when nothing of the program is left, and how it ended. It calls started once the
// program runs. After Close it returns os.ErrClosed. Only one goroutine may wait.
func (p *Program) Wait(started func()) (Status, error) { return p.wait(p.news, started) }

// wait follows the statuses of the keeper, until the program or the keeper has ended.
func (p *Program) wait(from io.Reader, started func()) (Status, error) {
	// This process witnesses the keeper's death if it has started the keeper, or finds it alive now.
	witness := p.starter != nil || isLocked(p.news)
	news := bufio.NewReader(from)
	s := p.last
	for {
		p.keeper.Store(int64(s.Keeper))
		p.hangs.Store(s.Hangs)
		p.paused.Store(int64(s.PausedAt))
		if s.Started && started != nil {
			p.standby.Store(s.Standby)
			started()
			started = nil
		}
		if s.LogFileError != "" && p.onLogFileError != nil {
			p.onLogFileError(s.LogFileError)
		}
		if s.Reusable {
			p.returnKeeper()
		}
		if s.Ended {
			if (s.OutOfMemory || s.saysOutOfMemory()) && witness {
				oomWatch.notify(oomExplained) // so that other keepers do not blame the same kill
			}
			s.Group = p.returnGroup(s.Group)
			return s, nil
		}
		err := p.readNews(news, &s)
		if errors.Is(err, os.ErrClosed) {
			return s, err
		}
		wasMute := p.mute.Swap(false)
		if err != nil {
			return p.endWithoutKeeper(s, wasMute, witness), nil
		}
	}
}

// returnKeeper gives a keeper that waits for another Spec back to its Starter.
func (p *Program) returnKeeper() {
	p.keeper.Store(0)
	k := p.lent.Swap(nil)
	if k != nil {
		p.starter.takeBack(k)
	}
}

// endWithoutKeeper kills the remains of a program whose keeper has gone without reporting an end,
// and returns a final status. last is the latest status that the keeper has reported.
func (p *Program) endWithoutKeeper(last Status, wasMute, witness bool) Status {
	if wasMute && p.wasLate() {
		killMarked(p.mark) // in case it was killed right after its fork
		return Status{Ended: true, Late: true}
	}
	left := p.group.Remove()
	left = cmp.Or(killMarked(p.mark, sessionOf(last.Keeper, witness)...), left)
	if last.Standby != nil && last.Standby.Mark != "" {
		left = cmp.Or(killMarked(last.Standby.Mark), left)
	}
	return Status{
		Ended: true, Signal: uint32(syscall.SIGKILL), Failure: "its keeper was killed", HostFault: true, Left: left,
	}
}

// wasLate reports whether an adopted keeper has ended without a start. The earlier agent may have
// read its news, or have sent it only a part of the Spec.
func (p *Program) wasLate() bool {
	s, err := readStatus(p.dir)
	return err == nil && s.Keeper == 0
}

// readNews reads up to the next status, and passes on news of PMI. It skips the rest of a line that
// an earlier agent had begun to read.
func (p *Program) readNews(news *bufio.Reader, s *Status) error {
	for {
		text, err := news.ReadBytes('\n')
		if err != nil {
			return err
		}
		line := newsLine{Status: *s}
		line.Hangs, line.PausedAt = "", 0
		line.Standby, line.Group = nil, nil // Unmarshal would overwrite values that others still read
		if json.Unmarshal(text, &line) != nil {
			continue
		}
		if line.PMI == nil {
			*s = line.Status
			return nil
		}
		if p.onPMI != nil {
			p.onPMI(*line.PMI)
		}
	}
}

// Stop asks the program to end, and ends it after grace. Only the first call, and shorter times,
// count. A reason means that the host wants the end and the cluster does not. It sets
// Status.HostFault, and becomes the Status.Failure if the program obeys.
//
// The keeper sends the stop signal after broadcastDelay. If a signal to all processes of the
// machine reaches the program in that time, it does not get another one.
func (p *Program) Stop(grace time.Duration, reason string) {
	p.order(order{Stop: true, Grace: max(grace, 0), Delay: broadcastDelay, Reason: reason})
}

// Explain gives the reason for the stop that follows, as the last line of Spec.LogFile. Unlike the
// reason of Stop, it changes no Status.
func (p *Program) Explain(why string) { p.order(order{Explanation: why}) }

// StopNow is Stop without a reason, and without the delay before the stop signal.
func (p *Program) StopNow(grace time.Duration) {
	p.order(order{Stop: true, Grace: max(grace, 0)})
}

// Kill kills the program and all its descendants at once.
func (p *Program) Kill() { p.Stop(0, "") }

// PausedAt returns Status.PausedAt of the latest status.
func (p *Program) PausedAt() time.Duration { return time.Duration(p.paused.Load()) }

// Resume lets a paused program go on, unless its lease is still over or a stop has come before.
func (p *Program) Resume() { p.order(order{Resume: true}) }

// Signal sends a signal to the program, or with Spec.SignalGroup to its process group.
func (p *Program) Signal(s syscall.Signal) { p.order(order{Signal: s}) }

// Warn is Signal for the warning of a time limit. A program that was asked to end with the same
// signal does not get it.
func (p *Program) Warn(s syscall.Signal) { p.order(order{Signal: s, Warning: true}) }

// Tell sends a packet to a program with Spec.Channel. An older keeper ignores it.
func (p *Program) Tell(notice []byte) { p.order(order{Notice: notice}) }

// reportOOMKills tells the keeper of each kill for want of memory, until Close.
func (p *Program) reportOOMKills() { oomWatch.add(p, func(news oomNews) { p.order(order{OOM: news}) }) }

// order sends an order to the keeper. It does not block, since an agent sends too few orders to
// fill the FIFO.
func (p *Program) order(o order) {
	line, err := json.Marshal(o)
	if err != nil {
		return
	}
	if o.Stop && p.mute.Load() {
		time.AfterFunc(2*slowStart, p.killIfMute)
	}
	_, _ = p.control.Write(append(line, '\n'))
}

// OnPMI registers f, which Wait calls with each PMINews. An adopted keeper repeats its state.
func (p *Program) OnPMI(f func(PMINews)) {
	p.onPMI = f
	if p.Running() {
		p.OrderPMI(PMIOrder{Read: true})
	}
}

// OrderPMI sends an order to the keeper.
func (p *Program) OrderPMI(o PMIOrder) { p.order(order{PMI: &o}) }

// Hangs returns the path for which the start of the program waits; empty if there is none.
func (p *Program) Hangs() string {
	path, _ := p.hangs.Load().(string)
	return path
}

// killIfMute kills an adopted keeper that has still sent no status. The keeper of an older release
// takes no orders while its start hangs.
func (p *Program) killIfMute() {
	news, err := p.news.Stat()
	if err != nil || !p.mute.Load() {
		return
	}
	for _, found := range Find(nil) {
		if os.SameFile(found.news, news) && p.mute.Swap(false) {
			_ = syscall.Kill(found.Pid, syscall.SIGKILL)
			_ = p.news.SetReadDeadline(time.Now().Add(slowStart)) // it may not be able to close its end
		}
	}
}
