package fsm

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// Conceal removes the words of private worlds from an answer of any type, unless the caller may
// read them. It changes the views in the answer, but not the records that those share with the
// state. read calls its argument with the state, and is only needed for views with such words.
func Conceal(answer proto.Message, caller *musterv1.Caller, read func(func(*State))) {
	concealer{caller, read}.visit(answer.ProtoReflect())
}

type concealer struct {
	caller *musterv1.Caller
	read   func(func(*State))
}

func (c concealer) visit(m protoreflect.Message) {
	switch v := m.Interface().(type) {
	case *musterv1.WorldView:
		if v.Spec.GetPrivate() && c.hidesJob(v.World, v.Generation) {
			concealWorld(v)
		}
	case *musterv1.JobView:
		if v.Private && c.hidesJob(v.Job, v.Generation) {
			v.Spec, v.FirstCause = proto.CloneOf(v.Spec), concealedCause(v.FirstCause)
			for _, role := range v.Spec.GetRoles() {
				role.World = concealedSpec(role.World)
			}
		}
	case *musterv1.JobSummary:
		if v.Private && c.hidesJob(v.Job, v.Generation) {
			v.Command = privateText
		}
	case *musterv1.ProcView:
		hasWords := v.Assignment.GetExit().GetLastLines() != "" || len(v.FailedActors) > 0 || v.Usage.GetStandby() != nil
		if hasWords && c.hides(func(s *State) *musterv1.WorldRecord { return s.worldOfMember(v.Proc) }) {
			concealProc(v)
		}
	case *musterv1.JoinResponse, *musterv1.HostView, *musterv1.Event: // they are many, and have no such words
	default:
		fields := m.Descriptor().Fields()
		for i := range fields.Len() {
			c.visitField(m, fields.Get(i))
		}
	}
}

func (c concealer) visitField(m protoreflect.Message, f protoreflect.FieldDescriptor) {
	switch {
	case f.Message() == nil || f.IsMap() || !m.Has(f): // only the services of gRPC itself have maps
	case f.IsList():
		list := m.Get(f).List()
		for i := range list.Len() {
			c.visit(list.Get(i).Message())
		}
	default:
		c.visit(m.Get(f).Message())
	}
}

// hides reports whether the caller may not read the words of a world. A world that was forgotten
// since the answer was built counts as that of another.
func (c concealer) hides(find func(*State) *musterv1.WorldRecord) bool {
	mayRead := false
	c.read(func(s *State) {
		r, _ := s.RightsOf(c.caller) // none, if its access has just ended
		if mayRead = r.IsAdmin(); !mayRead {
			rec := find(s)
			mayRead = rec != nil && r.PermitPrivate("read", rec) == nil
		}
	})
	return !mayRead
}

// hidesJob is hides for a private world, job or record of the history.
func (c concealer) hidesJob(name string, generation uint64) bool {
	return c.hides(func(s *State) (rec *musterv1.WorldRecord) {
		if p := s.history.byGeneration[generation]; p != nil {
			rec = p.asWorld()
		} else if j := s.visibleJob(AllRights(), name, generation); j != nil {
			rec = j.asWorld()
			rec.Replica = &musterv1.Replica{Generation: generation} // for the passes of its ranks
		} else {
			rec = s.worldRecord(generation)
		}
		if rec.GetWorld() != name || !rec.GetSpec().GetPrivate() { // generations repeat after a restore
			return nil
		}
		return rec
	})
}

// worldOfMember returns the living or ended world of an incarnation; nil if it is forgotten.
func (s *State) worldOfMember(p *musterv1.ProcRef) *musterv1.WorldRecord {
	if w := s.worlds[p.GetWorld()]; w != nil && w.rec.Created <= p.Incarnation {
		return w.rec
	}
	return s.endedAt(p.GetWorld(), p.GetIncarnation())
}

func concealWorld(v *musterv1.WorldView) {
	earlier := v.EarlierCauses
	v.Spec, v.FirstCause, v.EarlierCauses = concealedSpec(v.Spec), concealedCause(v.FirstCause), nil
	for _, cause := range earlier {
		v.EarlierCauses = append(v.EarlierCauses, concealedCause(cause))
	}
	for _, p := range v.Procs {
		concealProc(p)
	}
}

func concealProc(v *musterv1.ProcView) {
	actors := v.FailedActors
	v.FailedActors = nil
	for _, a := range actors {
		v.FailedActors = append(v.FailedActors, &musterv1.FailedActor{Actor: a.Actor, Pid: a.Pid, Cause: privateReason})
	}
	if v.Assignment.GetExit().GetLastLines() != "" {
		v.Assignment = proto.CloneOf(v.Assignment)
		v.Assignment.Exit.LastLines = ""
	}
	if v.Usage.GetStandby() != nil { // its notes name modules and quote errors
		v.Usage = proto.CloneOf(v.Usage)
		v.Usage.Standby.Note, v.Usage.Standby.ColdReason = "", ""
	}
}

// concealedSpec keeps only the numbers and switches of a program, whichever fields it gets later.
// The hash of an upload would confirm a guess of its content.
func concealedSpec(spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	spec = proto.CloneOf(spec)
	spec.Upload, spec.LogFile = nil, ""
	if spec.Exec != nil {
		exec := spec.Exec.ProtoReflect()
		fields := exec.Descriptor().Fields()
		for i := range fields.Len() {
			switch f := fields.Get(i); f.Kind() {
			case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
				exec.Clear(f)
			}
		}
		spec.Exec.Program = privateText
	}
	return spec
}

func concealedCause(cause *musterv1.Cause) *musterv1.Cause {
	if cause = proto.CloneOf(cause); cause.GetExit() != nil {
		cause.Exit.LastLines = ""
	}
	return cause
}
