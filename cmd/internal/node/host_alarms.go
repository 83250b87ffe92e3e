package node

import (
	"fmt"

	"muster/fsm"
	"muster/transport/server"
)

// maxUnwellAlarms is the number of hosts that get an alarm of their own. The others share one.
const maxUnwellAlarms = 5

// unwellAlarms names the hosts that report that they cannot start programs.
func (n *Node) unwellAlarms() (texts []string) {
	if !n.isLeading() {
		return nil // a follower's state may be outdated
	}
	var hosts []fsm.UnwellHost
	n.raft.Read(func() { hosts = n.machine.state.UnwellHosts() })
	var others []string
	for i, h := range hosts {
		if i < maxUnwellAlarms {
			texts = append(texts, fmt.Sprintf("host %s is set aside until it can start programs (see 'muster hosts'): %s", h.Name, h.Why))
		} else {
			others = append(others, h.Name)
		}
	}
	if len(others) > 0 {
		texts = append(texts, "more hosts are set aside (see 'muster hosts'): "+server.Names(others))
	}
	return texts
}
