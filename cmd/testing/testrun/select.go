package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"path/filepath"
	"slices"
	"strings"
)

// These lists have the form of the result of calls.
var (
	// guards can skip a test. A script of testscript can skip, too.
	guards        = []string{".Skip", ".Skipf", ".SkipNow", "need.", "testscript."}
	realTimeMarks = []string{".RealTime", examplesMark}
	longMarks     = []string{".Long", ".Conda", `"MUSTER_LONG"`}
)

// examplesMark in TestMain stands for a mark in each example of its package.
const examplesMark = ".RealTimeExamples"

// printSelection prints, one on each line, the arguments of "go test" that select the tests of
// some packages that call one of callees.
func printSelection(out io.Writer, dirs, callees []string) error {
	var tests, packages []string
	for _, dir := range dirs {
		found, err := testsThatCall(dir, callees)
		if err != nil {
			return err
		}
		if len(found) > 0 {
			tests, packages = append(tests, found...), append(packages, dir)
		}
	}
	if len(tests) == 0 {
		return fmt.Errorf("no test of these packages calls any of %q", callees)
	}
	_, err := fmt.Fprintf(out, "-run=^(%s)$\n%s\n", strings.Join(tests, "|"), strings.Join(packages, "\n"))
	return err
}

// testsThatCall returns the tests in dir that call one of callees, themselves or through other
// functions of dir. It compares only names, so it may return too many.
func testsThatCall(dir string, callees []string) (tests []string, err error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	callers := map[string][]string{}
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, declaration := range file.Decls {
			if f, ok := declaration.(*ast.FuncDecl); ok {
				caller := f.Name.Name
				if f.Recv != nil {
					caller = "." + caller
				}
				for _, callee := range calls(f) {
					if callee == "need." && !mayUseNeed(name, file) {
						continue
					}
					callers[callee] = append(callers[callee], caller)
				}
			}
		}
	}
	skipping := slices.Clone(callees)
	for i := 0; i < len(skipping); i++ {
		for _, caller := range callers[skipping[i]] {
			if !slices.Contains(skipping, caller) {
				skipping = append(skipping, caller)
			}
		}
	}
	tests = slices.DeleteFunc(skipping, func(name string) bool { return !strings.HasPrefix(name, "Test") })
	if slices.Contains(callees, examplesMark) && len(callers[examplesMark]) > 0 {
		tests = append(tests, "Example.*")
	}
	slices.Sort(tests)
	return tests, nil
}

// mayUseNeed is false for a file of the product, where need can only be the name of a variable.
func mayUseNeed(name string, file *ast.File) bool {
	isNeed := func(i *ast.ImportSpec) bool { return strings.HasSuffix(i.Path.Value, `/need"`) }
	return strings.HasSuffix(name, "_test.go") || slices.ContainsFunc(file.Imports, isNeed)
}

// calls returns what a function calls or passes to a call: "f" for f, and "x." and ".f" for x.f.
// A literal keeps its quotes.
func calls(f *ast.FuncDecl) (names []string) {
	ast.Inspect(f, func(node ast.Node) bool {
		call, ok := node.(*ast.CallExpr)
		if !ok {
			return true
		}
		for _, used := range append([]ast.Expr{call.Fun}, call.Args...) {
			switch used := used.(type) {
			case *ast.BasicLit:
				names = append(names, used.Value)
			case *ast.Ident:
				names = append(names, used.Name)
			case *ast.SelectorExpr:
				names = append(names, "."+used.Sel.Name)
				// These functions are in package need, but they guard against no missing tool.
				isAboutTime := strings.Contains(used.Sel.Name, "RealTime") || used.Sel.Name == "Long"
				if x, ok := used.X.(*ast.Ident); ok && used == call.Fun && !isAboutTime {
					names = append(names, x.Name+".")
				}
			}
		}
		return true
	})
	return names
}
