package compat

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

var deprecation = regexp.MustCompile(`(?m)^Deprecated: `)

// deprecatedNames returns the exported names that the promisedPackages of a tree mark as
// deprecated, such as "fsm/id.HostID" and "transport/client.Config.Logger".
func deprecatedNames(t *testing.T, tree string) map[string]bool {
	found := map[string]bool{}
	for _, pkg := range promisedPackages {
		for name, comment := range comments(parsePackage(t, filepath.Join(tree, pkg))) {
			if deprecation.MatchString(comment) {
				found[pkg+"."+name] = true
			}
		}
	}
	return found
}

func parsePackage(t *testing.T, dir string) *doc.Package {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	positions := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		file, err := parser.ParseFile(positions, path, nil, parser.ParseComments)
		require.NoError(t, err)
		files = append(files, file)
	}
	pkg, err := doc.NewFromFiles(positions, files, dir)
	require.NoError(t, err)
	return pkg
}

// comments returns the doc comment of each exported name, method and field of a package.
func comments(pkg *doc.Package) map[string]string {
	all := map[string]string{}
	functions, values := pkg.Funcs, slices.Concat(pkg.Consts, pkg.Vars)
	for _, typ := range pkg.Types {
		all[typ.Name] = typ.Doc
		functions, values = slices.Concat(functions, typ.Funcs), slices.Concat(values, typ.Consts, typ.Vars)
		for _, method := range typ.Methods {
			all[typ.Name+"."+method.Name] = method.Doc
		}
		if structure, isStruct := typ.Decl.Specs[0].(*ast.TypeSpec).Type.(*ast.StructType); isStruct {
			for _, field := range structure.Fields.List {
				for _, name := range field.Names {
					all[typ.Name+"."+name.Name] = field.Doc.Text()
				}
			}
		}
	}
	for _, function := range functions {
		all[function.Name] = function.Doc
	}
	for _, group := range values {
		for _, spec := range group.Decl.Specs {
			value := spec.(*ast.ValueSpec)
			for _, name := range value.Names {
				all[name.Name] = group.Doc + value.Doc.Text()
			}
		}
	}
	return all
}

func TestDeprecatedNames(t *testing.T) {
	tree := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(tree, "fsm/id"), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(tree, "fsm/id/id.go"), []byte(`package id

// Kept replaces what is Deprecated: see below.
type Kept struct {
	// Deprecated: Use Next.
	Field int
	Next  int
}

// Method is old.
//
// Deprecated: Use Next.
func (*Kept) Method() {}

// Deprecated: Use a literal.
func NewKept() Kept

// Deprecated: Use Kept.
type Old int

const (
	// Deprecated: Use Two.
	One = 1
	Two = 2
)
`), 0o644))
	want := []string{"fsm/id.Kept.Field", "fsm/id.Kept.Method", "fsm/id.NewKept", "fsm/id.Old", "fsm/id.One"}
	require.Equal(t, want, slices.Sorted(maps.Keys(deprecatedNames(t, tree))))
}
