package batchnode

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/image"
)

// A node stays outside of all containers, and starts the script and the tasks inside. It has three
// kinds of container:
//
//	KIND        LIFETIME AND USE
//	the job's   It exists before the node. It has the script, and each step that asks for no other.
//	named       It lasts for the attempt. A later step finds its files, whatever image it names. That
//	            step gets its own mounts, unless another one still runs there.
//	unnamed     It ends with its step.

// containerSlot holds the container with a given name. Steps that give that name share it.
type containerSlot struct {
	// lock guards the next three fields. It is a channel so that a waiting step can be cancelled.
	lock    chan struct{}
	current *nodeContainer // nil until the first step has created it
	pinned  *image.Pinned
	mounts  []string
	steps   atomic.Int32 // how many steps run in the container
}

// stepContainer is what a step asks for, with the defaults of its job.
type stepContainer struct {
	slurm.Container
	// PinEnv has srun's variables for the look-up of the image's digest, such as DOCKER_CONFIG.
	PinEnv keeper.Strings
}

// awaitContainer provides the container of a part, and waits until all other nodes have theirs. It
// reports whether the tasks may start. The caller must call leaveContainer in any case.
func (p *part) awaitContainer() bool {
	if p.Container == nil {
		p.inside = p.node.jobContainer
		return true
	}
	ctx, cancel := context.WithCancel(p.node.ending)
	var mayStart atomic.Bool
	go func() {
		defer cancel()
		m, _ := p.stream.receive() // srun sends Start when all nodes are ready
		mayStart.Store(m.Start)
	}()
	stopReports := p.reportDelays(ctx)
	err := p.provideContainer(ctx)
	stopReports()
	switch {
	case ctx.Err() != nil:
		return false
	case err != nil:
		p.stream.send(message{Error: err.Error()})
		return false
	}
	p.stream.send(message{Ready: true})
	<-ctx.Done() // until srun responds or exits, or the node ends
	return mayStart.Load()
}

// slotName returns the key of the part's container, both in node.slots and in calls to the agent.
func (p *part) slotName() string {
	if p.Container.Name == "" {
		return fmt.Sprint("step-", p.Step)
	}
	return "named-" + p.Container.Name
}

func (p *part) slot() *containerSlot {
	slot, _ := p.node.slots.LoadOrStore(p.slotName(), &containerSlot{lock: make(chan struct{}, 1)})
	return slot.(*containerSlot)
}

// provideContainer sets p.inside, and counts the step as a user of that container.
func (p *part) provideContainer(ctx context.Context) error {
	slot := p.slot()
	select {
	case slot.lock <- struct{}{}:
		defer func() { <-slot.lock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	switch mounts := p.Container.Mounts; {
	case slot.steps.Load() == 0:
		if err := p.fill(ctx, slot); err != nil {
			return err
		}
	case mounts != nil && !slices.Equal(mounts, slot.mounts):
		p.complain("warning: %s", mountsAreFixed)
	}
	slot.steps.Add(1)
	p.inside = slot.current
	return nil
}

const mountsAreFixed = "--container-mounts has no effect, since other processes run in that container"

// fill asks the agent for a container with this step's mounts, and stores it in an idle slot. On
// the slot's first use, it also pins the image: it resolves the name to a digest.
func (p *part) fill(ctx context.Context, slot *containerSlot) (err error) {
	asked, pinned := p.Container, slot.pinned
	if pinned == nil && asked.Image == "" {
		return fmt.Errorf("this node has no container %q: create it with --container-image", asked.Name)
	}
	if pinned == nil {
		pinned, err = p.node.pin(ctx, pinRequest{Name: asked.Image, Env: asked.PinEnv})
		if err != nil {
			return err
		}
	}
	// Omits Mounts: those of the step follow.
	wanted := &musterv1.Image{Name: pinned.Image.GetName(), Digest: pinned.Image.GetDigest(), Writable: asked.Writable}
	for _, text := range asked.Mounts {
		source, target, isReadOnly := slurm.SplitMount(p.paths.Replace(text))
		mount := &musterv1.Mount{Source: source, Target: target, ReadOnly: isReadOnly}
		wanted.Mounts = append(wanted.Mounts, mount)
	}
	info, err := p.node.callAgent(ctx, AgentRequest{Name: p.slotName(), Image: wanted, Credentials: pinned.Credentials})
	if err != nil {
		return err
	}
	slot.pinned, slot.mounts = pinned, asked.Mounts
	slot.current.removeCommands()
	slot.current, err = p.node.newContainer(info)
	return err
}

// leaveContainer ends an unnamed container, or stops counting the step as a user of a named one.
func (p *part) leaveContainer() {
	switch {
	case p.Container == nil:
	case p.Container.Name == "":
		p.inside.removeCommands()
		p.node.slots.Delete(p.slotName())
		// The step does not wait for an absent agent. The container ends with the job at the latest.
		go func() { _, _ = p.node.callAgent(p.node.ending, AgentRequest{Name: p.slotName(), End: true}) }()
	case p.inside != nil:
		p.slot().steps.Add(-1)
	}
}
