package node

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/server"
)

const (
	// strangerMemory is how long a refused host counts as waiting. Agents retry every few seconds.
	strangerMemory = 30 * time.Second
	// maxStrangers bounds the hosts that a leader remembers.
	maxStrangers = 1024

	strangerRemedy = "start the servers with their earlier --data-dir, or run 'muster state restore'; " +
		"if the cluster really is new, 'muster alarm release --new-cluster' admits the hosts and ends their ranks"
)

// strangers has the hosts that this node has refused for their ranks of another cluster. See
// fsm.State.IsStranger.
type strangers struct {
	mu      sync.Mutex
	refused map[string]stranger // by name
}

type stranger struct {
	join *musterv1.JoinRequest // only the fields that IsStranger reads
	at   time.Time
}

// refuseStranger returns the refusal for the join of a stranger, and nil for any other join.
func (n *Node) refuseStranger(j *musterv1.JoinRequest) *musterv1.Refusal {
	if !n.cfg.RefuseStrangers || j.GetEpoch() == 0 || !n.isStranger(j) {
		return nil
	}
	if j.Role == musterv1.Role_ROLE_HOST {
		n.strangers.add(j)
	}
	return &musterv1.Refusal{
		Reason:  musterv1.Reason_REASON_RESTORING,
		Message: "this cluster has never known this host, whose ranks are from another cluster: " + strangerRemedy,
		Detail:  &musterv1.Detail{Code: musterv1.Detail_CODE_NEVER_KNOWN},
	}
}

func (n *Node) isStranger(j *musterv1.JoinRequest) (is bool) {
	n.raft.Read(func() { is = n.machine.state.IsStranger(j) })
	return is
}

func (s *strangers) add(j *musterv1.JoinRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.refused == nil {
		s.refused = map[string]stranger{}
	}
	if _, isKnown := s.refused[j.Machine]; isKnown || len(s.refused) < maxStrangers {
		// Omits 16 fields: they do not decide whether the host is a stranger.
		s.refused[j.Machine] = stranger{&musterv1.JoinRequest{Role: j.Role, Key: j.Key, Epoch: j.Epoch}, time.Now()}
	}
}

// recent returns the hosts that were refused within strangerMemory, and forgets the others.
func (s *strangers) recent() map[string]stranger {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.refused, func(_ string, one stranger) bool { return time.Since(one.at) > strangerMemory })
	return maps.Clone(s.refused)
}

// waitingStrangers returns the sorted names of the hosts that this node would refuse again.
func (n *Node) waitingStrangers() []string {
	hosts := n.strangers.recent()
	maps.DeleteFunc(hosts, func(_ string, one stranger) bool { return !n.isStranger(one.join) })
	return slices.Sorted(maps.Keys(hosts))
}

func (n *Node) strangerAlarms() []string {
	names := n.waitingStrangers()
	if len(names) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("hosts wait with the ranks of another cluster, so this one may have lost its data (%s): %s",
		server.Names(names), strangerRemedy)}
}
