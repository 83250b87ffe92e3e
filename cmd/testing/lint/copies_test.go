package lint

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// A literal that copies a Protobuf message field by field silently drops each field that is added
// to the message later. So such a literal must declare the fields that it leaves out, in a comment
// that ends on the line above it:
//
//	// Omits Uuid, Locality: a reader needs neither.
//	return &musterv1.GPU{Device: g.Device, Model: g.GetModel()}
//
// The reason is optional. If there are more than maxNamedFields, the comment gives their number
// instead, as in "Omits 27 fields". A new field of the message makes either form wrong, and so
// somebody has to decide whether the literal needs that field.
//
// A literal is a copy if the value of one of its fields reads the same field of a message of the
// same type, directly or with a getter. The check does not follow variables, and skips tests.

const maxNamedFields = 8

// omitsComment matches a declaration in the text of a comment, whose lines are joined by spaces.
var omitsComment = regexp.MustCompile(`\bOmits (\d+ fields|[A-Z]\w*(?:, [A-Z]\w*)*)`)

// messageOf returns the Protobuf message that t is or points to, or nil.
func messageOf(t types.Type) *types.Named {
	if pointer, ok := types.Unalias(t).(*types.Pointer); ok {
		t = pointer.Elem()
	}
	named, ok := types.Unalias(t).(*types.Named)
	if !ok {
		return nil
	}
	for method := range named.Methods() {
		if method.Name() == "ProtoMessage" {
			return named
		}
	}
	return nil
}

// readsField reports whether an expression reads a field of a message, or calls its getter.
func readsField(info *types.Info, e ast.Expr, message *types.Named, field string) bool {
	member := func(name string) types.Object {
		found, _, _ := types.LookupFieldOrMethod(message, true, nil, name)
		return found
	}
	for node := range ast.Preorder(e) {
		selector, ok := node.(*ast.SelectorExpr)
		if !ok || info.Selections[selector] == nil {
			continue
		}
		if read := info.Selections[selector].Obj(); read == member(field) || read == member("Get"+field) {
			return true
		}
	}
	return false
}

// omittedFields returns the fields that a copy of a message lacks. It is empty for other literals.
func omittedFields(info *types.Info, literal *ast.CompositeLit) (omitted []string) {
	message := messageOf(info.TypeOf(literal))
	if message == nil {
		return nil
	}
	isSet, isCopy := map[string]bool{}, false
	for _, element := range literal.Elts {
		pair := element.(*ast.KeyValueExpr) // A message has unexported fields, so its literals have keys.
		field := pair.Key.(*ast.Ident).Name
		isSet[field] = true
		isCopy = isCopy || readsField(info, pair.Value, message, field)
	}
	if !isCopy {
		return nil
	}
	for field := range message.Underlying().(*types.Struct).Fields() {
		if field.Exported() && !isSet[field.Name()] {
			omitted = append(omitted, field.Name())
		}
	}
	return omitted
}

// declarationOf returns what must follow the word "Omits".
func declarationOf(omitted []string) string {
	if len(omitted) > maxNamedFields {
		return fmt.Sprint(len(omitted), " fields")
	}
	return strings.Join(omitted, ", ")
}

// undeclaredOmissions compares the copies in a file with its declarations.
func undeclaredOmissions(fset *token.FileSet, info *types.Info, file *ast.File) (complaints []string) {
	type declaration struct {
		line int // of the literal
		text string
	}
	var declared, needed []declaration
	for _, comment := range file.Comments {
		text := strings.Join(strings.Fields(comment.Text()), " ")
		for _, match := range omitsComment.FindAllStringSubmatch(text, -1) {
			declared = append(declared, declaration{fset.Position(comment.End()).Line + 1, match[1]})
		}
	}
	name := fset.Position(file.Pos()).Filename
	for node := range ast.Preorder(file) {
		literal, ok := node.(*ast.CompositeLit)
		if !ok {
			continue
		}
		omitted := omittedFields(info, literal)
		if len(omitted) == 0 {
			continue
		}
		want := declaration{fset.Position(literal.Pos()).Line, declarationOf(omitted)}
		needed = append(needed, want)
		if !slices.Contains(declared, want) {
			complaints = append(complaints, fmt.Sprintf("%s:%d: this copy of %s lacks %s; add fields, or write `// Omits %s.` above it",
				name, want.line, messageOf(info.TypeOf(literal)).Obj().Name(), strings.Join(omitted, ", "), want.text))
		}
	}
	for _, d := range declared {
		if !slices.Contains(needed, d) {
			complaints = append(complaints, fmt.Sprintf("%s:%d: no copy on this line omits exactly %s; update the comment above it",
				name, d.line, d.text))
		}
	}
	return complaints
}

// omissions checks the files of one package.
func (l *loader) omissions(pkg string, files []*ast.File) (complaints []string) {
	info := l.check(pkg, files)
	// Later packages must import the compiler's version of this one, as their other imports do.
	clear(l.checked)
	for _, file := range files {
		complaints = append(complaints, undeclaredOmissions(l.fset, info, file)...)
	}
	return complaints
}

func importsMessages(file *ast.File) bool {
	isProto := func(spec *ast.ImportSpec) bool { return strings.HasPrefix(spec.Path.Value, `"`+module+"/proto/") }
	return slices.ContainsFunc(file.Imports, isProto)
}

func TestCopies_DeclareWhatTheyOmit(t *testing.T) {
	load := newLoader(t)
	filesOf := map[string][]*ast.File{}
	for _, name := range goFiles(t) {
		isBuilt, err := build.Default.MatchFile(filepath.Join(root, path.Dir(name)), path.Base(name))
		require.NoError(t, err)
		if !isBuilt || strings.HasSuffix(name, ".pb.go") {
			continue
		}
		source, err := os.ReadFile(filepath.Join(root, name))
		require.NoError(t, err)
		file, err := parser.ParseFile(load.fset, name, source, parser.ParseComments|parser.SkipObjectResolution)
		require.NoError(t, err)
		filesOf[path.Dir(name)] = append(filesOf[path.Dir(name)], file)
	}
	maps.DeleteFunc(filesOf, func(_ string, files []*ast.File) bool { return !slices.ContainsFunc(files, importsMessages) })
	require.Contains(t, filesOf, "transport/client")
	load.export(slices.Concat(slices.Collect(maps.Values(filesOf))...)) // one run of the go tool is faster than one for each package
	for _, pkg := range slices.Sorted(maps.Keys(filesOf)) {
		for _, complaint := range load.omissions(pkg, filesOf[pkg]) {
			t.Error(complaint)
		}
	}
}

// The snippets use real messages, and so also fail if the check cannot load those. They choose
// messages that are unlikely to grow: Label has Key and Value, and Endpoint has Proc, Actor, Pid
// and Port.
func TestCopies_Snippets(t *testing.T) {
	load := newLoader(t)
	const head = `package snippet
import ("strings"; v1 "muster/proto/muster/v1")
type alias = v1.Label
type wrapper struct{ *v1.Label }
type plain struct{ Key, Value string }
func f(l *v1.Label, value v1.Label, e *v1.Endpoint, w wrapper, p plain, s *v1.WorldSpec, post *v1.Post) any {
_ = strings.ToLower
`
	inSpec := (&musterv1.WorldSpec{}).ProtoReflect().Descriptor().Fields().Len()
	manyFields := func(n int) string { return fmt.Sprintf("// Omits %d fields.\nreturn &v1.WorldSpec{World: s.World}", n) }
	const lacksValue, stale = "copy of Label lacks Value;", "no copy on this line"
	for _, test := range []struct {
		name, body string
		want       []string // a part of each complaint
	}{
		{"field", `return &v1.Label{Key: l.Key}`, []string{"snippet.go:8: this " + lacksValue}},
		{"getter", `return &v1.Label{Key: l.GetKey()}`, []string{lacksValue}},
		{"in a call", `return &v1.Label{Key: strings.ToLower(l.Key)}`, []string{lacksValue}},
		{"of a value", `return v1.Label{Key: value.Key}`, []string{lacksValue}},
		{"embedded", `return &v1.Label{Key: w.Key}`, []string{lacksValue}},
		{"alias", `return &alias{Key: l.Key}`, []string{lacksValue}},
		{"elided type", `return []*v1.Label{{Key: l.Key}}`, []string{lacksValue}},
		{"nested", `return &v1.Post{From: &v1.Endpoint{Proc: post.GetTo().GetProc(), Pid: 1}}`, []string{"`// Omits Actor, Port.`"}},
		{"new field", "// Omits Actor.\nreturn &v1.Endpoint{Proc: e.Proc, Pid: e.Pid}", []string{"lacks Actor, Port;", stale}},
		{"new field of many", manyFields(inSpec - 2), []string{"copy of WorldSpec lacks", stale}},
		{"number for a few", "// Omits 1 fields.\nreturn &v1.Label{Key: l.Key}", []string{lacksValue, stale}},
		{"declared but set", "// Omits Value.\nreturn &v1.Label{Key: l.Key, Value: l.Value}", []string{stale}},
		{"declared but no copy", "// Omits Value.\nreturn &v1.Label{Key: p.Key}", []string{stale}},
		{"declared elsewhere", "// Omits Value.\n_ = 1\nreturn &v1.Label{Key: l.Key}", []string{lacksValue, stale}},

		{"complete", `return &v1.Label{Key: l.Key, Value: "new"}`, nil},
		{"declared", "// Omits Value.\nreturn &v1.Label{Key: l.Key}", nil},
		{"with a reason", "// Text. Omits Actor,\n// Port: They are unused.\nreturn &v1.Endpoint{\nProc: e.Proc, Pid: 1}", nil},
		{"many", manyFields(inSpec - 1), nil},
		{"another message", `return &v1.ProcRef{World: s.World}`, nil},
		{"another field", `return &v1.Label{Key: l.Value}`, nil},
		{"not a message", `return plain{Key: p.Key}`, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			file, err := parser.ParseFile(load.fset, "snippet.go", head+test.body+"}", parser.ParseComments)
			require.NoError(t, err)
			got := load.omissions("snippet", []*ast.File{file})
			require.Len(t, got, len(test.want))
			for i, want := range test.want {
				assert.Contains(t, got[i], want)
			}
		})
	}
}
