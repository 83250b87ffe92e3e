package batchnode

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"strings"
	"sync"
	"syscall"

	"muster/cmd/internal/sys/exe"
	"muster/cmd/internal/sys/pmi"
)

// The tasks of a step find each other through PMI-1 if their program is linked against MPICH, or
// --mpi asks for it. Each node serves the sockets of its tasks, with the dialog of package pmi.
//
// When all tasks of a node have entered a barrier, the node sends srun the keys that they have put.
// Once every node has done so, srun sends the merged keys back to all nodes.

// mpiOptions are the same for all parts of a step.
type mpiOptions struct {
	// Always and Never come from --mpi. Without them, the program's MPI library decides.
	Always, Never bool
	// Name is that of the key-value space. Mapping tells MPICH which tasks share a node.
	Name, Mapping string
}

type barrier struct{ Keys map[string]string }

// openMPIRemedy is for programs that need PMIx.
const openMPIRemedy = "for Open MPI, write mpirun in place of srun; it finds the nodes of the job by itself"

// processMapping returns the value of PMI_process_mapping for the numbers of tasks on each node.
// A block is (first node, nodes, tasks on each), so 3, 2 and 2 tasks give (vector,(0,1,3),(1,2,2)).
func processMapping(tasks []int, isCyclic bool) string {
	if isCyclic { // the mapping repeats
		return fmt.Sprintf("(vector,(0,%d,1))", len(tasks))
	}
	blocks := []string{"(vector"}
	for first := 0; first < len(tasks); {
		equal := 1
		for first+equal < len(tasks) && tasks[first+equal] == tasks[first] {
			equal++
		}
		blocks = append(blocks, fmt.Sprintf("(%d,%d,%d)", first, equal, tasks[first]))
		first += equal
	}
	return strings.Join(blocks, ",") + ")"
}

// pmiSpace implements pmi.Store for the tasks of a part.
type pmiSpace struct {
	part *part

	mu          sync.Mutex
	keys        map[string]string
	unpublished map[string]string // the keys put since the last barrier
	entered     int
	released    chan struct{} // closed and replaced at the end of a barrier
	abandoned   chan struct{}
}

// offerPMI sets p.pmi if the tasks get PMI. Open MPI cannot use PMI, and gets a warning instead.
func (p *part) offerPMI() {
	if p.MPI.Never {
		return
	}
	env := p.taskVariables(0)
	linked := p.inside.linkedMPI(p.processOfTask(env), p.Size > 1)
	isMPICH, isOpenMPI := linked == exe.MPICH, linked == exe.OpenMPI
	if isOpenMPI && p.Size > 1 && p.NodeID == 0 {
		p.complain("warning: this program is linked against Open MPI, so its tasks will not find each other: %s", openMPIRemedy)
	}
	isRequested := p.MPI.Always && !isOpenMPI
	if isMPICH || isRequested {
		p.pmi = &pmiSpace{
			part: p, keys: map[string]string{"PMI_process_mapping": p.MPI.Mapping}, unpublished: map[string]string{},
			released: make(chan struct{}), abandoned: make(chan struct{}),
		}
	}
}

// givePMI adds the socket of PMI to a task, and returns the other end; nil if the task gets none.
func (t *runningTask) givePMI(env variables) (*os.File, error) {
	for _, name := range []string{"PMI_FD", "PMI_RANK", "PMI_SIZE"} { // srun may be a task itself
		delete(env, name)
	}
	if t.pmi == nil {
		return nil, nil
	}
	socket, theirs, err := pmi.Socket()
	if err != nil {
		return nil, err
	}
	env.set(len(t.theirs), "PMI_FD") // the socket becomes the task's next descriptor
	env.set(t.ID, "PMI_RANK")
	env.set(t.Size, "PMI_SIZE")
	t.theirs = append(t.theirs, theirs)
	return socket, nil
}

// servePMI serves the socket of a task, which may be nil, and ends a task that aborts.
func (t *runningTask) servePMI(socket *os.File, pid int) {
	if socket == nil {
		t.pmiEnded <- pmiEnd{}
		return
	}
	defer socket.Close()
	end := t.answerPMI(socket)
	t.pmiEnded <- end
	if end.Code != 0 {
		_ = syscall.Kill(-pid, syscall.SIGKILL)
	}
}

// pmiEnd is how the dialog with a program has ended.
type pmiEnd struct {
	// Code is not 0 if the program has aborted, or broken the protocol. Failure may say more.
	Code    int
	Failure string
	// Unfinished means that the program has called MPI_Init but not MPI_Finalize.
	Unfinished bool
}

// answerPMI responds to the task until its socket ends, it aborts, or it breaks the protocol.
func (t *runningTask) answerPMI(socket io.ReadWriter) pmiEnd {
	dialog := pmi.Dialog{Size: uint32(t.Size), Name: t.MPI.Name, Store: t.pmi}
	err := dialog.Serve(socket, func(line string) error {
		_, err := io.WriteString(socket, line)
		return err
	})
	if failure, ok := errors.AsType[*pmi.Failure](err); ok {
		return pmiEnd{Code: int(failure.Code), Failure: failure.Text, Unfinished: true}
	}
	return pmiEnd{Unfinished: dialog.IsOpen()}
}

// Init implements pmi.Store. The space exists before its tasks, so it has nothing to prepare.
func (*pmiSpace) Init() {}

// Put implements pmi.Store.
func (s *pmiSpace) Put(key, value string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keys[key], s.unpublished[key] = value, value
}

// Get implements pmi.Store.
func (s *pmiSpace) Get(key string) (value string, found bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, found = s.keys[key]
	return value, found, nil
}

// Barrier implements pmi.Store.
func (s *pmiSpace) Barrier() error {
	s.mu.Lock()
	released, unpublished := s.released, s.unpublished
	s.entered++
	isLast := s.entered == len(s.part.Tasks)
	if isLast {
		s.entered = 0
		s.unpublished = map[string]string{}
	}
	s.mu.Unlock()
	if isLast {
		s.part.stream.send(message{Barrier: &barrier{unpublished}})
	}
	select {
	case <-released:
		return nil
	case <-s.abandoned:
		return errors.New("its step has ended")
	}
}

// leave ends a barrier with the keys of all nodes.
func (s *pmiSpace) leave(keys map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.Copy(s.keys, keys)
	close(s.released)
	s.released = make(chan struct{})
}

// abandon ends all barriers for good. s may be nil.
func (s *pmiSpace) abandon() {
	if s != nil {
		close(s.abandoned)
	}
}

// meeting is srun's side of a barrier. It collects the keys of the nodes that have entered.
type meeting struct {
	keys    map[string]string
	entered int
}

// enter adds a node's keys. It returns nil until the last node enters, and then the merged keys.
func (m *meeting) enter(b *barrier, nodes int) *barrier {
	if m.keys == nil {
		m.keys = map[string]string{}
	}
	maps.Copy(m.keys, b.Keys)
	m.entered++
	if m.entered < nodes {
		return nil
	}
	all := &barrier{m.keys}
	*m = meeting{}
	return all
}
