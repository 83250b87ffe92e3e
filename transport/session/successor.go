package session

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"muster/transport/rpcstatus"
)

const (
	// maxElectionWait bounds the wait that a client can ask for.
	maxElectionWait = 3 * time.Second
	// firstElectionPoll is the first pause of that wait. They grow, since thousands may wait at once.
	firstElectionPoll = 10 * time.Millisecond
)

// awaitSuccessor delays a session with rpcstatus.SuccessorKey until the election is over. A refusal
// would only make its client call again, and those calls would delay the election.
func (h *Hub) awaitSuccessor(ctx context.Context) {
	var term uint64
	var milliseconds uint32
	asked := strings.Join(metadata.ValueFromIncomingContext(ctx, rpcstatus.SuccessorKey), " ")
	if _, err := fmt.Sscan(asked, &term, &milliseconds); err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, min(time.Duration(milliseconds)*time.Millisecond, maxElectionWait))
	defer cancel()
	for pause := firstElectionPoll; ; pause += pause / 4 {
		if leader := h.leader(); leader.GetRaftTerm() >= term || leader.GetNode() == h.node {
			return
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}
