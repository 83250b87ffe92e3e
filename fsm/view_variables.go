package fsm

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// In a secured cluster, the server that receives a program encrypts its variables, so that neither
// the log nor a backup has their values. They are stored among the secret variables, with is_plain,
// and so the rules merge and rotate them in the same way. Answers and orders have them decrypted.

// OpenPlainVariables moves the variables with is_plain back into exec.Variables, unless open
// returns nil for them. A variable that is there already wins, as those of a job do.
func OpenPlainVariables(exec *musterv1.Exec, open func(*musterv1.SecretVariable) []byte) {
	exec.Secrets = slices.DeleteFunc(exec.Secrets, func(v *musterv1.SecretVariable) bool {
		if !v.IsPlain {
			return false
		}
		value := open(v)
		if _, exists := LabelValue(exec.Variables, v.Name); value != nil && !exists {
			exec.Variables = append(exec.Variables, &musterv1.Label{Key: v.Name, Value: string(value)})
		}
		return value != nil
	})
	slices.SortStableFunc(exec.Variables, func(a, b *musterv1.Label) int { return strings.Compare(a.GetKey(), b.GetKey()) })
}

// MustStayPlain reports whether the rules or the readers of a personal job need the value of a
// variable, so that it cannot be encrypted.
func MustStayPlain(v *musterv1.Label) bool {
	return v.GetKey() == batchVariable || rolePlaceholder.MatchString(v.GetValue())
}

// rolePlaceholder matches the results of placeholders.
var rolePlaceholder = regexp.MustCompile(`\$\{[^}]+\.(address|port)\}`)

// StoresVariables reports whether the living world or job of a name has a program with exactly
// these plain variables. It is then from older rules, and a repeated submission must stay equal to
// it.
func (s *State) StoresVariables(name string, exec *musterv1.Exec) bool {
	isEqual := func(spec *musterv1.WorldSpec) bool {
		return slices.EqualFunc(spec.GetExec().GetVariables(), exec.GetVariables(),
			func(a, b *musterv1.Label) bool { return proto.Equal(a, b) })
	}
	if j := s.job(name); j != nil && !j.hasEnded() {
		return slices.ContainsFunc(j.rec.Spec.Roles, func(role *musterv1.RoleSpec) bool { return isEqual(role.World) })
	}
	w := s.worlds[name]
	return w != nil && isEqual(w.rec.Spec)
}
