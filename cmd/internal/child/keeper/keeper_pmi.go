package keeper

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/pmi"
)

// The keeper serves the PMI socket of a program, since both outlive the agent. It stores the keys
// that its rank has put, and the one request that waits. So a later agent can read all of that
// again. The agent has the keys of the other ranks, and completes barriers: see pmi.proto.

const (
	// pmiFD is the descriptor of the socket in the program.
	pmiFD = 3
	// pmiTimeout is how long a response may wait for room in the socket. A client that reads each
	// response never fills it.
	pmiTimeout = time.Second
	// pmiPage bounds the keys of one PMINews, so that it fits in the smallest pipe.
	pmiPage = 2 << 10
)

// pmiServer is the PMI of one program. It implements pmi.Store.
type pmiServer struct {
	socket, theirs *os.File // the keeper's end, and the program's
	stderr         *os.File
	rank           uint32
	dialog         pmi.Dialog
	send           func(PMINews)
	responses      chan PMIOrder // to the request that waits
	ended, served  chan struct{} // closed when the program has ended, and when Serve has returned
	failure        *pmi.Failure  // valid once served is closed

	mu       sync.Mutex
	keys     []PMIKey
	state    PMINews // without keys
	requests uint64
}

// offerPMI returns the PMI server for a program, or nil if the program gets no PMI.
func offerPMI(mpi *MPI, linked exe.MPIFamily, stderr *os.File) (*pmiServer, error) {
	getsPMI := mpi != nil && (!mpi.IfLinked || linked == exe.MPICH)
	if !getsPMI {
		return nil, nil
	}
	socket, theirs, err := pmi.Socket()
	if err != nil {
		return nil, err
	}
	p := &pmiServer{
		socket: socket, theirs: theirs, rank: mpi.Rank,
		responses: make(chan PMIOrder, 1), ended: make(chan struct{}), served: make(chan struct{}),
	}
	p.dialog = pmi.Dialog{Size: mpi.Size, Name: mpi.Name, Store: p}
	if fd, err := unix.FcntlInt(stderr.Fd(), unix.F_DUPFD_CLOEXEC, 0); err == nil {
		p.stderr = os.NewFile(uintptr(fd), "stderr")
	}
	return p, nil
}

func warnProgram(stderr *os.File, text string) { _, _ = fmt.Fprintln(stderr, "muster: warning:", text) }

// environment returns a copy of env with the variables of PMI. The Spec stays without them, since
// the commands that run beside a rank get its variables.
func (p *pmiServer) environment(env []string) []string {
	env = slices.DeleteFunc(slices.Clone(env), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return name == "PMI_FD" || name == "PMI_RANK" || name == "PMI_SIZE"
	})
	return append(env,
		fmt.Sprint("PMI_FD=", pmiFD), fmt.Sprint("PMI_RANK=", p.rank), fmt.Sprint("PMI_SIZE=", p.dialog.Size))
}

// servePMI serves the program that has just started, if it has PMI.
func (k *process) servePMI() {
	p := k.pmi
	if p == nil {
		return
	}
	_ = p.theirs.Close()
	p.send = func(news PMINews) {
		k.unlessOver(func() { _ = json.NewEncoder(k.news).Encode(struct{ PMI PMINews }{news}) })
	}
	go func() {
		defer close(p.served)
		if err := p.dialog.Serve(p.socket, p.respond); errors.As(err, &p.failure) {
			const noGrace, noDelay = 0, 0
			k.stop(noGrace, noDelay, "")
		}
	}()
}

func (p *pmiServer) respond(line string) error {
	_ = p.socket.SetWriteDeadline(time.Now().Add(pmiTimeout))
	_, err := p.socket.WriteString(line)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	if p.isFull() {
		return pmi.Violation("does not read its responses")
	}
	// The keeper was frozen. A retry is safe, since a short line is written whole or not at all.
	return p.respond(line)
}

func (p *pmiServer) isFull() (full bool) {
	if conn, err := p.socket.SyscallConn(); err == nil {
		_ = conn.Control(func(fd uintptr) {
			n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, 0)
			full = n == 0 && err == nil
		})
	}
	return full
}

// close closes the files. p may be nil.
func (p *pmiServer) close() {
	if p != nil {
		_ = p.socket.Close()
		_ = p.theirs.Close()
		_ = p.stderr.Close()
	}
}

// finish reads the last lines of a program that has ended. p may be nil.
func (p *pmiServer) finish() {
	if p == nil {
		return
	}
	close(p.ended)
	_ = p.socket.SetReadDeadline(time.Now().Add(pmiTimeout)) // a process that cannot be killed may hold the socket
	<-p.served
	p.close()
}

// judge changes the status of a program that has failed by the rules of MPI. p may be nil.
func (p *pmiServer) judge(s *Status, askedToEnd bool) {
	if p == nil || s.Failure != "" {
		return
	}
	succeeded := s.Code == 0 && s.Signal == 0
	switch {
	case p.failure != nil:
		s.Code, s.Signal, s.Failure = p.failure.Code, 0, p.failure.Text
	case p.dialog.IsOpen() && succeeded && !askedToEnd: // the other ranks would wait for it
		s.Code, s.Failure = 1, "it exited without calling MPI_Finalize"
	}
}

// obey carries out an order. p may be nil.
func (p *pmiServer) obey(o PMIOrder) {
	if p == nil {
		return
	}
	if o.Warning != "" {
		go warnProgram(p.stderr, o.Warning) // the reader of the output may be slow
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if o.Request != 0 && o.Request == p.state.Request {
		p.state.Request, p.state.Get = 0, nil
		p.responses <- o
	}
	if o.Read && p.state.Round > 0 {
		p.publish(o.From)
	}
}

// publish sends the state with a page of keys. p.mu must be held.
func (p *pmiServer) publish(from int) {
	news := p.state
	news.First = min(max(from, 0), news.Total)
	size := 0
	for _, key := range p.keys[news.First:news.Total] {
		size += len(key.Key) + len(key.Value) + pmi.KeyOverhead
		if size > pmiPage {
			break
		}
		news.Keys = append(news.Keys, key)
	}
	p.send(news)
}

// Init implements pmi.Store.
func (p *pmiServer) Init() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.state.Round == 0 {
		p.state.Round = 1
		p.publish(0)
	}
}

// Put implements pmi.Store.
func (p *pmiServer) Put(key, value string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// The next barrier publishes the key.
	p.keys = append(p.keys, PMIKey{Key: []byte(key), Value: []byte(value), Round: p.state.Round + 1})
}

// Get implements pmi.Store.
func (p *pmiServer) Get(key string) (value string, found bool, err error) {
	p.mu.Lock()
	unpublished := p.keys[p.state.Total:]
	p.mu.Unlock()
	for _, own := range slices.Backward(unpublished) {
		if string(own.Key) == key {
			return string(own.Value), true, nil
		}
	}
	response, err := p.await(func(s *PMINews) { s.Get = []byte(key) })
	return string(response.Value), response.Found, err
}

// Barrier implements pmi.Store.
func (p *pmiServer) Barrier() error {
	_, err := p.await(func(s *PMINews) {
		s.Round++
		s.Total = len(p.keys)
	})
	return err
}

// await sends a request, and waits for the response of this agent or a later one.
func (p *pmiServer) await(request func(*PMINews)) (PMIOrder, error) {
	p.mu.Lock()
	published := p.state.Total
	p.requests++
	p.state.Request = p.requests
	request(&p.state)
	p.publish(published)
	p.mu.Unlock()
	select {
	case response := <-p.responses:
		if response.Failure != "" {
			return response, &pmi.Failure{Code: 1, Text: response.Failure}
		}
		return response, nil
	case <-p.ended:
		return PMIOrder{}, io.EOF
	}
}
