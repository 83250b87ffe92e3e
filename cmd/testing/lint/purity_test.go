package lint

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// purePackages contain the replicated state. The same entries must lead to the same bytes on every
// node.
var purePackages = []string{"fsm/id", "fsm"}

// sortedWalker is the only file that may range over maps, because it sorts the keys first.
const sortedWalker = "fsm/store_sorted.go"

// timeNames are the allowed names of package time. They involve no clock and no time zone.
var timeNames = []string{"Duration", "Nanosecond", "Microsecond", "Millisecond", "Second", "Minute", "Hour"}

// mapsNames are the forbidden functions of package maps. They reveal the order of a map.
var mapsNames = []string{"All", "Keys", "Values", "DeleteFunc", "EqualFunc"}

// protoreflect is a package whose Range methods have no order, like maps.
const protoreflect = "google.golang.org/protobuf/reflect/protoreflect"

func TestPurity(t *testing.T) {
	load := newLoader(t)
	for _, pkg := range purePackages {
		files := map[string]any{}
		for _, name := range goFiles(t) {
			if path.Dir(name) == pkg {
				files[name] = nil
			}
		}
		require.NotEmpty(t, files, pkg)
		for _, complaint := range load.purity(pkg, files) {
			t.Error(complaint)
		}
	}
}

// purity lists the impure places in the files of one package. It reads a file from the tree if its
// source is nil, and ignores expressions without a type.
func (l *loader) purity(pkg string, sources map[string]any) []string {
	var files []*ast.File
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		source := sources[name]
		filename := name
		if source == nil {
			filename = filepath.Join(root, name)
		}
		file, err := parser.ParseFile(l.fset, filename, source, parser.SkipObjectResolution)
		require.NoError(l.t, err)
		files = append(files, file)
	}
	info := l.check(pkg, files)
	var complaints []string
	for _, file := range files {
		p := &purity{fset: l.fset, info: info}
		p.mayRange = strings.HasSuffix(filepath.ToSlash(l.fset.Position(file.Pos()).Filename), sortedWalker)
		ast.Inspect(file, p.visit)
		complaints = append(complaints, p.complaints...)
	}
	return complaints
}

// purity collects the complaints about one file.
type purity struct {
	fset       *token.FileSet
	info       *types.Info
	mayRange   bool
	complaints []string
}

func (p *purity) complain(node ast.Node, format string, args ...any) {
	p.complaints = append(p.complaints, fmt.Sprintf("%s: %s", p.fset.Position(node.Pos()), fmt.Sprintf(format, args...)))
}

func (p *purity) visit(node ast.Node) bool {
	switch node := node.(type) {
	case *ast.GoStmt:
		p.complain(node, "go statement: the state machine has one goroutine, its caller's")
	case *ast.ChanType:
		p.complain(node, "channel: the state machine has one goroutine, its caller's")
	case *ast.SendStmt:
		p.complain(node, "send: the state machine has one goroutine, its caller's")
	case *ast.SelectStmt:
		p.complain(node, "select: it chooses between ready cases at random")
	case *ast.UnaryExpr:
		if node.Op == token.ARROW {
			p.complain(node, "receive: the state machine has one goroutine, its caller's")
		}
	case *ast.ImportSpec:
		p.visitImport(node)
	case *ast.SelectorExpr:
		p.visitSelector(node)
	case *ast.RangeStmt:
		p.visitRange(node)
	}
	return true
}

func (p *purity) visitImport(spec *ast.ImportSpec) {
	imported := strings.Trim(spec.Path.Value, "\"`")
	if matchAny(impure, imported) {
		p.complain(spec, "import of %s: it can make replicas differ", imported)
	}
	if spec.Name != nil && spec.Name.Name == "." {
		p.complain(spec, "dot import of %s: it hides the package of a name", imported)
	}
}

func (p *purity) visitSelector(selector *ast.SelectorExpr) {
	if method := p.info.Selections[selector]; method != nil {
		if owner := method.Obj().Pkg(); owner != nil && owner.Path() == protoreflect && selector.Sel.Name == "Range" {
			p.complain(selector, "Range of protoreflect: it has no order; name the fields")
		}
		return
	}
	ident, isIdent := selector.X.(*ast.Ident)
	if !isIdent {
		return
	}
	imported, isPackage := p.info.Uses[ident].(*types.PkgName)
	if !isPackage {
		return
	}
	switch name := selector.Sel.Name; imported.Imported().Path() {
	case "time":
		if !slices.Contains(timeNames, name) {
			p.complain(selector, "time.%s: time comes with the entries; only Duration and its units are allowed", name)
		}
	case "maps":
		if slices.Contains(mapsNames, name) && !p.mayRange {
			p.complain(selector, "maps.%s: maps have no order; use sorted from %s", name, sortedWalker)
		}
	}
}

func (p *purity) visitRange(statement *ast.RangeStmt) {
	switch typ := p.info.TypeOf(statement.X); {
	case typ == nil:
	case holds[*types.Chan](typ):
		p.complain(statement, "range over a channel: the state machine has one goroutine, its caller's")
	case holds[*types.Map](typ) && !p.mayRange:
		p.complain(statement, "range over %s: maps have no order; use sorted from %s", typ, sortedWalker)
	}
}

// holds reports whether the underlying type of typ is a T. For a type parameter, one of its
// possible types suffices.
func holds[T types.Type](typ types.Type) bool {
	if _, direct := typ.Underlying().(T); direct {
		return true
	}
	union, isUnion := typ.(*types.Union)
	if isUnion {
		for term := range union.Terms() {
			if holds[T](term.Type()) {
				return true
			}
		}
	}
	_, isParameter := types.Unalias(typ).(*types.TypeParam)
	constraint, isInterface := typ.Underlying().(*types.Interface)
	if isInterface && (isParameter || !constraint.IsMethodSet()) {
		for embedded := range constraint.EmbeddedTypes() {
			if holds[T](embedded) {
				return true
			}
		}
	}
	return false
}
