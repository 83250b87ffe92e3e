package form

import (
	"bytes"
	"unicode/utf8"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// environment checks the variables and the script of a submitter. Names may be any text, as those
// of the functions that bash exports. Its errors contain no value.
func environment(e *musterv1.Environment) error {
	const field = "spec.environment"
	switch variables := e.GetVariables(); {
	case e == nil:
		return nil
	case len(variables) == 0 && len(e.Script) == 0 && len(e.Sealed) == 0:
		return Invalid(field, "is empty: omit it; to label a submitted world, set labels_only")
	case len(variables) > fsm.MaxEnvironment:
		return Invalid(field, "%d bytes: at most %d; export fewer variables", len(variables), fsm.MaxEnvironment)
	case len(variables)+len(e.Script) > fsm.MaxEnvironment:
		return Invalid(field+".script", "%d bytes with the variables: at most %d; compress it with gzip, or shorten it",
			len(variables)+len(e.Script), fsm.MaxEnvironment)
	}
	for rest := e.Variables; len(rest) > 0; {
		variable, after, ends := bytes.Cut(rest, []byte{0})
		if !ends || bytes.IndexByte(variable, '=') < 1 {
			return Invalid(field, "each variable must be NAME=value, followed by a NUL byte")
		}
		rest = after
	}
	return nil
}

// ulimits checks the umask of a submitter. Any limit is valid, since hosts cap it.
func ulimits(spec *musterv1.WorldSpec) error {
	switch u := spec.GetUlimits(); {
	case u != nil && spec.Exec == nil:
		return Invalid("spec.ulimits", "only a world with a program has a umask and limits")
	case u.GetUmask() > 0o777:
		return Invalid("spec.ulimits.umask", "%#o: at most 0777", u.GetUmask())
	}
	return nil
}

// numbered checks a request that leaves the end of the name to the cluster.
func numbered(q *musterv1.UpsertWorldRequest) error {
	switch n := utf8.RuneCountInString(q.GetSpec().GetWorld()); {
	case !q.GetNumbered():
		return nil
	case q.Again || q.LabelsOnly:
		return Invalid("numbered", "creates a new world, so it cannot be combined with again or labels_only")
	case n > fsm.MaxPrefixRunes:
		return Invalid("spec.world", "%d characters: at most %d, since the cluster appends a number", n, fsm.MaxPrefixRunes)
	}
	return nil
}
