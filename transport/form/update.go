package form

import (
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// update checks the new program of a restart, or the changes to the present one.
func update(q *musterv1.RestartRequest) error {
	switch {
	case !q.GetMerge() && len(q.GetUnsetVariables())+len(q.GetResetFields()) > 0:
		return Invalid("merge", "is false: unset_variables and reset_fields need it")
	case !q.GetMerge():
		return exec(&musterv1.WorldSpec{Exec: q.GetExec()})
	case q.GetExec() == nil:
		return Invalid("exec", "is missing: merge needs it, though it may be empty")
	}
	fields := q.Exec.ProtoReflect().Descriptor().Fields()
	for _, name := range q.GetResetFields() {
		if fields.ByName(protoreflect.Name(name)) == nil {
			return Invalid("reset_fields", "%.80q: give a field of Exec, such as working_directory", name)
		}
	}
	changes := proto.CloneOf(q.Exec)
	changes.Program = cmp.Or(changes.Program, "unchanged")
	return cmp.Or(atMost("reset_fields", len(q.GetResetFields()), fields.Len()), exec(&musterv1.WorldSpec{Exec: changes}))
}
