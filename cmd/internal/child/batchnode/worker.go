package batchnode

// runWorker holds a node for steps until the cluster stops it, or the head blames it.
//
// A worker does not exit just because the head has. The cluster would take that exit for the first
// failure.
func (n *node) runWorker() Ending {
	nodes, toHead, err := join(n.stopped, n.cfg)
	if err == nil {
		n.links = []*link{toHead}
		err = n.open(nodes)
	}
	if n.stopped.Err() != nil {
		return stoppedEnding
	}
	if err != nil {
		return failedEnding(err)
	}
	blamed := make(chan Ending, 1)
	go n.followHead(toHead, blamed)
	end := stoppedEnding
	select {
	case end = <-blamed:
	case <-n.stopped.Done():
	}
	toHead.dropIfSilent()
	n.endAll()
	n.parts.Wait() // their last output is still on its way
	return end
}

func (n *node) followHead(toHead *link, blamed chan<- Ending) {
	for {
		m, err := toHead.control.receive()
		switch {
		case err != nil:
			return
		case m.Terminate:
			go n.endAll()
		case m.AwaitsImage:
			go n.reportWaiting()
		case m.Blame != nil:
			blamed <- *m.Blame
			return
		}
	}
}
