package batchnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"sync/atomic"

	"github.com/hashicorp/yamux"

	"muster/cmd/internal/slurm"
	"muster/transport/environ"
)

// A visit lets an srun outside a job start steps in it. That srun runs on the caller's machine, and
// opens the same streams as one in the script. They share the input and output of one exec:
//
//	srun ── leader ── agent of rank 0 ── head ── workers
//
// So whoever may exec in a job may visit it, and a visit outlasts whatever an exec outlasts. When
// it ends, its streams end, which kills their tasks. visit_resume.go lets it outlast the agent.
//
// The agent starts no process for that exec. It opens a socket, names it to the head in a Notice,
// and copies bytes once the head has connected. Each checks the other's process id, so a node still
// accepts no connection from outside its job.
//
// This file is the caller's end, and visit_head.go the other.

// VisitCommand is the program of the exec of a visit. An older agent fails to find it.
const VisitCommand = "muster:srun"

// A Tunnel is the exec of a visit. Close must end a blocked Read or Write.
type Tunnel interface {
	io.ReadWriteCloser
	// Err returns why Read has failed, for people; nil until then.
	Err() error
	// Reopen waits for another tunnel, after Read has failed. It fails if the head is gone.
	Reopen(ctx context.Context) (Tunnel, error)
}

// A Visit is a connection to the head of a job. Safe for concurrent use.
type Visit struct {
	tunnel  Tunnel // the present one; belongs to the reader of tether
	tether  *tether
	session *yamux.Session
	job     *job
	// lastStep is how the latest step has ended.
	lastStep  atomic.Pointer[Status]
	abortedBy atomic.Int64 // as in a release

	mayResume atomic.Bool
	// The cause of life is why the visit has ended.
	life context.Context
	end  context.CancelCauseFunc
}

// BeginVisit returns when all nodes of the job have met, or ctx ends. It takes over the tunnel.
func BeginVisit(ctx context.Context, tunnel Tunnel) (_ *Visit, err error) {
	v := &Visit{tunnel: tunnel}
	v.life, v.end = context.WithCancelCause(context.Background())
	v.tether = newTether(tunnel, func() { v.resume(v.life) })
	v.session, _ = yamux.Client(v.tether, muxConfig()) // the configuration is valid
	defer context.AfterFunc(ctx, v.Close)()
	v.job, err = askForJob(v.dial, message{Describe: true})
	if err != nil {
		err = cmp.Or(ctx.Err(), v.loss(), err)
		v.Close()
		return nil, err
	}
	v.mayResume.Store(v.job.Resumes)
	return v, nil
}

// Close ends the visit, with the steps that still run.
func (v *Visit) Close() {
	v.lose(net.ErrClosed)
	_ = v.session.Close()
}

// lose ends the visit for a reason, unless it has ended.
func (v *Visit) lose(why error) {
	v.end(why)
	_ = v.tether.Close()
}

// HasID reports whether an id, such as 12 or 7_4, means the visited job.
func (v *Visit) HasID(id string) bool { return v.job.hasID(id) }

// ofOneNode has the variables of a script that describe its node, and not its job.
var ofOneNode = environ.List{
	"SLURM_PROCID", "SLURM_LOCALID", "SLURM_NODEID", "SLURM_GTIDS", "SLURM_TOPOLOGY_ADDR", "SLURM_TMPDIR",
	"SLURM_CPUS_ON_NODE", "SLURM_GPUS_ON_NODE", "SLURM_JOB_GPUS",
}

// Variables returns NAME=value for what describes the job to a program on the caller's machine.
func (v *Visit) Variables() []string {
	env := variablesOf(v.job.Env).only(environ.List{"SLURM_*"})
	maps.DeleteFunc(env, func(name, _ string) bool { return ofOneNode.Has(name) })
	env[slurm.AllocationVariable] = v.job.Names.JobID
	return env.list()
}

// dial sends a request to the head.
func (v *Visit) dial(request message) (*stream, error) {
	conn, err := v.session.Open()
	if err != nil {
		return nil, cmp.Or(v.loss(), err)
	}
	s := &stream{Conn: conn}
	s.send(request)
	return s, nil
}

// loss returns why the visit has ended. It is nil while that lasts, and if v is nil.
func (v *Visit) loss() error {
	if v == nil {
		return nil
	}
	return context.Cause(v.life)
}

// askForJob sends a request that a node answers with its job.
func askForJob(dial func(message) (*stream, error), request message) (*job, error) {
	node, err := dial(request)
	if err != nil {
		return nil, err
	}
	defer node.Close()
	m, err := node.receive()
	if err != nil {
		return nil, err
	}
	if m.Job == nil || !m.Job.hasNode(m.Job.Names.NodeID) {
		return nil, errors.New("the node has not described its job")
	}
	return m.Job, nil
}

func (j *job) hasNode(index int) bool { return index >= 0 && index < len(j.Nodes) }

func (j *job) hasID(id string) bool {
	isElement := j.Names.ArrayJobID != ""
	return id == j.Names.JobID || (isElement && id == j.Names.ArrayJobID+"_"+j.Names.ArrayTaskID)
}

// describeFromOutside gives a visiting srun the job, variables and directory of one on the head.
func (s *srun) describeFromOutside() (err error) {
	s.job, err = askForJob(s.dial, message{Visitor: &visitor{Env: s.Env, Dir: []byte(s.Dir)}})
	if err != nil {
		return err
	}
	s.Env = s.job.Visitor.Env
	s.dir = string(s.job.Visitor.Dir)
	size, err := slurm.ReadSize(s.Given)
	if len(size.Hosts) > 0 && !s.Given.Has("nodes") { // no variable has the job's number of nodes
		nodes := slurm.Setting{Option: slurm.SrunOptions().Named("nodes"), Value: fmt.Sprint(len(size.Hosts)), Origin: "--nodelist"}
		s.Given = append(slurm.Settings{nodes}, s.Given...)
	}
	return err
}
