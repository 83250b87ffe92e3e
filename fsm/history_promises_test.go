package fsm_test

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// promises records the answers to requests and joins, so that repeated ones can be compared with
// them.
type promises struct {
	clockNs  int64
	requests map[string]*promise
	joins    map[string]givenJoin // by nonce and place
}

type givenJoin struct {
	incarnation uint64
	clockNs     int64
}

// leastWindow is the shortest request-window that the generator sets. A request without a number is
// remembered for at least that time.
const leastWindow = int64(30 * time.Second)

type promise struct {
	clockNs       int64
	caller        *musterv1.Caller
	body, outcome []byte
	number        uint64
	reused        bool // the id was also used for another request
}

func newPromises() promises {
	return promises{requests: map[string]*promise{}, joins: map[string]givenJoin{}}
}

// check compares the answers of an entry, which has led to the state s. A request that claims a
// later number than that of s has no guarantee.
func (p *promises) check(e *musterv1.Entry, a fsm.Applied, s *fsm.State) error {
	number := s.Number()
	p.clockNs = max(p.clockNs, e.StampNs)
	for i, o := range a.Outcomes {
		c := e.Commands[i]
		if err := p.join(c.GetJoin(), o, number); err != nil {
			return err
		}
		switch meta := metaOf(c); {
		case meta == nil, c.GetRestoreBegin() != nil:
		case meta.Issued > number:
			p.requests[string(meta.Id)] = &promise{reused: true}
		case p.lacksRights(s, c, o):
		default:
			if err := p.request(c, meta, o); err != nil {
				return err
			}
		}
	}
	if a.Effects.Restored {
		clear(p.joins) // the restore has undone them
	}
	return nil
}

// lacksRights reports whether a request was refused before its id was looked up, and rightly so.
// That applies nothing, and promises nothing.
func (p *promises) lacksRights(s *fsm.State, c *musterv1.Command, o *musterv1.Outcome) bool {
	if reason := o.GetRefusal().GetReason(); reason != musterv1.Reason_REASON_NOT_ALLOWED && reason != musterv1.Reason_REASON_NOT_FOUND {
		return false
	}
	remembered, before := s.Remembered(metaOf(c)), p.requests[string(metaOf(c).Id)]
	if remembered == nil || string(remembered) == string(marshal(o)) {
		return remembered == nil
	}
	isRetry := before != nil && string(before.body) == string(marshalBody(c)) && proto.Equal(before.caller, c.Caller)
	return !isRetry || s.MachineVersion() < fsm.RetriesOutlastRights
}

// mayBeForgotten reports whether a request without a number may count as new when it is repeated.
func (p *promises) mayBeForgotten(issued uint64, clockNs int64) bool {
	return issued == 0 && p.clockNs-clockNs > leastWindow
}

// join checks that a nonce gets one incarnation of a place, and that a join gets the generation
// that it names.
func (p *promises) join(j *musterv1.JoinRequest, o *musterv1.Outcome, number uint64) error {
	given := o.GetJoin().GetProc().GetIncarnation()
	if j == nil || given == 0 {
		return nil
	}
	if j.Generation != 0 && j.Host == nil && o.GetJoin().Generation != j.Generation && j.Mode != musterv1.Mode_MODE_DETACHED {
		return fmt.Errorf("the join %v got generation %d", j, o.GetJoin().Generation)
	}
	nonce := fmt.Sprint(string(j.Nonce), j.World, j.Role, j.Rank)
	if j.Host != nil {
		nonce += j.Machine
	}
	before, ok := p.joins[nonce]
	if ok && before.incarnation != given && j.Issued <= number && !p.mayBeForgotten(j.Issued, before.clockNs) {
		return fmt.Errorf("the join %v got incarnation %d and, repeated, %d", j, before.incarnation, given)
	}
	if before.incarnation != given { // else its record keeps its age
		p.joins[nonce] = givenJoin{given, p.clockNs}
	}
	return nil
}

// request checks that a repeated request gets the same answer or is refused as too old, and that
// another request cannot use its id.
func (p *promises) request(c *musterv1.Command, meta *musterv1.RequestMeta, o *musterv1.Outcome) error {
	reason := o.GetRefusal().GetReason()
	switch reason {
	case musterv1.Reason_REASON_REQUEST_TOO_OLD, musterv1.Reason_REASON_RESTORING, musterv1.Reason_REASON_DROPPED, musterv1.Reason_REASON_UNKNOWN_CALLER:
		return nil
	}
	if o.GetRefusal().GetField() == "request" {
		return nil // too large to be remembered
	}
	issued, body, outcome := meta.Issued, marshalBody(c), marshal(o)
	before := p.requests[string(meta.Id)]
	if before == nil || (issued >= before.number || p.mayBeForgotten(issued, before.clockNs)) && reason != musterv1.Reason_REASON_REQUEST_ID_REUSED {
		if before != nil && string(before.body) == string(body) && string(before.outcome) == string(outcome) {
			return nil
		}
		p.requests[string(meta.Id)] = &promise{clockNs: p.clockNs, caller: c.Caller, body: body, outcome: outcome, number: issued + 1, reused: before != nil}
		return nil
	}
	switch same := string(before.body) == string(body); {
	case reason == musterv1.Reason_REASON_REQUEST_ID_REUSED:
		if same && !before.reused {
			return fmt.Errorf("%v was taken for another request", c)
		}
		before.reused = true
	case !same:
		return fmt.Errorf("%v was applied under the id of another request: %v", c, o)
	case string(before.outcome) != string(outcome):
		return fmt.Errorf("%v was answered %q and, repeated, %q", c, before.outcome, outcome)
	}
	return nil
}

func metaOf(c *musterv1.Command) *musterv1.RequestMeta {
	r := c.ProtoReflect()
	f := r.WhichOneof(r.Descriptor().Oneofs().Get(0))
	if f == nil {
		return nil
	}
	m, _ := r.Get(f).Message().Interface().(interface{ GetMeta() *musterv1.RequestMeta })
	if m == nil {
		return nil
	}
	return m.GetMeta()
}

// marshalBody encodes a command without what may differ in a retry.
func marshalBody(c *musterv1.Command) []byte {
	c = proto.CloneOf(c)
	c.Caller, metaOf(c).Issued = nil, 0
	metaOf(c).ProtoReflect().SetUnknown(nil)
	c.ProtoReflect().SetUnknown(nil)
	return marshal(c)
}

func marshal(m proto.Message) []byte {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}
