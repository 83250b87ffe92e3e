package fsm

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// Concealing private worlds in answers.
//
// The rules keep the words of a private world in a few fields (rules_access_secrets.go). A view has
// these fields for every caller that sees the world. The server then passes the answer to Conceal,
// which finds the views in it, and removes the words unless PermitPrivate lets the caller read
// them:
//
//	view         loses
//	WorldView    the texts of its program, its upload, output files and receiver of events, and the
//	             last lines of its causes
//	JobView      the same, for each role and for its first cause
//	JobSummary   its command line, and the account, QOS and comment of its batch record
//	ProcView     its last lines, the causes of its failed actors, and the notes of its standby
//
// The first three also lose their private labels (rules_access_private_labels.go), the finding of
// their trouble, and the reason of their hold.
//
// The leader adds reasons and findings to the summaries of a listing, also to those of other teams.
// So Conceal redacts those summaries again (view_visibility.go).
//
// Views share messages with the state. So Conceal changes only the views themselves, and replaces
// a message in them by a changed copy. If the state has forgotten a world, Conceal hides its words
// from all callers but administrators.

// Conceal removes the words of private worlds from an answer of any type, unless the caller may
// read them. read must call its argument with the state. Conceal uses it only for views that may
// have such words.
func Conceal(answer proto.Message, caller *musterv1.Caller, read func(func(*State))) {
	concealer{caller, read}.visit(answer.ProtoReflect())
}

// concealer has the arguments of Conceal.
type concealer struct {
	caller *musterv1.Caller
	read   func(func(*State))
}

// visit conceals a view, or searches the fields of any other message for views.
func (c concealer) visit(m protoreflect.Message) {
	switch v := m.Interface().(type) {
	case *musterv1.WorldView:
		if v.Spec.GetPrivate() && c.hidesJob(v.World, v.Generation) {
			concealWorld(v)
		}
		if v.Spec == nil && hasPrivateLabel(v.Labels) && c.hidesPast(v.World, v.Generation) {
			v.Labels = withoutPrivateLabels(v.Labels)
		}
	case *musterv1.JobView:
		if v.Private && c.hidesJob(v.Job, v.Generation) {
			concealJob(v)
		}
	case *musterv1.JobSummary:
		if v.Private && c.hidesJob(v.Job, v.Generation) {
			concealSummary(v)
		}
	case *musterv1.ProcView: // this view does not show whether its world is private
		hasWords := v.Assignment.GetExit().GetLastLines() != "" || len(v.FailedActors) > 0 || v.Usage.GetStandby() != nil
		if hasWords && c.hides(func(s *State) *musterv1.WorldRecord { return s.worldOfMember(v.Proc) }) {
			concealProc(v)
		}
	case *musterv1.ListJobsResponse: // this spares a long list the reflection below
		for i, job := range v.Jobs {
			switch {
			case job.Redacted:
				v.Jobs[i] = Redact(job)
			case job.Private:
				c.visit(job.ProtoReflect())
			}
		}
	case *musterv1.JoinResponse, *musterv1.QueueResponse, *musterv1.HostView, *musterv1.Event:
		return // these are frequent, and have no private words
	default:
		fields := m.Descriptor().Fields()
		for i := range fields.Len() {
			c.visitField(m, fields.Get(i))
		}
	}
}

// visitField visits the messages in a field. It skips maps, which only the services of gRPC itself
// have.
func (c concealer) visitField(m protoreflect.Message, f protoreflect.FieldDescriptor) {
	switch {
	case f.Message() == nil || f.IsMap() || !m.Has(f):
		return
	case f.IsList():
		list := m.Get(f).List()
		for i := range list.Len() {
			c.visit(list.Get(i).Message())
		}
	default:
		c.visit(m.Get(f).Message())
	}
}

// hides reports whether the caller may not read the words of the world that find returns. A world
// that was forgotten since the answer was built counts as private to another owner.
func (c concealer) hides(find func(*State) *musterv1.WorldRecord) bool {
	mayRead := false
	c.read(func(s *State) {
		r, _ := s.RightsOf(c.caller) // a caller whose access has just ended gets no rights
		if r.IsAdmin() {
			mayRead = true
			return
		}
		rec := find(s)
		mayRead = rec != nil && r.PermitPrivate("read", rec) == nil
	})
	return !mayRead
}

// hidesJob is hides for a private world, job or record of the history.
func (c concealer) hidesJob(name string, generation uint64) bool {
	return c.hides(func(s *State) *musterv1.WorldRecord {
		rec := s.ownershipOfGeneration(name, generation)
		if rec.GetWorld() != name || !rec.GetSpec().GetPrivate() { // generations repeat after a restore
			return nil
		}
		return rec
	})
}

// hidesPast is hides for the WorldView of a record of the history. That has no spec, and so does
// not show whether the job is private.
func (c concealer) hidesPast(name string, generation uint64) bool {
	isPublic := false
	c.read(func(s *State) {
		p := s.history.byGeneration[generation]
		isPublic = p != nil && p.name == name && p.private == nil
	})
	return !isPublic && c.hidesJob(name, generation)
}

// ownershipOfGeneration returns a record for PermitPrivate; nil if there is none. A job or a record
// of the history is presented as a world with the same owner.
func (s *State) ownershipOfGeneration(name string, generation uint64) *musterv1.WorldRecord {
	if p := s.history.byGeneration[generation]; p != nil {
		return p.asWorld()
	}
	if j := s.visibleJob(AllRights(), name, generation); j != nil {
		rec := j.asWorld()
		rec.Replica = &musterv1.Replica{Generation: generation} // so the passes of its ranks may read it
		return rec
	}
	return s.worldRecord(generation)
}

// mayFilter reports whether the caller may learn if a world, a job or a record of the history has
// the labels of a filter.
func (s *State) mayFilter(r Rights, filter []*musterv1.Label, name string, generation uint64) bool {
	return !hasPrivateLabel(filter) || r.PermitPrivate("read", s.ownershipOfGeneration(name, generation)) == nil
}

// worldOfMember returns the living or ended world of an incarnation; nil if it is forgotten.
func (s *State) worldOfMember(p *musterv1.ProcRef) *musterv1.WorldRecord {
	if w := s.worlds[p.GetWorld()]; w != nil && w.rec.Created <= p.Incarnation {
		return w.rec
	}
	return s.endedAt(p.GetWorld(), p.GetIncarnation())
}

func concealWorld(v *musterv1.WorldView) {
	v.Spec = concealedSpec(v.Spec)
	v.Deferral = concealedDeferral(v.Deferral)
	v.Trouble = concealedTrouble(v.Trouble)
	v.Labels = withoutPrivateLabels(v.Labels)
	v.FirstCause = concealedCause(v.FirstCause)
	var earlier []*musterv1.Cause
	for _, cause := range v.EarlierCauses {
		earlier = append(earlier, concealedCause(cause))
	}
	v.EarlierCauses = earlier
	for _, p := range v.Procs {
		concealProc(p)
	}
}

func concealJob(v *musterv1.JobView) {
	v.Deferral = concealedDeferral(v.Deferral)
	v.Trouble = concealedTrouble(v.Trouble)
	v.Spec = proto.CloneOf(v.Spec)
	for _, role := range v.Spec.GetRoles() {
		role.World = concealedSpec(role.World)
		role.Labels = withoutPrivateLabels(role.Labels)
	}
	v.FirstCause = concealedCause(v.FirstCause)
}

func concealSummary(v *musterv1.JobSummary) {
	v.Command = privateText
	v.Deferral = concealedDeferral(v.Deferral)
	v.Trouble = concealedTrouble(v.Trouble)
	v.Labels = withoutPrivateLabels(v.Labels)
	if v.Batch != nil {
		v.Batch = proto.CloneOf(v.Batch)
		v.Batch.Account, v.Batch.Qos, v.Batch.Comment = nil, nil, nil
	}
}

func concealProc(v *musterv1.ProcView) {
	var actors []*musterv1.FailedActor
	for _, a := range v.FailedActors {
		actors = append(actors, &musterv1.FailedActor{Actor: a.Actor, Pid: a.Pid, Cause: privateReason})
	}
	v.FailedActors = actors
	if v.Assignment.GetExit().GetLastLines() != "" {
		v.Assignment = proto.CloneOf(v.Assignment)
		v.Assignment.Exit.LastLines = ""
	}
	if v.Usage.GetStandby() != nil { // its notes name modules and quote errors
		v.Usage = proto.CloneOf(v.Usage)
		v.Usage.Standby.Note, v.Usage.Standby.ColdReason = "", ""
	}
}

// concealedSpec returns a copy of a spec in which Exec has only its numbers and switches. Fields
// are cleared by their kind, so that a new field of Exec is private too. The upload goes as well,
// since its hash would confirm a guess of its content. So does the URL of its receiver, which an
// operator may see for other worlds.
func concealedSpec(spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	spec = proto.CloneOf(spec)
	spec.Upload, spec.LogFile, spec.ErrorFile = nil, "", ""
	spec.Mail = nil
	if spec.Notify != "" {
		spec.Notify = HiddenURL
	}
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

// concealedCause returns a copy of a cause without the last lines of its exit. cause may be nil.
func concealedCause(cause *musterv1.Cause) *musterv1.Cause {
	cause = proto.CloneOf(cause)
	if cause.GetExit() != nil {
		cause.Exit.LastLines = ""
	}
	return cause
}

// concealedTrouble keeps the kind, and the GPUs by which lists are sorted. trouble may be nil.
func concealedTrouble(trouble *musterv1.Trouble) *musterv1.Trouble {
	if trouble == nil {
		return nil
	}
	// Omits Text, World.
	return &musterv1.Trouble{Kind: trouble.Kind, Gpus: trouble.Gpus}
}
