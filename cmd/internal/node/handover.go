package node

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/raftnode"
	"muster/system/clock"
)

// A leader that is short of space refuses new work, so it hands over to a healthy voter with room.
// The leader reads the free space from each voter's status. Each voter applies its own
// --min-free, so it never takes over only to find itself short. Two more rules prevent loops:
//
//   - The voter must have room in several checks in a row. Servers measure at different moments, so
//     on a shared disk one can report room that is gone.
//   - A node pauses after each attempt, twice as long each time. A transfer that fails holds up
//     writes, and one that succeeds may be undone by a successor that resigns.
//
// For example, a leader that is short at 0 s hands over at 2 s. If it leads again at once, its next
// attempts are at about 14 s and 36 s.

const (
	// roomInterval separates two checks of the voters.
	roomInterval = time.Second
	// roomTimeout limits one check, with its handshakes.
	roomTimeout = 2 * time.Second
	// roomChecks is the number of checks in a row that a successor must pass.
	roomChecks = 3

	minHandoverPause = 10 * time.Second
	maxHandoverPause = 2 * time.Minute
	// handoverMemory is the time without an attempt after which the earlier ones no longer count.
	handoverMemory = 10 * time.Minute
	// handoverTimeout limits one attempt.
	handoverTimeout = 5 * time.Second
)

// handover is what a node remembers between two checks. It outlasts leadership terms.
type handover struct {
	n           *Node
	passed      map[string]int // checks in a row, by name of the voter
	attempts    map[string]int // by name of the voter
	lastAttempt time.Time
	pause       time.Duration // after lastAttempt
}

// handOverWhenShort checks regularly whether to transfer leadership, until ctx ends.
func (n *Node) handOverWhenShort(ctx context.Context) {
	h := &handover{n: n, passed: map[string]int{}, attempts: map[string]int{}}
	clock.Every(ctx, roomInterval, func() { h.check(ctx) })
}

func (h *handover) check(ctx context.Context) {
	isDue := h.n.raft.Space().Short && h.n.Elected() && time.Since(h.lastAttempt) >= h.pause
	if !isDue {
		clear(h.passed)
		return
	}
	free := h.n.votersWithRoom(ctx)
	maps.DeleteFunc(h.passed, func(name string, _ int) bool { return free[name] == 0 })
	var successors []string
	for name := range free {
		h.passed[name]++
		if h.passed[name] >= roomChecks {
			successors = append(successors, name)
		}
	}
	if len(successors) == 0 {
		return
	}
	if time.Since(h.lastAttempt) > handoverMemory {
		h.pause = 0
		clear(h.attempts)
	}
	// Prefer the fewest attempts, then the most free space, then the first name. Attempts come first,
	// or a voter with much room that never takes over would block the others.
	h.attempt(ctx, slices.MinFunc(successors, func(a, b string) int {
		return cmp.Or(cmp.Compare(h.attempts[a], h.attempts[b]), cmp.Compare(free[b], free[a]), cmp.Compare(a, b))
	}))
}

func (h *handover) attempt(ctx context.Context, successor string) {
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	h.n.log.Warn("the disk is short of space; transferring leadership", "to", successor)
	err := h.n.raft.TransferLeadership(ctx, successor)
	h.attempts[successor]++
	h.lastAttempt = time.Now()
	h.pause = min(max(2*h.pause, minHandoverPause), maxHandoverPause)
	if err != nil {
		h.n.log.Warn("the voter with free disk space has not taken over", "error", err, "retry", h.pause)
	}
}

// votersWithRoom returns the free bytes of the other voters that could take over, by name.
func (n *Node) votersWithRoom(ctx context.Context) map[string]int64 {
	own := n.raft.Status()
	free := map[string]int64{}
	for id, status := range n.askVoters(ctx, func(s raftnode.Server) bool { return !s.HealthySince.IsZero() }) {
		if canTakeOver(id, status, own) {
			free[status.Nodes[0].Name] = status.Nodes[0].DiskFreeBytes
		}
	}
	return free
}

// askVoters returns the local statuses of some other voters, by server id, as far as they answer.
func (n *Node) askVoters(ctx context.Context, chosen func(raftnode.Server) bool) map[string]*musterv1.StatusResponse {
	ctx, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	own := n.raft.Status()
	all := map[string]*musterv1.StatusResponse{}
	var mu sync.Mutex
	var queries sync.WaitGroup
	for _, s := range own.Servers {
		if !s.Voter || s.ID == own.ServerID || !chosen(s) {
			continue
		}
		queries.Go(func() {
			status, err := n.statusAt(ctx, s.Address)
			if err == nil && isStatusOf(s.ID, status) {
				mu.Lock()
				defer mu.Unlock()
				all[s.ID] = status
			}
		})
	}
	queries.Wait()
	return all
}

func isStatusOf(serverID string, status *musterv1.StatusResponse) bool {
	return len(status.Nodes) > 0 && status.Nodes[0].ServerId == serverID
}

func isShortOfSpace(status *musterv1.StatusResponse) bool {
	return slices.ContainsFunc(status.Alarms, func(a *musterv1.Alarm) bool { return a.Kind == "disk" })
}

func (n *Node) statusAt(ctx context.Context, address string) (*musterv1.StatusResponse, error) {
	conn, err := n.connect(address)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return musterv1grpc.NewClusterServiceClient(conn).Status(ctx, &musterv1.StatusRequest{Local: true})
}

// canTakeOver reports whether a voter's status shows that it is healthy, and known to have room.
func canTakeOver(serverID string, status *musterv1.StatusResponse, leader raftnode.Status) bool {
	if !isStatusOf(serverID, status) {
		return false
	}
	voter := status.Nodes[0]
	// A problem that the leader reports, too, concerns a third node, and not this voter.
	hasOwnProblem := voter.Problem != "" && voter.Problem != leader.Problem
	return voter.Ready && !hasOwnProblem && voter.DiskFreeBytes > 0 && !isShortOfSpace(status)
}
