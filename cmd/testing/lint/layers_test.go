package lint

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/types"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The name of each file of package fsm begins with its layer. See fsm/doc.go.
const (
	storeLayer = "store_"
	rulesLayer = "rules_"
	viewLayer  = "view_"
)

// digestType hashes the writes of an entry.
const digestType = "digester"

// TestLayers holds what the names of the files promise: a change of a view cannot change the state,
// and all that the digest covers is written in the store.
func TestLayers(t *testing.T) {
	sources := map[string]string{}
	for _, name := range goFiles(t) {
		if path.Dir(name) == "fsm" && name != "fsm/doc.go" {
			source, err := os.ReadFile(filepath.Join(root, name))
			require.NoError(t, err)
			sources[path.Base(name)] = string(source)
		}
	}
	for _, complaint := range newLoader(t).layers("fsm", sources) {
		t.Error(complaint)
	}
}

// TestLayers_AreInTheTableOfContents: a reader finds each chapter in doc.go.
func TestLayers_AreInTheTableOfContents(t *testing.T) {
	contents := textFiles(t)["fsm/doc.go"]
	for _, name := range goFiles(t) {
		if path.Dir(name) == "fsm" && name != "fsm/doc.go" {
			assert.True(t, strings.Contains(contents, "//\t"+path.Base(name)+" "), "add %s to fsm/doc.go", name)
		}
	}
}

func TestLayers_Snippets(t *testing.T) {
	const store = `type digester struct{}; func (digester) add() {}
		type State struct{ digest digester }; func (s *State) put() { s.digest.add() }`
	for _, test := range []struct {
		name, rules, view, want string // want is part of the first complaint, or empty for none
	}{
		{"a view reads rules", `func (s *State) Apply() { s.put(); f() }; func f() {}`, `func v() { f() }`, ""},
		{"a rule outside of Apply", `func (*State) Apply() {}; func f() { v() }`, `func v() {}`, ""},
		{"a call", `func (*State) Apply() { f() }; func f() { v() }`, `func v() {}`, "Apply > f > v"},
		{"a method value", `func (s *State) Apply() { _ = s.v }`, `func (*State) v() {}`, "Apply > v"},
		{"a constant", `func (*State) Apply() { _ = v }`, `const v = "text"`, "Apply > v"},
		{"a variable", `func (*State) Apply() { f() }; var f = v`, `func v() {}`, "Apply > f > v"},
		{"a table that init fills", `func (*State) Apply() { f() }; var f func(); func init() { f = v }`, `func v() {}`, "init > v"},
		{"a generic method", `func (*State) Apply() { t[int]{}.v() }; type t[T any] struct{}`, `func (t[T]) v() {}`, "Apply > v"},
		{"an interface", `func (*State) Apply() { i(nil).v() }; type i interface{ v() }`, `type t int; func (t) v() {}`, "reaches v "},
		{"a printed value", `func (*State) Apply() { _ = t(0) }; type t int`, `func (t) String() string { return "" }`, "Apply > String"},
		{"a rule feeds the digest", `func (s *State) Apply() { s.digest.add() }`, ``, "Apply uses the digest"},
		{"a view feeds the digest", `func (*State) Apply() {}`, `func (s *State) v() { _ = &s.digest }`, "v uses the digest"},
		{"no Apply", ``, ``, "there is no Apply"},
	} {
		t.Run(test.name, func(t *testing.T) {
			got := newLoader(t).layers("snippet", map[string]string{
				"store_a.go": "package p; " + store, "rules_a.go": "package p; " + test.rules, "view_a.go": "package p; " + test.view,
			})
			if test.want == "" {
				assert.Empty(t, got)
				return
			}
			require.NotEmpty(t, got)
			assert.Contains(t, got[0], test.want)
		})
	}
	got := newLoader(t).layers("snippet", map[string]string{"other.go": "package p; func Apply() {}"})
	assert.Equal(t, []string{"other.go: its name begins with no layer"}, got)
}

// A declaration is a function, a method, a type, a variable or a constant of a package.
type declaration struct {
	name, file string
	ident      *ast.Ident
	node       ast.Node
	isMethod   bool
	uses       []*declaration
	usesDigest bool
	// reachedBy is the path from Apply; empty if there is none.
	reachedBy string
}

// layers lists the violations in the files of a package.
func (l *loader) layers(pkg string, sources map[string]string) (complaints []string) {
	var files []*ast.File
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		hasLayer := slices.ContainsFunc([]string{storeLayer, rulesLayer, viewLayer}, func(layer string) bool { return strings.HasPrefix(name, layer) })
		if !hasLayer {
			complaints = append(complaints, name+": its name begins with no layer")
		}
		file, err := parser.ParseFile(l.fset, name, sources[name], parser.SkipObjectResolution)
		require.NoError(l.t, err)
		files = append(files, file)
	}
	all := l.graphOfUses(pkg, files)
	if !slices.ContainsFunc(all, func(d *declaration) bool { return d.name == "Apply" }) {
		return append(complaints, "there is no Apply")
	}
	for _, d := range reachedFromApply(all) {
		if strings.HasPrefix(d.file, viewLayer) {
			complaints = append(complaints, fmt.Sprintf("%s: Apply reaches %s (%s); move it to the rules", d.file, d.name, d.reachedBy))
		}
	}
	for _, d := range all {
		if d.usesDigest && !strings.HasPrefix(d.file, storeLayer) {
			complaints = append(complaints, fmt.Sprintf("%s: %s uses the digest; move that write to the store", d.file, d.name))
		}
	}
	return complaints
}

// graphOfUses returns the declarations of a package, each with those that it names.
func (l *loader) graphOfUses(pkg string, files []*ast.File) (all []*declaration) {
	info := l.check(pkg, files)
	byObject := map[types.Object]*declaration{}
	for _, file := range files {
		all = append(all, l.declaredIn(file)...)
	}
	for _, d := range all {
		byObject[info.Defs[d.ident]] = d
	}
	for _, d := range all {
		for node := range ast.Preorder(d.node) {
			name, isName := node.(*ast.Ident)
			if !isName || info.Uses[name] == nil {
				continue
			}
			object := info.Uses[name]
			d.uses = append(d.uses, meantBy(object, byObject, all)...)
			d.usesDigest = d.usesDigest || strings.HasSuffix(object.Type().String(), "."+digestType)
		}
	}
	return all
}

// declaredIn returns the declarations of a file, without their uses.
func (l *loader) declaredIn(file *ast.File) (found []*declaration) {
	add := func(name *ast.Ident, node ast.Node, isMethod bool) {
		where := l.fset.Position(name.Pos())
		found = append(found, &declaration{name: name.Name, file: where.Filename, ident: name, node: node, isMethod: isMethod})
	}
	ast.Inspect(file, func(node ast.Node) (descend bool) {
		switch node := node.(type) {
		case *ast.FuncDecl:
			add(node.Name, node, node.Recv != nil)
		case *ast.TypeSpec:
			add(node.Name, node, false)
		case *ast.ValueSpec:
			for _, name := range node.Names {
				add(name, node, false)
			}
		default:
			return true
		}
		return false
	})
	return found
}

// meantBy returns the declarations that the use of an object may lead to. For an unexported
// method of an interface, those are all methods with its name.
func meantBy(object types.Object, byObject map[types.Object]*declaration, all []*declaration) []*declaration {
	if function, isFunction := object.(*types.Func); isFunction {
		receiver := function.Signature().Recv()
		if receiver != nil && types.IsInterface(receiver.Type()) && !function.Exported() {
			return slices.DeleteFunc(slices.Clone(all), func(d *declaration) bool { return !d.isMethod || d.name != function.Name() })
		}
		object = function.Origin()
	}
	d := byObject[object]
	if d == nil {
		return nil
	}
	return append(printingMethods(object, byObject), d)
}

// printingMethods returns the methods that package fmt may call for the values of a type.
func printingMethods(object types.Object, byObject map[types.Object]*declaration) (found []*declaration) {
	named, isNamed := object.Type().(*types.Named)
	if !isNamed {
		return nil
	}
	for method := range named.Origin().Methods() {
		if d := byObject[method]; d != nil && (d.name == "String" || d.name == "Error") {
			found = append(found, d)
		}
	}
	return found
}

// reachedFromApply returns all that Apply can run or read, the nearest first. That includes init,
// which fills tables.
func reachedFromApply(all []*declaration) (reached []*declaration) {
	for _, d := range all {
		if d.name == "Apply" || d.name == "init" {
			d.reachedBy = d.name
			reached = append(reached, d)
		}
	}
	for i := 0; i < len(reached); i++ {
		for _, used := range reached[i].uses {
			if used.reachedBy == "" {
				used.reachedBy = reached[i].reachedBy + " > " + used.name
				reached = append(reached, used)
			}
		}
	}
	return reached
}
