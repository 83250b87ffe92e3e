package fsm_test

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// tally counts what occurs in histories: the kinds of commands, outcomes, answers and orders, by
// the full name of the oneof field, and the values of enums, by their full name. Histories cannot
// test what they do not contain.
type tally struct {
	Counts map[protoreflect.FullName]int
	state  *fsm.State
}

// newTally returns an empty tally.
func newTally() *tally { return &tally{Counts: map[protoreflect.FullName]int{}} }

// Accepted returns the name under which the accepted commands of a kind are counted.
func Accepted(command protoreflect.FullName) protoreflect.FullName { return command + ".accepted" }

// History replays a log and counts what occurs.
func (t *tally) History(log []fsmtest.Logged) error {
	t.state = fsm.New()
	for i, l := range log {
		e := &musterv1.Entry{}
		if err := proto.Unmarshal(l.Entry, e); err != nil {
			return err
		}
		number := t.state.Number()
		applied, err := t.state.Apply(l.Index, l.Term, e)
		if err != nil {
			return err
		}
		t.applied(e, applied)
		for _, event := range t.state.Events(0, number) {
			t.event(event)
		}
		if i%8 == 0 {
			t.members()
		}
	}
	return nil
}

func (t *tally) applied(e *musterv1.Entry, applied fsm.Applied) {
	for i, o := range applied.Outcomes {
		t.oneof(e.Commands[i])
		for _, a := range e.Commands[i].GetAnswers().GetAnswers() {
			t.oneof(a)
		}
		t.outcome(e.Commands[i], o)
	}
	for _, v := range applied.Effects.Verdicts {
		t.enum(v.Kind)
	}
	for _, p := range applied.Effects.Orders {
		for _, o := range t.state.Orders(p) {
			t.oneof(o)
		}
	}
}

// outcome counts an outcome and, unless it is a refusal, its command as Accepted.
func (t *tally) outcome(c *musterv1.Command, o *musterv1.Outcome) {
	t.oneof(o)
	if r := o.GetRefusal(); r != nil {
		t.enum(r.Reason)
	} else {
		t.Counts[Accepted(body(c))]++
	}
	for _, v := range o.GetVerdicts().GetVerdicts() {
		t.enum(v.Kind)
	}
	for _, w := range o.GetStop().GetWorlds() {
		t.enum(w.Result)
	}
}

func (t *tally) event(e *musterv1.Event) {
	t.enum(e.Kind)
	switch e.Kind {
	case musterv1.Event_KIND_WORLD_STATUS:
		t.enum(e.Status)
	case musterv1.Event_KIND_BRAKE:
		t.enum(t.state.Brake().State)
	case musterv1.Event_KIND_PHASE:
		t.enum(t.state.Status().Phase)
	}
}

// members counts the present worlds, members and hosts.
func (t *tally) members() {
	v, err := t.state.View(&musterv1.ViewRequest{})
	if err != nil {
		panic(err)
	}
	for _, w := range v.Worlds {
		t.enum(w.Condition.Status)
		for _, p := range w.Procs {
			t.enum(p.Health)
			t.enum(p.Mode)
			if p.Assignment != nil {
				t.enum(p.Assignment.State)
				t.enum(p.Assignment.ImageWait)
			}
		}
	}
	hosts, err := t.state.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
	if err != nil {
		panic(err)
	}
	for _, h := range hosts.Hosts {
		t.enum(h.Health)
		t.enum(h.Scheduling.GetState())
	}
	t.Counts[detachedName] += len(t.state.DetachedMembers(nil))
}

var detachedName = musterv1.Mode_MODE_DETACHED.Descriptor().Values().ByNumber(musterv1.Mode_MODE_DETACHED.Number()).FullName()

func (t *tally) oneof(m proto.Message) { t.Counts[body(m)]++ }

// body returns the name of the field that is set in a message's only oneof.
func body(m proto.Message) protoreflect.FullName {
	r := m.ProtoReflect()
	oneof := r.Descriptor().Oneofs().Get(0)
	if f := r.WhichOneof(oneof); f != nil {
		return f.FullName()
	}
	return oneof.FullName() + ".none"
}

func (t *tally) enum(e protoreflect.Enum) {
	if v := e.Descriptor().Values().ByNumber(e.Number()); v != nil {
		t.Counts[v.FullName()]++
	}
}
