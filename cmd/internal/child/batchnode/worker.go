package batchnode

// runWorker serves steps until the cluster stops the node, or the head orders it to exit because
// one of its tasks has failed the job.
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
	go func() {
		for out := range n.gpusOut {
			toHead.control.send(message{GPUsOut: &out})
		}
	}()
	if n.duty != nil {
		go func() {
			for range n.duty.firstReports {
				toHead.control.send(message{TasksReport: true})
			}
		}()
	}
	end := stoppedEnding
	select {
	case end = <-blamed:
	case <-n.stopped.Done():
	}
	toHead.dropIfSilent() // a dead head must not block the tasks' output
	n.endAll()
	n.parts.Wait() // the tasks' last output may still be on its way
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
			go n.reportWaiting() // keeps the agent from taking the job for hung
		case m.Blame != nil:
			blamed <- *m.Blame
			return
		}
	}
}
