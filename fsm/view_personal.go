package fsm

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "muster/proto/muster/v1"
)

// This file changes the views of a personal job (rules_access_personal.go) for other people than
// its owner. Those who may not read the job lose its words. Those who may, such as administrators,
// get a mask in place of the credentials that the job has inherited.

// withoutCommand returns a copy of a spec without its command line and its variables. spec may be
// nil.
func withoutCommand(spec *musterv1.WorldSpec) *musterv1.WorldSpec {
	if spec.GetExec() == nil {
		return spec
	}
	spec = proto.CloneOf(spec)
	exec := spec.Exec
	exec.Program, exec.Args = privateText, nil
	exec.Script, exec.PinnedScript, exec.Secrets = "", nil, nil
	exec.Variables = slices.DeleteFunc(exec.Variables, func(v *musterv1.Label) bool { return v.GetKey() != batchVariable })
	return spec
}

// unquoted is withoutQuotation with a memory.
func (r *Reader) unquoted(sentence string) string {
	cut, isKnown := r.sentences[sentence]
	if !isKnown {
		if r.sentences == nil {
			r.sentences = map[string]string{}
		}
		cut = withoutQuotation(sentence)
		r.sentences[sentence] = cut
	}
	return cut
}

// cutsQuotations reports whether the sentences of a job may have words that the caller must not
// get. Those of a private job have none.
func (a access) cutsQuotations() bool { return a.isRefused && !a.rec.GetSpec().GetPrivate() }

// adaptText returns a sentence about a job as the caller gets it.
func (r *Reader) adaptText(a access, text string) string {
	if a.cutsQuotations() {
		return r.unquoted(text)
	}
	return a.mask.Text(text)
}

// adaptTexts applies adaptText to all texts in a message about a job. If that may change any, the
// result is a copy. m may be nil.
func adaptTexts[M proto.Message](r *Reader, a access, m M) M {
	if !m.ProtoReflect().IsValid() || (!a.cutsQuotations() && len(a.mask) == 0) {
		return m
	}
	m = proto.CloneOf(m)
	visitMessages(m.ProtoReflect(), func(part protoreflect.Message) {
		if exit, isExit := part.Interface().(*musterv1.Exit); isExit && a.cutsQuotations() {
			concealExit(exit)
			return
		}
		replaceStrings(part, func(text string) string { return r.adaptText(a, text) })
	})
	return m
}

// concealExit removes the last lines, and a failure unless clients need it to tell what happened.
func concealExit(exit *musterv1.Exit) {
	exit.LastLines = ""
	switch {
	case saysOutOfMemory(exit.Failure):
		exit.Failure = outOfMemory + "the details are private"
	case exit.Failure != "" && !saysStalled(&musterv1.Cause{Exit: exit}):
		exit.Failure = privateReason
	}
}

// visitMessages calls visit for m and for each message below it.
func visitMessages(m protoreflect.Message, visit func(protoreflect.Message)) {
	visit(m)
	for f, value := range setFields(m) {
		switch {
		case f.Message() == nil || f.IsMap():
		case f.IsList():
			for i := range value.List().Len() {
				visitMessages(value.List().Get(i).Message(), visit)
			}
		default:
			visitMessages(value.Message(), visit)
		}
	}
}

// replaceStrings changes the strings in the fields of m itself.
func replaceStrings(m protoreflect.Message, change func(string) string) {
	for f, value := range setFields(m) {
		switch {
		case f.Kind() != protoreflect.StringKind:
		case f.IsList():
			for i := range value.List().Len() {
				value.List().Set(i, protoreflect.ValueOfString(change(value.List().Get(i).String())))
			}
		default:
			m.Set(f, protoreflect.ValueOfString(change(value.String())))
		}
	}
}

// A Mask has the credentials in the environment of a job, the longest first.
type Mask []string

const (
	// masked stands for a value that is withheld.
	masked = "***"
	// minCredential keeps values such as "true" from being masked wherever they occur.
	minCredential = 16
	// minMaskedPart is the shortest part of a credential that is masked at the edge of a text.
	minMaskedPart = 4
)

var credentialName = regexp.MustCompile(`(?i)(^|[^a-z0-9])(TOKEN|KEY|SECRET|PASSWORD)($|[^a-z0-9])`)

// newMask finds the credentials in Environment.variables. Each line of a value counts by itself,
// since output may put other text between the lines.
func newMask(variables []byte) (mask Mask) {
	for variable := range strings.SplitSeq(string(variables), "\x00") {
		name, value, _ := strings.Cut(variable, "=")
		isPath := strings.HasPrefix(value, "/") || strings.HasPrefix(value, "~/") || strings.HasPrefix(value, "./")
		if len(value) < minCredential || isPath || !credentialName.MatchString(name) {
			continue
		}
		for line := range strings.Lines(value) {
			if line = strings.TrimSpace(line); len(line) >= minCredential {
				mask = append(mask, line)
			}
		}
	}
	slices.SortStableFunc(mask, func(a, b string) int { return len(b) - len(a) })
	return mask
}

// Text replaces the credentials in a text.
func (m Mask) Text(text string) string {
	for _, credential := range m {
		text = strings.ReplaceAll(text, credential, masked)
	}
	return text
}

// Output is Text for a piece of a program's output. A reader chooses where a piece begins, so it
// also masks the part of a credential at either edge.
func (m Mask) Output(piece []byte) []byte {
	if len(m) == 0 {
		return piece
	}
	text := m.Text(string(piece))
	for _, credential := range m {
		if len(text) >= minMaskedPart && strings.Contains(credential, text) {
			return []byte(masked)
		}
		for n := min(len(credential), len(text)); n >= minMaskedPart; n-- {
			if rest, found := strings.CutPrefix(text, credential[len(credential)-n:]); found {
				text = masked + rest
			}
			if rest, found := strings.CutSuffix(text, credential[:n]); found {
				text = rest + masked
			}
		}
	}
	return []byte(text)
}

// Message applies Text to all strings of a message.
func (m Mask) Message(message proto.Message) {
	if len(m) > 0 {
		visitMessages(message.ProtoReflect(), func(part protoreflect.Message) { replaceStrings(part, m.Text) })
	}
}
