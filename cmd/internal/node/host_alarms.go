package node

import (
	"fmt"

	"muster/fsm"
	"muster/transport/server"
)

// maxHostAlarms is the number of hosts with one trouble that get an alarm of their own. The others
// share one.
const maxHostAlarms = 5

// unwellAlarms names the hosts that report that they cannot start programs.
func (n *Node) unwellAlarms() []string {
	if !n.isLeading() {
		return nil // a follower's state may be outdated
	}
	var hosts []fsm.UnwellHost
	n.raft.Read(func() { hosts = n.machine.state.UnwellHosts() })
	return hostAlarms(hosts, "more hosts are set aside", func(h fsm.UnwellHost) (name, text string) {
		return h.Name, fmt.Sprintf("host %s is set aside until it can start programs (see 'muster hosts'): %s", h.Name, h.Why)
	})
}

// missingGPUAlarms names the hosts that have returned with fewer GPUs.
func (n *Node) missingGPUAlarms() []string {
	if !n.isLeading() {
		return nil
	}
	var hosts []fsm.HostWithFewerGPUs
	n.raft.Read(func() { hosts = n.machine.state.HostsWithFewerGPUs() })
	return hostAlarms(hosts, "more hosts have fewer GPUs than before", func(h fsm.HostWithFewerGPUs) (name, text string) {
		return h.Name, fmt.Sprintf("host %s has fewer GPUs than before: it offers %d of %d; check its driver with nvidia-smi or amd-smi, "+
			"or accept that number with 'muster uncordon %[1]s'", h.Name, h.Offered, h.Expected)
	})
}

// hostAlarms describes the first hosts, and lists the names of the others after the words in more.
func hostAlarms[H any](hosts []H, more string, describe func(H) (name, text string)) (texts []string) {
	var others []string
	for i, h := range hosts {
		name, text := describe(h)
		if i < maxHostAlarms {
			texts = append(texts, text)
		} else {
			others = append(others, name)
		}
	}
	if len(others) > 0 {
		texts = append(texts, more+" (see 'muster hosts'): "+server.Names(others))
	}
	return texts
}
