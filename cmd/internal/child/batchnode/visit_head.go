package batchnode

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/yamux"
	"golang.org/x/sys/unix"
)

// This file is the head's end of a visit: see visit.go. A visitor's step shares the job's room and
// signals like any other. But it is no act of the script: its failure is never the job's cause, and
// its silence is no hang. Only an allocation has all its own steps from visitors.

// TakesVisits reports whether the node with these variables takes visits.
func TakesVisits(env []string) bool {
	var c Config
	err := json.Unmarshal([]byte(variablesOf(env)[ConfigVariable]), &c)
	return err == nil && c.Rank == 0 && c.Own.TakesVisits
}

// serveVisit connects to the agent, and serves the streams of its caller.
func (n *node) serveVisit(notice Notice) {
	socket, err := notice.Visitor.dial()
	if err != nil {
		return // the caller has gone
	}
	_ = socket.SetWriteBuffer(SocketBuffer) // the default is rarely larger
	conn := n.guests.admit(socket, notice, n.batch.Lease)
	if conn == nil {
		return
	}
	session, _ := yamux.Server(conn, muxConfig()) // the configuration is valid
	defer session.Close()
	select {
	case <-n.gathered:
	case <-session.CloseChan():
		return
	}
	refusal := n.job.whyNoVisits()
	for {
		conn, err := session.Accept()
		if err != nil {
			return
		}
		s := &stream{Conn: conn, isOfVisitor: true, visitResumes: notice.Guest.Lease != ""}
		if refusal == "" {
			go n.serve(s)
		} else {
			s.send(message{Error: refusal})
			_ = s.Close()
		}
	}
}

// whyNoVisits is empty if all nodes take visits. One that refuses closes the whole job, since a
// task on any other node could start a step there.
func (j *job) whyNoVisits() string {
	closed := slices.DeleteFunc(slices.Clone(j.Nodes), func(n Node) bool { return n.TakesVisits })
	if len(closed) == 0 {
		return ""
	}
	return fmt.Sprintf("the job takes no steps from outside, since the agent of %s had --no-exec or an older release "+
		"when it began; add '#MUSTER --needs srun' to the next one", namesOf(closed))
}

// describeTo returns the job for a visitor, whose own files are neither pipes nor uploads of it.
func (h *head) describeTo(v visitor) *job {
	j := h.job
	j.OutputPipes, j.Upload, j.StartInImage = nil, "", ""
	j.Visitor = visitor{Env: h.variablesOfVisitor(variablesOf(v.Env)).list(), Dir: []byte(h.directoryOfVisitor(string(v.Dir)))}
	return &j
}

// variablesOfVisitor returns the script's variables as if the visitor had submitted it.
func (h *head) variablesOfVisitor(brought variables) variables {
	env := variablesOf(h.hostEnv)
	commands, _, _ := strings.Cut(env["PATH"], ":")
	delete(env, "ENVIRONMENT") // BATCH tells a profile that nobody types
	for _, name := range h.cfg.Submitted {
		if !essential.Has(name) && !hostDefaults.Has(name) {
			delete(env, name)
		}
	}
	for name, value := range brought {
		_, isSet := env[name]
		isOfJob := isSet && (essential.Has(name) || slices.Contains(h.cfg.Secrets, name))
		switch {
		case name == "PATH":
			env[name] = commands + ":" + WithoutCommands(value)
		case name == "HOME" || name == "TMPDIR":
			if h.jobContainer == nil && unix.Access(value, unix.W_OK) == nil {
				env[name] = value
			}
		case !isOfJob:
			env[name] = value
		}
	}
	h.addImageOfJob(env)
	return env
}

// directoryOfVisitor returns where a visitor's tasks start. That is its own directory, unless the
// job has an image or an upload in its place.
func (h *head) directoryOfVisitor(own string) string {
	if h.jobContainer != nil {
		followsPyxis := h.batch.Container.Image != "" || h.batch.Container.Workdir != ""
		if followsPyxis || h.jobContainer.checkProgram(own) == syscall.ENOENT {
			return h.directoryOfScript()
		}
		return own
	}
	if h.job.Upload != "" && unix.Access(own, unix.X_OK) != nil {
		ofScript, _ := os.Getwd()
		return cmp.Or(ofScript, own)
	}
	return own
}

// tellOfEnd tells a visitor why the job ends, if that happens before stop is called. It does so at
// once, since a shell ignores the stop signal, and is killed only after the grace period.
func (h *head) tellOfEnd(s *stream, step int) (stop func()) {
	tell := sync.OnceFunc(func() {
		s.send(message{Error: h.cancellation(fmt.Sprintf("STEP %s.%d", h.cfg.JobID, step), h.whyEnding())})
	})
	stopWatching := context.AfterFunc(h.ending, tell)
	return func() {
		stopWatching()
		if h.ending.Err() != nil {
			tell() // returns when it is sent
		}
	}
}

func (h *head) whyEnding() string {
	reason, _ := h.stopReason.Load().(string)
	h.mu.Lock()
	defer h.mu.Unlock()
	return cmp.Or(h.gaveUp, reason, "its job has ended")
}

// lastWords is how long after the grace period the output of killed tasks may take to a visitor.
const lastWords = time.Second

// awaitVisitors waits until visitors have the last output and the exits of their tasks.
func (h *head) awaitVisitors(deadline time.Time) {
	for h.visitingSteps.Load() > 0 && time.Now().Before(deadline) {
		if h.stopped.Err() != nil {
			h.guests.endDetached()
		}
		time.Sleep(pollInterval)
	}
}
