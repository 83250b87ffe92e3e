package fsm

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// Concealing private worlds in answers.
//
// The rules keep the words of a private world in a few fields (rules_access_secrets.go). A view has
// these fields for every caller that sees the world. Reader.Conceal (view_reader.go) removes them
// with the functions of this file, unless PermitPrivate lets the caller read them:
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
// Views share messages with the state. So these functions change only the views themselves, and
// replace a message in them by a changed copy.

// mayFilter reports whether the caller may learn if a world, a job or a record of the history has
// the labels of a filter.
func (s *State) mayFilter(r Rights, filter []*musterv1.Label, name string, generation uint64) bool {
	return !hasPrivateLabel(filter) || r.PermitPrivate("read", s.ownershipOf(generation)) == nil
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
