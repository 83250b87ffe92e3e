package share

import (
	"cmp"
	"context"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Seat is the permission of a call to compute. A server has few, so a call must not keep its seat
// while it waits.
type Seat interface {
	// Stand gives up the seat, and reports whether the call had it.
	Stand() bool
	// Sit waits until the call has it again. After an error the call should end.
	Sit(context.Context) error
}

type seatKey struct{}

// WithSeat returns the context for a call that has a seat.
func WithSeat(ctx context.Context, s Seat) context.Context {
	return context.WithValue(ctx, seatKey{}, s)
}

// Stand gives up the seat of a call, if it has one. The returned function takes it back, and need
// not be called.
func Stand(ctx context.Context) (sit func() error) {
	seat, ok := ctx.Value(seatKey{}).(Seat)
	if !ok || !seat.Stand() {
		return func() error { return nil }
	}
	return func() error { return seat.Sit(ctx) }
}

// Account returns the team and the name whose share a caller uses. A pass counts as the owner of
// its job, so an array of 1,000 tasks gets no more than one script. Callers without an identity
// are told apart by their addresses, and their ranks by their jobs.
func Account(st *fsm.State, c *musterv1.Caller) (team, name string) {
	switch c.GetKind() {
	case musterv1.Caller_KIND_IDENTITY:
		rights, _ := st.SessionRightsOf(c) // a refused caller has no team
		return rights.Team, c.Name
	case musterv1.Caller_KIND_PASS:
		world := st.Record(fsm.AllRights(), c.Name, 0)
		if owner := world.GetOwner(); owner != "" && owner != rootOwner {
			return world.Team, owner
		}
		return world.GetTeam(), "job " + cmp.Or(world.GetReplica().GetJob(), c.Name)
	}
	return "", cmp.Or(fsm.CallerName(c), "a caller") + " at " + c.GetAddress()
}

// rootOwner owns the worlds of all callers with the cluster's secret.
const rootOwner = "root"
