package keeper

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// quietTime is the pause after the start of a program before Prepare starts keepers, which would
// compete with other programs that start.
const quietTime = time.Second

// surplusTime is how long keepers whose programs have ended wait for the restart of their world.
const surplusTime = 10 * time.Second

// inheritedSlack is the timer slack with which this process began. Programs get this value, and not
// the greater slack that an agent sets for itself.
var inheritedSlack = timerSlack()

// Starter starts keepers, also ahead of time: a program starts sooner if its keeper waits for it.
// The zero value has none ready. Safe for concurrent use.
type Starter struct {
	mu    sync.Mutex
	ready []*idle
	used  time.Time // when a program was started, or a keeper has returned
	reuse bool      // between Prepare and Release
}

// idle is a keeper without a program. It ends when its socket is closed.
type idle struct {
	socket *os.File
	ended  chan struct{}
	group  uint64 // the Serial of the group whose files it has open; 0 = none
}

// Prepare makes sure that n keepers are ready, unless programs are starting. From then on, a keeper
// becomes ready again when its program has ended. Prepare ends surplus keepers after surplusTime.
func (s *Starter) Prepare(n int) error {
	s.mu.Lock()
	s.reuse = true
	for len(s.ready) > max(n, 0) && time.Since(s.used) > surplusTime {
		_ = s.ready[0].socket.Close()
		s.ready = s.ready[1:]
	}
	s.mu.Unlock()
	for {
		s.mu.Lock()
		enough := len(s.ready) >= n || time.Since(s.used) < quietTime
		s.mu.Unlock()
		if enough {
			return nil
		}
		k, err := newIdle()
		if err != nil {
			return err
		}
		s.mu.Lock()
		s.ready = append(s.ready, k)
		s.mu.Unlock()
	}
}

// Ready returns the number of keepers that wait for a program.
func (s *Starter) Ready() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.ready)
}

// Quiet reports whether no program has started or ended lately.
func (s *Starter) Quiet() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.used) >= quietTime
}

// Release ends the keepers that are ready, and waits for them.
func (s *Starter) Release() {
	s.mu.Lock()
	ready := s.ready
	s.ready = nil
	s.used = time.Now()
	s.reuse = false
	s.mu.Unlock()
	for _, k := range ready {
		_ = k.socket.Close()
	}
	for _, k := range ready {
		<-k.ended
	}
}

// take returns a keeper that is ready, or nil. It prefers one whose last run had the group with
// this Serial.
func (s *Starter) take(group uint64) *idle {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used = time.Now()
	if len(s.ready) == 0 {
		return nil
	}
	chosen := len(s.ready) - 1 // the processor's caches may still have its memory
	for i, k := range slices.Backward(s.ready) {
		if k.group == group {
			chosen = i
			break
		}
	}
	k := s.ready[chosen]
	s.ready = slices.Delete(s.ready, chosen, chosen+1)
	return k
}

// takeBack makes a keeper ready whose program has ended. After Release it ends the keeper.
func (s *Starter) takeBack(k *idle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.reuse {
		_ = k.socket.Close()
		return
	}
	s.ready = append(s.ready, k)
	s.used = time.Now()
}

// Start starts the program of spec below a keeper. mark is a variable of spec.Env that no other
// program has. files may be nil if spec has a Log.
func (s *Starter) Start(spec Spec, mark string, files *Files) (*Program, error) {
	return s.start(nil, spec, mark, files)
}

// start sends a Spec to the first keeper that accepts it. It tries the keeper of a parked process,
// then those that are ready, and last a new one. parkedKeeper may be nil.
func (s *Starter) start(parkedKeeper *idle, spec Spec, mark string, files *Files) (_ *Program, err error) {
	if files != nil {
		defer files.Close()
		spec.Terminal = files.StdoutReader == nil
	}
	s.mu.Lock()
	spec.Reuse = s.reuse && files == nil
	s.mu.Unlock()
	spec.TimerSlack = inheritedSlack
	spec.Tag = tagOf(mark)
	group := numberGroup(spec) // lets take find the keeper that has the group's files open
	p := &Program{mark: mark, starter: s, spec: &spec, group: spec.ownGroup()}
	news, control, err := p.connect(spec.Dir)
	if err != nil {
		return nil, fmt.Errorf("connect to a keeper: %w", err)
	}
	p.reportOOMKills()
	defer news.Close()
	defer control.Close()
	defer func() {
		if err != nil {
			p.Close()
		}
	}()
	text, err := encodeSpec(spec)
	if err != nil {
		return nil, err
	}
	passed := append([]*os.File{news, control}, files.all()...)
	if parkedKeeper != nil {
		if err := p.sendTo(parkedKeeper, text, passed); err == nil {
			return p, nil
		}
	}
	for k := s.take(group); k != nil; k = s.take(group) {
		if err := p.sendTo(k, text, passed); err == nil {
			return p, nil
		}
		// That keeper was killed, and has not started the program.
	}
	k, err := newIdle()
	if err != nil {
		return nil, err
	}
	return p, p.sendTo(k, text, passed)
}

// sendTo sends the encoded Spec of a program to a keeper. The socket stays open only if the keeper
// may return to its Starter afterwards.
func (p *Program) sendTo(k *idle, spec []byte, files []*os.File) error {
	err := k.run(spec, files)
	if err == nil && p.spec.Reuse {
		k.group = numberGroup(*p.spec)
		p.lent.Store(k)
	} else {
		_ = k.socket.Close()
	}
	return err
}

// newIdle starts a keeper.
func newIdle() (*idle, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|socketCloseOnExec, 0)
	if err != nil {
		return nil, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "keeper"), os.NewFile(uintptr(pair[1]), "agent")
	defer theirs.Close()
	disableHugePages()     // the keeper inherits this setting, and stays small
	runtime.LockOSThread() // the keeper inherits the slack of this thread
	defer runtime.UnlockOSThread()
	defer setTimerSlack(timerSlack())
	setTimerSlack(keeperSlack)
	for _, path := range executables() {
		keeper := &exec.Cmd{
			Path: path,
			// Its name is not muster, so that `pkill muster` reaches agents alone.
			Args:        []string{"rank-keeper", "keep"},
			Env:         keeperEnvironment(),
			Stderr:      os.Stderr,
			ExtraFiles:  []*os.File{theirs}, // becomes specFD
			SysProcAttr: &syscall.SysProcAttr{Setsid: true},
		}
		err = keeper.Start()
		if err == nil {
			k := &idle{socket: ours, ended: make(chan struct{})}
			go func() {
				defer close(k.ended)
				_ = keeper.Wait() // Program.Wait reports the result
			}()
			return k, nil
		}
	}
	_ = ours.Close()
	return nil, err
}

// run passes a Spec and the files that the keeper needs for it. After an error the keeper does not
// start the program.
func (k *idle) run(spec []byte, files []*os.File) error {
	descriptors := make([]int, len(files))
	for i, file := range files {
		raw, err := file.SyscallConn()
		if err != nil {
			return err
		}
		// Another goroutine closes a pipe when its output ends, and Control synchronizes with that.
		// Fd also puts the file into blocking mode.
		err = raw.Control(func(uintptr) { descriptors[i] = int(file.Fd()) })
		if err != nil {
			return err
		}
	}
	n, err := unix.SendmsgN(int(k.socket.Fd()), spec, unix.UnixRights(descriptors...), nil, unix.MSG_NOSIGNAL)
	if err != nil || n == len(spec) { // a keeper that has everything may close the socket, so write nothing more
		return err
	}
	_, err = k.socket.Write(spec[n:])
	return err
}

// keeperEnvironment returns the variables of a keeper. They are few, since each keeper holds them
// in memory for as long as its program runs.
func keeperEnvironment() []string {
	env := []string{"GOMAXPROCS=2"}
	for _, name := range []string{"GORACE", "GOCOVERDIR"} { // of tests
		if value, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+value)
		}
	}
	return env
}

// Probe starts a keeper and ends it, to check that the machine can start keepers.
func Probe() error {
	k, err := newIdle()
	if err != nil {
		return err
	}
	_ = k.socket.Close()
	<-k.ended
	return nil
}
