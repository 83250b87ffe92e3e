package batchnode

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"time"

	"muster/cmd/internal/child/container"
	"muster/cmd/internal/sys/peer"
	musterv1 "muster/proto/muster/v1"
)

// Only the agent can reach the cache of images, so a node calls it for the container of a step. A
// call is one connection with one request and one reply. Each request may be repeated, and the end
// of its connection cancels it.

// AgentAddress is the content of Config.AgentFile, which each new agent replaces.
type AgentAddress struct {
	Socket string
	PID    int
	User   uint32
}

// dial connects to the agent. It checks the peer, since anyone can take the name of a socket that
// is gone, and would then get credentials or start steps.
func (a AgentAddress) dial() (*net.UnixConn, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: a.Socket})
	if err != nil {
		return nil, err
	}
	if pid, user, err := peer.Of(conn); err != nil || pid != a.PID || user != a.User {
		_ = conn.Close()
		return nil, errors.New("another process has the socket of the agent")
	}
	return conn, nil
}

// An AgentRequest asks for a container (Image), ends a container (End), or sets IsWaiting.
type AgentRequest struct {
	// Name identifies a container among those of the node.
	Name        string          `json:",omitempty"`
	Image       *musterv1.Image `json:",omitempty"`
	Credentials []byte          `json:",omitempty"`
	End         bool            `json:",omitempty"`
	// IsWaiting reports that a step waits for its image, so the agent must not take the job for hung.
	IsWaiting bool `json:",omitempty"`
}

// An AgentReply has the container for an Image, or an error.
type AgentReply struct {
	Container container.Info
	Error     string `json:",omitempty"`
	// Delay answers IsWaiting with a Name: it says what holds up that container, if anything does.
	Delay string `json:",omitempty"`
}

// callAgent repeats a request until an agent replies, or ctx ends.
func (n *node) callAgent(ctx context.Context, request AgentRequest) (container.Info, error) {
	for pause := firstPause; ; pause = min(2*pause, maxPause) {
		reply, err := n.callAgentOnce(ctx, request)
		if reply.Error != "" {
			return container.Info{}, errors.New(reply.Error)
		}
		if err == nil {
			return reply.Container, nil
		}
		select {
		case <-ctx.Done():
			return container.Info{}, ctx.Err()
		case <-time.After(pause):
		}
	}
}

func (n *node) callAgentOnce(ctx context.Context, request AgentRequest) (reply AgentReply, _ error) {
	var agent AgentAddress
	text, err := os.ReadFile(n.cfg.AgentFile)
	if err := errors.Join(err, json.Unmarshal(text, &agent)); err != nil {
		return reply, err
	}
	conn, err := agent.dial()
	if err != nil {
		return reply, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := json.NewEncoder(conn).Encode(request); err != nil {
		return reply, err
	}
	err = json.NewDecoder(conn).Decode(&reply)
	return reply, err
}

// reportWaiting tells the agent that a step waits for an image, which resets its hang timer.
func (n *node) reportWaiting() {
	ctx, cancel := context.WithTimeout(n.ending, noteWaitAfter)
	defer cancel()
	_, _ = n.callAgentOnce(ctx, AgentRequest{IsWaiting: true}) // the next report follows soon
}
