package system

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/share"
)

// Proposals reach the term's queue through lanes. A team has at most about one entry there, so that
// teams are served in turn, and one caller has only a part of that. Sessions have lanes of their
// own, so the exits of a team's hosts never wait behind its submissions. Administrators have none.

const (
	// The widths of lanes are in bytes. Each proposal counts at least minProposal.
	teamLane, callerLane, minProposal = 192 << 10, 128 << 10, 512
	// maxWaitingBytes is shared by the requests that wait for their lane.
	maxWaitingBytes = 16 << 20
)

// proposalLanes are those of requests, or of sessions.
type proposalLanes struct {
	teams, callers share.Lanes
}

// proposeInTurn proposes a command within the shares of its caller and of that caller's team.
func (l *leadership) proposeInTurn(ctx context.Context, c *musterv1.Command) (*musterv1.Outcome, error) {
	leave, err := l.enterLanes(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotApplied, err)
	}
	defer leave()
	return l.term.Propose(ctx, c)
}

func (l *leadership) enterLanes(ctx context.Context, c *musterv1.Command) (leave func(), err error) {
	rights, account := fsm.AllRights(), ""
	if kind := c.Caller.GetKind(); kind != musterv1.Caller_KIND_UNSPECIFIED && kind != musterv1.Caller_KIND_ROOT {
		l.state.Read(func(s *fsm.State) {
			rights, _ = s.SessionRightsOf(c.Caller)
			if !rights.IsAdmin() {
				_, account = share.Account(s, c.Caller)
			}
		})
	}
	if rights.IsAdmin() {
		return func() {}, nil
	}
	size := max(proto.Size(c), minProposal)
	if c.GetHello() != nil || c.GetAnswers() != nil {
		return l.answers.enter(ctx, rights, account, size) // a session has few, so none is refused
	}
	if !l.waiting.Take(rights, account, size, maxWaitingBytes) {
		return nil, fmt.Errorf("%w: you or your team have too many pending requests", ErrFull)
	}
	defer l.waiting.Release(rights, account, size)
	return l.requests.enter(ctx, rights, account, size)
}

func (p *proposalLanes) enter(ctx context.Context, rights fsm.Rights, account string, size int) (leave func(), err error) {
	leaveOwn, err := p.callers.Enter(ctx, account, size, callerLane)
	if err != nil || !rights.Shares {
		return leaveOwn, err
	}
	leaveTeam, err := p.teams.Enter(ctx, rights.Team, size, teamLane)
	if err != nil {
		leaveOwn()
		return nil, err
	}
	return func() {
		leaveTeam()
		leaveOwn()
	}, nil
}
