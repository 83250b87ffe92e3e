package batchnode

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"muster/cmd/internal/slurm"
)

const (
	// While srun waits for containers, it reports that every waitingInterval, so that no agent takes
	// the job for hung. After noteWaitAfter it also prints a note.
	waitingInterval = 500 * time.Millisecond
	noteWaitAfter   = 3 * time.Second
)

// readContainer reads the options --container-*, which default to the job's. It leaves s.container
// nil if the step runs on the host or in the job's container.
func (s *srun) readContainer() error {
	asked, notes, err := slurm.ReadContainer(s.Given, s.Dir)
	if err != nil {
		return err
	}
	ofJob := s.job.Container
	c := slurm.Container{
		Image: cmp.Or(asked.Image, ofJob.Image), Name: asked.Name, Workdir: cmp.Or(asked.Workdir, ofJob.Workdir),
		Mounts: asked.Mounts, Env: slices.Concat(ofJob.Env, asked.Env),
		Writable: asked.Writable || (ofJob.Writable && !s.Given.Has("container-readonly")),
	}
	if c.Mounts == nil {
		c.Mounts = ofJob.Mounts
	}
	hasMountsOfJob := slices.Equal(c.Mounts, ofJob.Mounts)
	equalsJob := c.Name == "" && c.Image == ofJob.Image && hasMountsOfJob && c.Writable == ofJob.Writable
	namesJob := c.Name != "" && c.Name == ofJob.Name
	switch {
	case c.Image == "" && c.Name == "":
		if asked.HasDetails() {
			notes = append(notes, "--container-* has no effect without --container-image or --container-name")
		}
	case equalsJob || namesJob:
		s.workdir = asked.Workdir
		if !hasMountsOfJob {
			notes = append(notes, mountsAreFixed)
		}
	default:
		s.workdir = c.Workdir
		s.container = &stepContainer{Container: c, PinEnv: variablesOf(s.Env).only(registryVariables).list()}
	}
	for _, note := range notes {
		s.notef("warning: %s", note)
	}
	return nil
}

// checkImageSupport refuses nodes that cannot run the container of the step. A node of an older
// release would run the tasks without one.
func (s *srun) checkImageSupport(nodes []Node) error {
	for _, node := range nodes {
		if s.container != nil && !node.RunsImages {
			return fmt.Errorf("%s runs no images: see 'muster hosts' for what it lacks, or add '#MUSTER --needs image'",
				node.Name)
		}
	}
	return nil
}

// awaitContainers starts the tasks when all nodes have their container, and returns nil. Otherwise
// it returns how the step has failed.
func (s *srun) awaitContainers(signals <-chan os.Signal) *outcome {
	if s.container == nil {
		return nil
	}
	arriving := make(chan news, len(s.parts))
	for _, p := range s.parts {
		go func() { arriving <- s.firstMessage(p) }()
	}
	slow := time.After(noteWaitAfter)
	reports := time.Tick(waitingInterval)
	for left := len(s.parts); left > 0; {
		select {
		case n := <-arriving:
			if !n.Ready {
				return s.containerFailure(n)
			}
			left--
		case <-reports:
			s.head.send(message{AwaitsImage: true})
		case <-slow:
			if !s.Given.Has("quiet") {
				s.notef("waiting for the image %q on %d of %d nodes",
					cmp.Or(s.container.Image, s.container.Name), left, len(s.parts))
			}
		case received := <-signals:
			// These three signals do not end a running step either.
			if !slices.Contains([]os.Signal{syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE}, received) {
				return &outcome{Code: Status{Signal: received.(syscall.Signal)}.ShellCode()}
			}
		}
	}
	s.head.send(message{Start: true})
	for _, p := range s.parts {
		p.stream.send(message{Start: true})
	}
	return nil
}

// firstMessage passes on the warnings of a part, and returns its first message.
func (s *srun) firstMessage(p *remotePart) news {
	for {
		kind, m, content, err := p.stream.receiveFrame()
		if err != nil || kind == frameMessage {
			return news{part: p, message: m, isLost: err != nil}
		}
		s.write(kind, content)
	}
}

// containerFailure reports a node that is lost or got no container, and returns the step's failure.
func (s *srun) containerFailure(n news) *outcome {
	name := s.job.Nodes[n.part.node].Name
	if n.isLost && s.Visit.loss() != nil {
		s.isCutOff = true
		return &outcome{Code: 1}
	}
	if n.isLost {
		s.notef("error: Node failure on %s", name)
		s.head.send(message{Lost: name})
		return &outcome{Code: 1}
	}
	s.notef("error: %s: %s", name, n.Error)
	text := fmt.Sprintf("step %d got no container", s.grant.Step)
	return &outcome{Code: 1, Culprit: &culprit{Node: n.part.node, Text: text, Lines: []byte(n.Error + "\n")}}
}
