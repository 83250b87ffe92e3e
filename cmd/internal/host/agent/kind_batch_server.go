package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/child/container"
	"muster/cmd/internal/host/images"
	"muster/cmd/internal/host/rankenv"
	"muster/cmd/internal/sys/peer"
)

// A node calls its agent for the containers of its steps: see batchnode/agent_calls.go. The
// job's user controls the node, so its requests are untrusted. The agent takes the user, the owner
// and the world from the run whose keeper has started the calling process.

const (
	// maxStepContainers bounds the containers of one node, including those that are still starting.
	maxStepContainers = 256
	// maxNodeCalls bounds the open calls of one node. A node repeats a call that gets no reply.
	maxNodeCalls = maxStepContainers + 16
	// These bound one request.
	maxNodeRequestBytes = 128 << 10
	maxStepMounts       = 64
	maxStepText         = 4096
)

// nodeServer answers the nodes of an agent.
type nodeServer struct {
	agent  *Agent
	calls  runCounter // the open connections of each run
	starts runCounter // the calls of each run that wait for a container
}

type runCounter struct {
	mu     sync.Mutex
	counts map[*run]int
}

// add returns the new count.
func (c *runCounter) add(one *run, delta int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[*run]int{}
	}
	c.counts[one] += delta
	if c.counts[one] == 0 {
		delete(c.counts, one)
	}
	return c.counts[one]
}

// serveNodes answers the nodes until ctx ends.
func (a *Agent) serveNodes(ctx context.Context) {
	if !a.servesNodes() {
		return
	}
	server := &nodeServer{agent: a}
	for hasWarned := false; ctx.Err() == nil; hasWarned = true {
		err := server.accept(ctx)
		if ctx.Err() == nil && !hasWarned {
			a.log.Warn("steps wait for their images until the agent can listen for them", "error", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(guardPause):
		}
	}
}

// accept listens, and serves the connections of nodes. Any user can connect, so it closes the
// connections of other processes at once.
func (s *nodeServer) accept(ctx context.Context) error {
	listener, err := s.agent.machine.ListenUnix(s.agent.nodeSocket())
	if err != nil {
		return err
	}
	defer listener.Close()
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	s.agent.publishToAdopted() // nodes that an earlier agent has started need the new address
	for {
		conn, err := listener.AcceptUnix()
		if err != nil {
			return err
		}
		if one := s.runOf(conn); one != nil {
			go s.serve(ctx, conn, one)
		} else {
			_ = conn.Close()
		}
	}
}

// runOf returns the run whose node has connected, or nil.
func (s *nodeServer) runOf(conn *net.UnixConn) *run {
	pid, caller, err := peer.Of(conn)
	if err != nil {
		return nil
	}
	for _, one := range s.agent.all() {
		user := uint32(os.Geteuid())
		if one.user != nil {
			user = one.user.Uid
		}
		if user == caller && isBatchNode(one.rank.Order) && one.program.IsParentOf(pid) {
			return one
		}
	}
	return nil
}

func (s *nodeServer) serve(ctx context.Context, conn net.Conn, one *run) {
	defer conn.Close()
	calls := s.calls.add(one, 1)
	defer s.calls.add(one, -1)
	if calls > maxNodeCalls {
		return
	}
	var request batchnode.AgentRequest
	var reply batchnode.AgentReply
	_ = conn.SetDeadline(time.Now().Add(questionTimeout))
	if json.NewDecoder(io.LimitReader(conn, maxNodeRequestBytes)).Decode(&request) != nil {
		reply.Error = "the request for the container is too long or malformed: give fewer mounts"
		_ = json.NewEncoder(conn).Encode(reply)
		return
	}
	_ = conn.SetDeadline(time.Time{})
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_, _ = io.CopyN(io.Discard, conn, maxNodeRequestBytes) // until the node hangs up
		cancel()
	}()
	info, err := s.handle(ctx, one, request)
	reply.Container = info
	if request.IsWaiting {
		reply.Delay = s.agent.images.Delay(one.of, containerPrefix(one)+request.Name)
	}
	if err != nil {
		reply.Error = err.Error()
	}
	if ctx.Err() == nil {
		_ = conn.SetDeadline(time.Now().Add(questionTimeout))
		_ = json.NewEncoder(conn).Encode(reply)
	}
}

// handle performs a request. It prefixes the name of the container with the number of the run, so
// a request never reaches the container of the job.
func (s *nodeServer) handle(ctx context.Context, one *run, request batchnode.AgentRequest) (noContainer container.Info, _ error) {
	a := s.agent
	prefix := containerPrefix(one)
	name := prefix + request.Name
	isOfSteps := func(r images.Record) bool { return r.World == one.of && r.Name != "" }
	switch {
	case request.IsWaiting:
		a.monitor.restartTime(one) // waiting for an image is not a hang
		a.images.NoteWaitingStep(one.of)
		return noContainer, nil
	case request.End:
		a.images.End(func(r images.Record) bool { return isOfSteps(r) && r.Name == name })
		return noContainer, nil
	}
	if err := checkStepImage(request); err != nil {
		return noContainer, err
	}
	isOfEarlierRun := func(r images.Record) bool { return isOfSteps(r) && !strings.HasPrefix(r.Name, prefix) }
	a.images.End(isOfEarlierRun)
	starting := s.starts.add(one, 1)
	defer s.starts.add(one, -1)
	isUncounted := func(r images.Record) bool { return !isOfSteps(r) || r.Name == name }
	others := slices.DeleteFunc(a.images.Records(), isUncounted)
	if len(others)+starting > maxStepContainers {
		return noContainer, fmt.Errorf("the job has %d containers on this host: let steps share one with --container-name",
			maxStepContainers)
	}
	if request.Credentials == nil { // the puller ignores the job's credentials if they are for another registry
		request.Credentials, _ = rankenv.ImageCredentials(one.rank.Order.GetExec())
	}
	return a.provideContainer(ctx, one.rank.Order, one.user, request.Image, request.Credentials, name)
}

func containerPrefix(one *run) string { return fmt.Sprintf("%d-", one.rank.Number) }

// stepOf returns images.Request.Step for the name of a container. A node calls a container step-N
// if it ends with that step.
func stepOf(name string) uint64 {
	var run, step uint64
	if _, err := fmt.Sscanf(name, "%d-step-%d", &run, &step); err != nil {
		return 0
	}
	return step + 1
}

// checkStepImage validates the image and the mounts of a step, as the servers do for a job.
func checkStepImage(request batchnode.AgentRequest) error {
	image := request.Image
	if image.GetName() == "" || !regexp.MustCompile(`^sha256:[0-9a-f]{64}$`).MatchString(image.Digest) {
		return errors.New("the image lacks a name or a digest: give a tag, or @sha256: and 64 hexadecimal digits")
	}
	if len(image.Mounts) > maxStepMounts {
		return fmt.Errorf("the step has more than %d mounts: mount a common parent", maxStepMounts)
	}
	texts := []string{request.Name, image.Name}
	for _, m := range image.Mounts {
		if !filepath.IsAbs(m.GetSource()) || !filepath.IsAbs(m.GetTarget()) {
			return fmt.Errorf("the mount of %.80q has a relative path: begin it with /", m.GetSource())
		}
		texts = append(texts, m.Source, m.Target)
	}
	for _, text := range texts {
		if len(text) > maxStepText || strings.ContainsFunc(text, unicode.IsControl) {
			return fmt.Errorf("%.80q is invalid: give at most %d bytes, and no control character", text, maxStepText)
		}
	}
	return nil
}

// restartTime restarts the hang timeout of all runs on this host that share the world of a run.
func (m *monitor) restartTime(one *run) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w := m.worlds[one.of]; w != nil {
		w.resumed = time.Now()
	}
}
