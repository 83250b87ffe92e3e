package batchnode

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"sync"

	"muster/cmd/internal/child/keeper"
	"muster/transport/environ"
	"muster/transport/image"
)

// The head turns the name of an image into a digest at its first use, for all nodes and all later
// steps of the attempt. The result may have the login that Docker has there, so only nodes get it.
//
// A child of the head does the look-up. Docker's credential helpers are programs, and no library
// in a node may wait for one: see adoptOrphans.

// pinArgument takes the place of the script in the command of that child.
const pinArgument = "--pin"

// ofRegistries has the variables of srun that apply to the look-up.
var ofRegistries = environ.List{"DOCKER_CONFIG", "SSL_CERT_FILE", "HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"}

type pinRequest struct {
	Name string
	Env  keeper.Strings
}

// pin returns the image that a name means in this job.
func (n *node) pin(ctx context.Context, request pinRequest) (*image.Pinned, error) {
	if request.Name == n.imageOfJob() || request.Name == n.cfg.Image.GetName() {
		return &image.Pinned{Image: n.cfg.Image}, nil
	}
	answer := make(chan message, 1)
	go func() { answer <- n.pinOnHead(request) }() // other steps may need it, even if ctx ends
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case m := <-answer:
		if m.Pinned == nil {
			return nil, errors.New(cmp.Or(m.Error, "the look-up of the image was interrupted: run the step again"))
		}
		return m.Pinned, nil
	}
}

// imageOfJob returns the name by which steps know the image of the job; empty if it has none.
func (n *node) imageOfJob() string { return cmp.Or(n.batch.Container.Image, n.cfg.Image.GetName()) }

// pinOnHead returns the answer of the head, which is empty if that is lost.
func (n *node) pinOnHead(request pinRequest) message {
	if n.head != nil {
		return n.head.pinOnce(request)
	}
	conn, err := n.links[0].Open()
	if err != nil {
		return message{}
	}
	defer conn.Close()
	s := &stream{Conn: conn}
	s.send(message{Pin: &request})
	m, _ := s.receive()
	return m
}

// pinOnce shares one look-up among all callers, and keeps its result unless it has failed.
func (h *head) pinOnce(request pinRequest) message {
	lookUp, _ := h.pins.LoadOrStore(request.Name, sync.OnceValue(func() message {
		m, err := h.pinInChild(request)
		if err != nil {
			m.Error = fmt.Sprintf("cannot look up the image %.200q: %v", request.Name, err)
		}
		if m.Pinned == nil {
			h.pins.Delete(request.Name)
		}
		return m
	}))
	return lookUp.(func() message)()
}

func (h *head) pinInChild(request pinRequest) (m message, _ error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return m, err
	}
	defer reader.Close()
	env := variablesOf(h.hostEnv)
	maps.Copy(env, variablesOf(request.Env).only(ofRegistries))
	_, _, err = h.children.start(process{
		path: "/proc/self/exe", args: []string{"muster", Command, pinArgument, request.Name}, env: env.list(),
		files: []*os.File{os.Stdin, writer, os.Stderr}, step: noStep,
	})
	_ = writer.Close()
	if err != nil {
		return m, err
	}
	err = json.NewDecoder(reader).Decode(&m)
	return m, err
}

// runPin is the main of the child that pinInChild starts. It prints one message.
func runPin(name string) error {
	pinned, err := image.Pin(context.Background(), name)
	m := message{Pinned: &pinned}
	if err != nil {
		m = message{Error: err.Error()}
	}
	return json.NewEncoder(os.Stdout).Encode(m)
}
