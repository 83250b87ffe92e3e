package fsm

import (
	"iter"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// A view is the same for all callers that see a job. The server passes each answer to Conceal,
// which finds the views in it and adapts them to the caller:
//
//	the caller                         gets                                   see
//	may not read a private job         none of its words                      view_private.go
//	may not read a personal job        no program, output or quotation        view_personal.go
//	may read another person's job      masks for the credentials in it        view_personal.go
//	may read the job                   its variables, decrypted               openVariables
//
// If the state has forgotten a job since the answer was built, only administrators may read it.
//
// The leader adds reasons and findings to the summaries of a listing, also to those of other teams.
// So Conceal redacts those summaries again (view_visibility.go).

// Keys decrypt what the state stores encrypted. A result is nil if they cannot.
type Keys interface {
	Open(world string, v *musterv1.SecretVariable) []byte
	OpenEnvironment(e *musterv1.Environment) []byte
}

// A Reader is the caller that gets one answer.
type Reader struct {
	Caller *musterv1.Caller
	// Read calls its argument with the state.
	Read func(func(*State))
	// Keys may be nil.
	Keys Keys
	// World is the world that the request names, if any.
	World string

	rights    *Rights           // nil until they are needed
	masks     map[string]Mask   // by the id of the environment
	sentences map[string]string // the results of withoutQuotation, since a queue repeats its reasons
}

// access is what a Reader may know of one job.
type access struct {
	rec       *musterv1.WorldRecord // for the rules about owners; nil if the job is forgotten
	job       *musterv1.JobRecord   // if rec stands for a job
	isRefused bool
	// isShared means that the caller's team shares the job, even if only the history has it.
	isShared bool
	mask     Mask
}

// Conceal returns an answer of any type without what the caller may not read. It may change the
// answer, but no message that the answer shares with the state.
func (r *Reader) Conceal(answer proto.Message) proto.Message {
	switch v := answer.(type) {
	case *musterv1.WorldView:
		return r.concealWorld(v)
	case *musterv1.JobView:
		return r.concealJob(v)
	case *musterv1.JobSummary:
		r.concealSummary(v)
	case *musterv1.ListJobsResponse: // this spares a long list the reflection below
		for i, job := range v.Jobs {
			if job.Redacted {
				v.Jobs[i] = Redact(job)
			} else {
				r.concealSummary(job)
			}
		}
	case *musterv1.ProcView:
		return r.concealProc(v)
	case *musterv1.Event:
		return r.concealEvent(v)
	case *musterv1.HostView:
		r.concealHost(v)
	case *musterv1.QueueResponse:
		for _, row := range slices.Concat(v.Worlds, v.Deferred) {
			if r.unquoted(row.Why) != row.Why {
				row.Why = r.adaptText(r.accessTo(row.World, row.Generation), row.Why)
			}
		}
	case *musterv1.ExplainResponse:
		r.concealFields(v.ProtoReflect())
		return adaptTexts(r, r.accessTo(v.World.GetWorld(), v.World.GetGeneration()), v)
	case *musterv1.WorldSupervisionResponse:
		r.concealFields(v.ProtoReflect())
		v.Condition = adaptTexts(r, r.accessTo(r.World, 0), v.Condition)
	case *musterv1.UpsertWorldResponse:
		if !v.Changed || v.Condition.GetStatus() != musterv1.Status_STATUS_STARTING {
			return adaptTexts(r, r.accessTo("", v.Generation), v)
		}
	case *musterv1.ViewStopResponse:
		r.concealStop(v)
	case *musterv1.JoinResponse, *musterv1.LogsResponse: // frequent or large, and without views
	default:
		r.concealFields(answer.ProtoReflect())
	}
	return answer
}

// concealFields conceals the messages in the fields of m. It skips maps, which only the services
// of gRPC itself have.
func (r *Reader) concealFields(m protoreflect.Message) {
	conceal := func(value protoreflect.Value, set func(protoreflect.Value)) {
		field := value.Message().Interface()
		if concealed := r.Conceal(field); concealed != field {
			set(protoreflect.ValueOfMessage(concealed.ProtoReflect()))
		}
	}
	for f, value := range setFields(m) {
		switch {
		case f.Message() == nil || f.IsMap():
		case f.IsList():
			for i := range value.List().Len() {
				conceal(value.List().Get(i), func(item protoreflect.Value) { value.List().Set(i, item) })
			}
		default:
			conceal(value, func(field protoreflect.Value) { m.Set(f, field) })
		}
	}
}

// setFields yields the fields of m that have a value, in the order of their declaration.
func setFields(m protoreflect.Message) iter.Seq2[protoreflect.FieldDescriptor, protoreflect.Value] {
	return func(yield func(protoreflect.FieldDescriptor, protoreflect.Value) bool) {
		fields := m.Descriptor().Fields()
		for i := range fields.Len() {
			if f := fields.Get(i); m.Has(f) && !yield(f, m.Get(f)) {
				return
			}
		}
	}
}

// callersRights returns none if the access of the caller has just ended.
func (r *Reader) callersRights() Rights {
	if r.rights == nil {
		r.Read(func(s *State) {
			rights, _ := s.RightsOf(r.Caller)
			r.rights = &rights
		})
	}
	return *r.rights
}

// accessTo returns the access to a world, a job or a record of the history. Either the name or the
// generation may be unknown.
func (r *Reader) accessTo(name string, generation uint64) access {
	return r.accessBy(func(s *State) *musterv1.WorldRecord {
		if generation == 0 {
			if j := s.jobWithName(name); j != nil {
				return s.ownershipOf(j.rec.Generation)
			}
			return s.latestRecord(name)
		}
		rec := s.ownershipOf(generation)
		if name != "" && rec.GetWorld() != name { // generations repeat after a restore
			return nil
		}
		return rec
	})
}

// accessBy returns the access to the record that find returns.
func (r *Reader) accessBy(find func(*State) *musterv1.WorldRecord) (a access) {
	rights := r.callersRights()
	var environment *musterv1.Environment
	r.Read(func(s *State) {
		a.rec = find(s)
		if a.rec == nil {
			a.isRefused = !rights.IsAdmin()
			return
		}
		a.isRefused = s.PermitRead(rights, "read", a.rec) != nil
		a.isShared = s.sharesOutputWith(rights, a.rec.Team)
		if j := s.jobs.byGeneration[a.rec.Replica.GetGeneration()]; j != nil {
			a.job = j.rec
		}
		isOwn := rights.ownsWorld(a.rec) || rights.isRankOf(a.rec)
		if !a.isRefused && !isOwn && environmentID(a.rec.Spec) != "" {
			environment = s.environmentOf(a.rec.Spec)
		}
	})
	a.mask = r.maskOf(environment)
	return a
}

// MaskFor returns the mask for the output of a job, which the caller may read.
func (r *Reader) MaskFor(rec *musterv1.WorldRecord) Mask {
	return r.accessBy(func(*State) *musterv1.WorldRecord { return rec }).mask
}

// maskOf returns the mask for an encrypted environment, which may be nil.
func (r *Reader) maskOf(e *musterv1.Environment) Mask {
	if e == nil || r.Keys == nil {
		return nil
	}
	mask, isKnown := r.masks[string(e.Id)]
	if !isKnown {
		if r.masks == nil {
			r.masks = map[string]Mask{}
		}
		mask = newMask(r.Keys.OpenEnvironment(e))
		r.masks[string(e.Id)] = mask
	}
	return mask
}

func (r *Reader) concealWorld(v *musterv1.WorldView) *musterv1.WorldView {
	a := r.accessTo(v.World, v.Generation)
	// A view from the history has no spec.
	isPrivate := v.Spec.GetPrivate() || (v.Spec == nil && (a.rec == nil || a.rec.Spec.GetPrivate()))
	switch {
	case !a.isRefused:
		v.Spec = r.openVariables(v.Spec, a.rec.GetSpec(), v.World)
	case v.Spec == nil && isPrivate:
		v.Labels = withoutPrivateLabels(v.Labels)
	case isPrivate:
		concealWorld(v)
		return v
	default:
		v.Spec = withoutCommand(v.Spec)
		v.Trouble = concealedTrouble(v.Trouble)
		for _, p := range v.Procs {
			concealProc(p)
		}
	}
	return adaptTexts(r, a, v)
}

func (r *Reader) concealJob(v *musterv1.JobView) *musterv1.JobView {
	a := r.accessTo(v.Job, v.Generation)
	if a.isRefused && v.Private {
		concealJob(v)
		return v
	}
	if a.isRefused {
		v.Trouble = concealedTrouble(v.Trouble)
	}
	v.Spec = proto.CloneOf(v.Spec)
	stored := a.job.GetSpec().GetRoles()
	for i, role := range v.Spec.GetRoles() {
		if a.isRefused {
			role.World = withoutCommand(role.World)
		} else if i < len(stored) {
			role.World = r.openVariables(role.World, stored[i].World, v.Job)
		}
	}
	return adaptTexts(r, a, v)
}

func (r *Reader) concealSummary(v *musterv1.JobSummary) {
	rights := r.callersRights()
	needsNoMask := v.Owner == rights.owner() || v.OnlyHistory
	if rights.IsAdmin() && needsNoMask { // this spares a long list the searches below
		return
	}
	isWordless := v.Command == "" && v.Reason == "" && v.Trouble == nil
	if isWordless && !v.Private {
		return
	}
	a := r.accessTo(v.Job, v.Generation)
	if a.isRefused && v.Private {
		concealSummary(v)
		return
	}
	if a.isRefused {
		v.Trouble = concealedTrouble(v.Trouble)
	}
	if a.isRefused && !a.isShared && v.Command != "" {
		v.Command = privateText
	}
	v.Command = a.mask.Text(v.Command)
	v.Reason = r.adaptText(a, v.Reason)
	v.Trouble = adaptTexts(r, a, v.Trouble)
}

// concealProc conceals a member outside the view of its world.
func (r *Reader) concealProc(v *musterv1.ProcView) *musterv1.ProcView {
	if v.Cause == "" && v.Assignment.GetExit() == nil && len(v.FailedActors) == 0 && v.Usage.GetStandby() == nil {
		return v
	}
	a := r.accessBy(func(s *State) *musterv1.WorldRecord { return s.worldOfMember(v.Proc) })
	if a.isRefused {
		concealProc(v)
	}
	return adaptTexts(r, a, v)
}

// concealEvent gives the quotation in an event without a job, such as that of a stop, only to
// administrators.
func (r *Reader) concealEvent(e *musterv1.Event) *musterv1.Event {
	mayQuote := e.Exit.GetFailure() != "" || e.Kind == musterv1.Event_KIND_EXEC || r.unquoted(e.Text) != e.Text
	if !mayQuote {
		return e
	}
	a := r.accessBy(func(s *State) *musterv1.WorldRecord {
		if rec := s.ownershipOf(e.Generation); rec != nil && (rec.World == e.World || rec.World == e.Job) {
			return rec
		}
		return nil
	})
	e = adaptTexts(r, a, e)
	if a.isRefused && e.Kind == musterv1.Event_KIND_EXEC && !a.rec.GetSpec().GetPrivate() {
		e.Text = withoutExecProgram(e.Text)
	}
	return e
}

// concealHost cuts the quotations out of a host's failures. They name no generation, so their
// owners are unknown.
func (r *Reader) concealHost(v *musterv1.HostView) {
	if len(v.Failures) == 0 || r.callersRights().IsAdmin() {
		return
	}
	v.Scheduling = adaptTexts(r, access{isRefused: true}, v.Scheduling) // older rules have quoted the last failure
	v.Failures = slices.Clone(v.Failures)
	for i, failure := range v.Failures {
		v.Failures[i] = adaptTexts(r, access{isRefused: true}, failure)
	}
}

// concealStop gives the reason of a stop only to a caller that may read all targets on the page.
func (r *Reader) concealStop(v *musterv1.ViewStopResponse) {
	if len(v.Targets) == 0 {
		v.Reason = r.adaptText(access{isRefused: !r.callersRights().IsAdmin()}, v.Reason)
	}
	var a access
	for i, target := range v.Targets {
		if i == 0 || target.Proc.GetWorld() != v.Targets[i-1].Proc.GetWorld() {
			a = r.accessBy(func(s *State) *musterv1.WorldRecord { return s.worldOfMember(target.Proc) })
			v.Reason = r.adaptText(a, v.Reason)
		}
		v.Targets[i] = adaptTexts(r, a, target)
	}
}

// openVariables returns the spec of a view, with the variables that the stored spec has encrypted.
// world is the name to which they are bound, unless they name another.
func (r *Reader) openVariables(spec, stored *musterv1.WorldSpec, world string) *musterv1.WorldSpec {
	if !slices.ContainsFunc(spec.GetExec().GetSecrets(), (*musterv1.SecretVariable).GetIsPlain) {
		return spec
	}
	spec = proto.CloneOf(spec)
	ciphertexts := stored.GetExec().GetSecrets()
	OpenPlainVariables(spec.Exec, func(v *musterv1.SecretVariable) []byte {
		i := slices.IndexFunc(ciphertexts, func(sealed *musterv1.SecretVariable) bool { return sealed.Name == v.Name })
		if i >= 0 && r.Keys != nil {
			if value := r.Keys.Open(world, ciphertexts[i]); value != nil {
				return value
			}
		}
		return []byte(masked) // a world with a successor has lost its ciphertexts
	})
	return spec
}
