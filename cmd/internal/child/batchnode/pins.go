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

// To pin an image is to resolve its name to a digest. The head does so once for all nodes and steps
// of the attempt. The result may contain Docker's credentials, so srun never gets it.
//
// The look-up runs in a child of the head, since it may start Docker's credential helpers and wait
// for them. The node itself reaps all its children, and would take their exit status.

// pinArgument takes the place of the script in the command of that child.
const pinArgument = "--pin"

// registryVariables has the variables of srun that apply to the look-up.
var registryVariables = environ.List{
	"DOCKER_CONFIG", "ENROOT_CONFIG_PATH", "APPTAINER_*", "SINGULARITY_*",
	"SSL_CERT_FILE", "HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy",
}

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
	go func() { answer <- n.pinOnHead(request) }() // goes on after ctx ends, for other steps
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

// pinOnHead asks the head to pin an image. It returns an empty message if the link is broken.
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
	maps.Copy(env, variablesOf(request.Env).only(registryVariables))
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
