package collectives

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/sys/peer"
	musterv1 "muster/proto/muster/v1"
)

const (
	// maxProcesses bounds the watched processes of a run.
	maxProcesses = 256
	// acceptPause bounds the rate of connections.
	acceptPause = 5 * time.Millisecond
)

// Watch follows the processes of one run. The zero value is ready for Serve, and a nil Watch has no
// processes. Safe for concurrent use.
type Watch struct {
	mu        sync.Mutex
	processes []*process
	signs     uint64 // counts the reports of completed collectives
	problem   string // the latest problem of any process, kept until a collective completes
}

// Serve listens at a path until ctx ends. Only user can connect; nil means the user of this
// process. The directory must not be writable for any other user.
func (w *Watch) Serve(ctx context.Context, path string, user *syscall.Credential) {
	listener, err := listen(path, user)
	if err != nil {
		w.noteProblem("its host cannot listen for them: " + err.Error())
		return
	}
	context.AfterFunc(ctx, func() { _ = listener.Close() })
	for ; ctx.Err() == nil; time.Sleep(acceptPause) {
		if conn, err := listener.AcceptUnix(); err == nil {
			go w.follow(ctx, conn)
		}
	}
}

func listen(path string, user *syscall.Credential) (*net.UnixListener, error) {
	dir, err := os.OpenFile(filepath.Dir(path), syscall.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	// The path may be too long for the address of a socket.
	address := fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), filepath.Base(path))
	_ = os.Remove(address) // the socket of an earlier agent
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: address})
	if err != nil {
		return nil, err
	}
	listener.SetUnlinkOnClose(false) // address is valid only while dir is open
	err = os.Chmod(address, 0o600)
	if err == nil && user != nil {
		err = os.Lchown(address, int(user.Uid), int(user.Gid))
	}
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return listener, nil
}

// follow reads the reports of a process until it hangs up, or breaks the dialogue.
func (w *Watch) follow(ctx context.Context, conn *net.UnixConn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	pid, _, _ := peer.Of(conn) // a process whose pid is unknown is still watched
	p := &process{conn: conn, pid: pid, heard: time.Now(), asking: make(chan struct{}, 1), answers: make(chan *report, 1)}
	if !w.admit(p) {
		w.noteProblem(fmt.Sprintf("more than %d of its processes have process groups; start them as ranks", maxProcesses))
		return
	}
	if err := p.read(w.recordReport); err != nil {
		w.noteProblem(err.Error())
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.processes = slices.DeleteFunc(w.processes, func(other *process) bool { return other == p })
}

func (w *Watch) admit(p *process) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.processes) == maxProcesses {
		return false
	}
	w.processes = append(w.processes, p)
	return true
}

func (w *Watch) recordReport(r *report) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.problem = cmp.Or(r.Problem, w.problem)
	if r.Advanced {
		w.signs++
		w.problem = ""
	}
}

func (w *Watch) noteProblem(problem string) { w.recordReport(&report{Problem: problem}) }

func (w *Watch) all() []*process {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.processes)
}

// Life is the progress of a run's collectives.
type Life struct {
	// Signs counts the reports of completed collectives.
	Signs uint64
	// IsActive means that more collectives are expected.
	IsActive bool
	// IsWaiting means that a collective is pending before the run is steady.
	IsWaiting bool
	// IsSteady means that collectives have kept completing for some seconds. The first few prove
	// little, since programs run them before they load their data or compile.
	IsSteady bool
	// IsBlind means that collectives would give no signs, as with a recorder that cannot be read.
	IsBlind bool
	// NearsTimeout means that PyTorch will soon give up the wait of a process.
	NearsTimeout bool
}

// Life joins the states of all processes.
func (w *Watch) Life() (life Life) {
	for _, p := range w.all() {
		s := p.lastState()
		life.NearsTimeout = life.NearsTimeout || s.NearsTimeout
		if s.Active {
			life.IsActive = true
			life.IsWaiting = life.IsWaiting || s.Waiting
			life.IsSteady = life.IsSteady || s.Steady
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	life.Signs = w.signs
	life.IsBlind = w.problem != "" && !life.IsActive
	return life
}

// Unwatched returns why the run gives no signs of life; empty if it gives them.
func (w *Watch) Unwatched(redact Redactor) string {
	life := w.Life()
	isSilent := slices.ContainsFunc(w.all(), (*process).isSilent)
	hangsInRecorder := slices.ContainsFunc(w.all(), (*process).hangsInRecorder)
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case hangsInRecorder:
		return "the Flight Recorder does not answer, and may hold up the program; check the GPU"
	case life.IsActive:
		return ""
	case w.problem != "":
		return cmp.Or(redact.text(w.problem, maxProblem), "the Flight Recorder cannot be read")
	case life.Signs > 0:
		return "its process groups have ended"
	case isSilent:
		return "the Flight Recorder does not answer"
	case len(w.processes) > 0:
		return "no collective of Gloo or NCCL has completed yet"
	}
	return "no process has called init_process_group of PyTorch yet; " +
		"if one has, keep the head of PYTHONPATH, and run Python without -E, -I and -S"
}

// Waits returns the waits of each process that has made enough steps. It leaves Order unset.
func (w *Watch) Waits() (all []*musterv1.Waits) {
	for _, p := range w.all() {
		if waits := p.waits(); waits != nil {
			all = append(all, waits)
		}
	}
	return all
}

// Participants asks all processes how far they have come, and omits those without a rank. For a
// process that does not answer, it calls describeSilent to complete the Participant.
func (w *Watch) Participants(
	ctx context.Context, redact Redactor, describeSilent func(pid int, p *musterv1.Participant),
) []*musterv1.Participant {
	processes := w.all()
	all := make([]*musterv1.Participant, len(processes))
	var asking sync.WaitGroup
	for i, p := range processes {
		asking.Go(func() {
			answer := p.ask(ctx, askGroups)
			all[i] = p.identity()
			switch {
			case all[i] == nil:
			case answer == nil && p.lastState().Reading:
				all[i] = nil // its silence tells nothing about the program
			case answer == nil:
				describeSilent(p.pid, all[i])
			default:
				answer.describe(all[i], redact)
			}
		})
	}
	asking.Wait()
	return slices.DeleteFunc(all, func(p *musterv1.Participant) bool { return p == nil })
}

// Stack returns the Python stack of a process; empty if it is not watched, or does not answer.
func (w *Watch) Stack(ctx context.Context, pid int, redact Redactor) string {
	for _, p := range w.all() {
		if p.pid != pid {
			continue
		}
		if answer := p.ask(ctx, askStack); answer != nil {
			return answer.stack(redact)
		}
	}
	return ""
}
