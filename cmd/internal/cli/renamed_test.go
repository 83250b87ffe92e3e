package cli

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
)

// renamedRows returns the former names in CHANGELOG.md, each with the last cell of its row. In a
// row with several names, a bare flag belongs to the command of the first.
func renamedRows(t *testing.T) (working, gone map[string]string) {
	page, err := os.ReadFile("../../../deploy/CHANGELOG.md")
	require.NoError(t, err)
	rows := map[string]map[string]string{"yes": {}, "no": {}}
	for _, m := range regexp.MustCompile("(?m)^\\| `([^|]+)` \\| (yes|no) \\| (.+) \\|$").FindAllStringSubmatch(string(page), -1) {
		command, _, _ := strings.Cut(m[1], " --")
		for name := range strings.SplitSeq(m[1], "`, `") {
			if strings.HasPrefix(name, "--") {
				name = command + " " + name
			}
			rows[m[2]][name] = m[3]
		}
	}
	return rows["yes"], rows["no"]
}

// earlierNames returns the commands and flags of 5adcc2c.
func earlierNames(t *testing.T) []string {
	list, err := os.ReadFile("testdata/names-5adcc2c.txt")
	require.NoError(t, err)
	return strings.Split(strings.TrimSpace(string(list)), "\n")[1:]
}

// deprecatedNames returns the deprecated declarations of a package, such as id.Address.Rest.
func deprecatedNames(t *testing.T, dir string) (names []string) {
	files, _ := filepath.Glob(filepath.Join(dir, "*.go"))
	for _, path := range files {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
		require.NoError(t, err)
		add := func(doc *ast.CommentGroup, name string) {
			if strings.Contains(doc.Text(), "Deprecated: ") {
				names = append(names, file.Name.Name+"."+name)
			}
		}
		var lastType string
		ast.Inspect(file, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.FuncDecl:
				name := node.Name.Name
				if node.Recv != nil {
					name = strings.TrimPrefix(types.ExprString(node.Recv.List[0].Type), "*") + "." + name
				}
				add(node.Doc, name)
			case *ast.GenDecl:
				if node.Tok == token.TYPE {
					lastType = node.Specs[0].(*ast.TypeSpec).Name.Name
					add(node.Doc, lastType)
				}
			case *ast.Field:
				for _, name := range node.Names {
					add(node.Doc, lastType+"."+name.Name)
				}
			}
			return true
		})
	}
	return names
}

// TestRenamed_PageMatchesTheCode: a name works or is refused as the page says, and each name of
// 5adcc2c is in the help or on the page.
func TestRenamed_PageMatchesTheCode(t *testing.T) {
	working, gone := renamedRows(t)
	works := slices.Concat(deprecatedNames(t, "../../../transport/client"), deprecatedNames(t, "../../../fsm/id"))
	var refused []string
	for _, n := range formerNames {
		if n.advice != "" {
			refused = append(refused, n.String())
			require.Equal(t, n.advice, gone[n.String()], n.String())
			continue
		}
		works = append(works, n.String())
		if n.aliasOf != "" {
			require.Equal(t, "`--"+n.aliasOf+"`", working[n.String()], n.String())
		}
	}
	require.ElementsMatch(t, works, slices.Collect(maps.Keys(working)))

	for _, name := range earlierNames(t) {
		command, flag, hasFlag := strings.Cut(name, "--")
		cmd, missing, _ := newRoot(&base.Globals{}).Find(strings.Fields(command))
		require.Empty(t, missing, name)
		if cmd.Hidden {
			refused = append(refused, name)
		} else if hasFlag {
			require.NotNil(t, cmd.Flag(flag), "%s is missing from formerNames", name)
		}
	}
	maps.DeleteFunc(gone, func(name, _ string) bool { return strings.HasPrefix(name, "client.") })
	slices.Sort(refused)
	require.Equal(t, slices.Compact(refused), slices.Sorted(maps.Keys(gone)))
}

func TestRenamed_GoneNamesGiveAdvice(t *testing.T) {
	server := (&fake{}).serve(t)
	_, gone := renamedRows(t)
	for name := range gone {
		if strings.HasPrefix(name, "client.") {
			continue
		}
		command, _, _ := strings.Cut(name, " --")
		advice := cmp.Or(gone[command], gone[name]) // a command that is gone answers for its flags
		for _, ending := range []string{"", " 3", "=3"} {
			if ending == "=3" && command == name {
				continue
			}
			line := strings.Replace(name, "…", "train/0", 1) + ending
			code, out, errs := muster(t, strings.Fields("--servers "+server+" "+line)...)
			require.Equal(t, base.ExitUsage, code, line)
			require.Empty(t, out, line)
			require.Contains(t, errs, "is gone: "+advice+"\n", line)
		}
	}
}

func TestRenamed_HelpHidesThem(t *testing.T) {
	for _, n := range formerNames {
		command, word := n.command, "--"+n.flag+" "
		if n.flag == "" {
			last := strings.LastIndex(" "+command, " ")
			command, word = command[:last], "\n  "+command[last:]+n.argument+" "
		}
		code, out, errs := muster(t, strings.Fields(command+" --help")...)
		require.Equal(t, base.ExitDone, code, errs)
		require.NotContains(t, out, word)
	}
}
