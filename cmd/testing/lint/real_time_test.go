package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestRealTime_MarksStandInTests: "make test-real" finds its tests by their source. It could miss a
// mark in a helper, and that test would then run nowhere.
func TestRealTime_MarksStandInTests(t *testing.T) {
	for name, text := range textFiles(t) {
		if strings.HasSuffix(name, ".go") && strings.Contains(text, "need.RealTime") {
			assert.False(t, hasHiddenMark(t, text), "%s calls need.RealTime outside a Test function; move the call there", name)
		}
	}
}

func hasHiddenMark(t *testing.T, source string) (found bool) {
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	require.NoError(t, err)
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.FuncDecl:
			isTest := node.Recv == nil && strings.HasPrefix(node.Name.Name, "Test")
			return !isTest
		case *ast.SelectorExpr:
			found = found || node.Sel.Name == "RealTime"
		}
		return true
	})
	return found
}

func TestRealTime_MarksStandInTests_Snippets(t *testing.T) {
	for source, hidden := range map[string]bool{
		`func TestA(t *testing.T) { need.RealTime(t) }`:                                   false,
		`func TestA(t *testing.T) { t.Run("", func(t *testing.T) { need.RealTime(t) }) }`: false,
		`func helper(t *testing.T) { need.RealTime(t) }`:                                  true,
		`func (s suite) TestA(t *testing.T) { need.RealTime(t) }`:                         true,
		`var cases = []func(testing.TB){need.RealTime}`:                                   true,
	} {
		require.Equal(t, hidden, hasHiddenMark(t, "package a\n"+source), source)
	}
}
