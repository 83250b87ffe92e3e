package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Our messages may change, and they quote users. So code decides by a code or a typed error, and
// only two kinds of files search a message. A file named *wording.* rewords or matches our own
// texts, and one named *stored_texts.go interprets the texts in the stored records of earlier
// releases.
//
// The check reads the syntax. It finds a search or comparison that has a phrase as a literal or a
// constant, and any search of an error's text, a Message or a Reason. It does not follow variables.

// foreignTexts are the files that search texts other than our messages, with their source.
var foreignTexts = map[string]string{
	"cmd/internal/child/batchnode/tail.go":           "torchrun",
	"cmd/internal/child/container/start_linux.go":    "the tools that start containers",
	"cmd/internal/child/keeper/caller_orphans.go":    "/proc",
	"cmd/internal/child/keeper/keeper_kernel_log.go": "the kernel",
	"cmd/internal/cli/batch/sbatch_request.go":       "a user's script",
	"cmd/internal/cli/specflags/warnings_workers.go": "a user's command",
	"cmd/internal/host/gpu/smi.go":                   "nvidia-smi",
	"cmd/internal/host/stacks/reader.go":             "py-spy",
	"cmd/internal/parse/document_syntax.go":          "the YAML library",
	"cmd/internal/parse/yaml.go":                     "the YAML library",
	"cmd/internal/slurm/output_dir.go":               "a record in a stored script",
	"raftnode/members.go":                            "the Raft library",
	"transport/environ/environ.go":                   "a variable for mpirun",
	"transport/image/errors.go":                      "the registry library",
}

var (
	searchingFile = regexp.MustCompile(`[/_](wording\.(go|js|py)|stored_texts\.go)$`)
	// phrase matches two words, or one word between spaces.
	phrase = regexp.MustCompile(`[a-zA-Z]{2}[,:;]? [-'` + "`" + `]*[a-zA-Z]| [a-z]{2,} `)
	// commandPath matches the name of a command, which is not a message.
	commandPath = regexp.MustCompile(`^muster( [a-z]+)+$`)
	searchCall  = regexp.MustCompile(`^((strings|bytes)\.(Contains|Count|EqualFold|(Has|Cut|Trim)(Prefix|Suffix)|Cut|` +
		`(Last)?Index|Split\w*|Replace(All)?|NewReplacer)|regexp\.\w+|fmt\.Sscanf|\w*\.(Match|Find\w*|ReplaceAll)String\w*)$`)
	sentenceName = regexp.MustCompile(`\.(Error|(Get)?(Message|Reason|Failure|Text))$`)
	messageName  = regexp.MustCompile(`\.(Error|(Get)?(Message|Reason))$`)
)

// qualifiedName returns "x.Name" for x.Name and its calls, and "pkg.name" for a plain name.
func qualifiedName(pkg string, e ast.Expr) string {
	switch e := e.(type) {
	case *ast.CallExpr:
		return qualifiedName(pkg, e.Fun)
	case *ast.Ident:
		return pkg + "." + e.Name
	case *ast.SelectorExpr:
		if x, ok := e.X.(*ast.Ident); ok {
			return x.Name + "." + e.Sel.Name
		}
		return "." + e.Sel.Name
	}
	return ""
}

// phrases is the set of the constants that contain a phrase, by qualifiedName.
type phrases map[string]bool

func (p phrases) collect(file *ast.File) {
	for node := range ast.Preorder(file) {
		decl, ok := node.(*ast.GenDecl)
		if !ok || decl.Tok != token.CONST {
			continue
		}
		for _, spec := range decl.Specs {
			spec := spec.(*ast.ValueSpec)
			for i, value := range spec.Values {
				if p.occurIn(file.Name.Name, value) {
					p[qualifiedName(file.Name.Name, spec.Names[i])] = true
				}
			}
		}
	}
}

func (p phrases) occurIn(pkg string, e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return phrase.MatchString(text) && !commandPath.MatchString(text)
	case *ast.BinaryExpr:
		return e.Op == token.ADD && (p.occurIn(pkg, e.X) || p.occurIn(pkg, e.Y))
	case *ast.CallExpr:
		return qualifiedName(pkg, e) == "fmt.Sprintf" && p.occurIn(pkg, e.Args[0])
	case *ast.Ident:
		if e.Obj != nil && e.Obj.Kind != ast.Con {
			return false // a variable with the name of a constant
		}
	}
	return p[qualifiedName(pkg, e)]
}

// isPlainName reports whether e is a name, but not of a field with a sentence. A constant that is
// compared with such a name serves as a code, whatever its value is.
func isPlainName(pkg string, e ast.Expr) bool {
	name := qualifiedName(pkg, e)
	return name != "" && !sentenceName.MatchString(name)
}

// searches returns the places at which a file searches a message.
func (p phrases) searches(file *ast.File) (found []token.Pos) {
	pkg := file.Name.Name
	for node := range ast.Preorder(file) {
		var patterns []ast.Expr
		readsMessage := false
		switch n := node.(type) {
		case *ast.CaseClause:
			patterns = n.List
		case *ast.BinaryExpr:
			isEquality := n.Op == token.EQL || n.Op == token.NEQ
			if isEquality && !(isPlainName(pkg, n.X) && isPlainName(pkg, n.Y)) {
				patterns = []ast.Expr{n.X, n.Y}
			}
		case *ast.CallExpr:
			name := qualifiedName(pkg, n)
			if !searchCall.MatchString(name) || len(n.Args) == 0 {
				continue
			}
			readsMessage = messageName.MatchString(qualifiedName(pkg, n.Args[0]))
			patterns = n.Args[1:]
			if name == "strings.NewReplacer" || strings.HasPrefix(name, "regexp.") {
				patterns = n.Args
			}
		}
		if readsMessage || slices.ContainsFunc(patterns, func(e ast.Expr) bool { return p.occurIn(pkg, e) }) {
			found = append(found, node.Pos())
		}
	}
	return found
}

const useCode = "decide by a code or a typed error; see 'A decision by a refusal or a condition' in checklists.md"

func TestSentences_DecideNothing(t *testing.T) {
	texts, fset := textFiles(t), token.NewFileSet()
	files, known := map[string]*ast.File{}, phrases{}
	for _, name := range goFiles(t) {
		if match("cmd/testing/**", name) || strings.HasSuffix(name, ".pb.go") {
			continue
		}
		file, err := parser.ParseFile(fset, name, texts[name], 0)
		require.NoError(t, err)
		files[name] = file
		known.collect(file)
	}
	for name := range foreignTexts {
		if files[name] == nil || len(known.searches(files[name])) == 0 {
			t.Errorf("%s does not search a text; remove it from foreignTexts", name)
		}
	}
	for name, file := range files {
		if searchingFile.MatchString(name) || foreignTexts[name] != "" {
			continue
		}
		for _, at := range known.searches(file) {
			t.Errorf("%v searches a message; %s", fset.Position(at), useCode)
		}
	}
}

func TestSentences_DecideNothing_Snippets(t *testing.T) {
	for code, isSearch := range map[string]bool{
		`strings.HasPrefix(why, "it waited")`:             true,
		`strings.HasPrefix(why, words+name)`:              true,
		`strings.Contains(err.Error(), word)`:             true,
		`pattern().MatchString(r.GetMessage())`:           true,
		`strings.Cut(why, fmt.Sprintf("in try %d", n))`:   true,
		`regexp.MustCompile("^attempt . begins after")`:   true,
		`strings.NewReplacer("raise --memory", "")`:       true,
		`_ = outcome == words`:                            false,
		`_ = exit.Failure != p.words`:                     true,
		`switch why { case "no progress": }`:              true,
		`strings.TrimSuffix("it has ended: "+why, ": ")`:  false,
		`_ = cmd.CommandPath() == "muster world label"`:   false,
		`words := "-"; strings.HasPrefix(option, words)`:  false,
		`_ = refusal.Reason == musterv1.Reason_NOT_FOUND`: false,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", `package p; const words = "it has "; func f() {`+code+`}`, 0)
		require.NoError(t, err)
		known := phrases{}
		known.collect(file)
		assert.Equal(t, isSearch, len(known.searches(file)) > 0, code)
	}
}

// scriptSearch finds the usual searches for a phrase in JavaScript and Python.
var scriptSearch = regexp.MustCompile(strings.ReplaceAll(
	`\.(includes|(starts|ends)[wW]ith|indexOf|find|r?partition|replace(All)?|split|search|(full)?match|sub|compile)`+
		`\((r?"[^"\n]*WORDS|/[^/\n]*WORDS)|WORDS[^/\n]*/\.(test|exec)\(|[^b]"[\w ;:]*WORDS[\w ;:]*" (not )?in |[=!]= "[^"\n]*WORDS|`+
		`\bstr\((e|err|error|denied|refused)\)\.|" (not )?in str\((e|err|error|denied|refused)\)`,
	"WORDS", `([a-z]{2} [a-z]{2}| [a-z]{2,} )`))

func TestSentences_DecideNothingInScripts(t *testing.T) {
	checked := map[string]int{}
	for name, text := range textFiles(t) {
		dir := path.Dir(name)
		isOurs := dir == "deploy/python/muster" || (dir == "cmd/internal/console/static" && path.Base(name) != "preact.js")
		if isOurs && !searchingFile.MatchString(name) {
			checked[path.Ext(name)]++
			assert.Empty(t, scriptSearch.FindAllString(text, -1), "%s searches a message; %s", name, useCode)
		}
	}
	assert.NotZero(t, checked[".js"])
	assert.NotZero(t, checked[".py"])
}

func TestSentences_DecideNothingInScripts_Snippets(t *testing.T) {
	for code, isSearch := range map[string]bool{
		`note.includes(" in the queue: ")`: true, `/^waits for/.test(why)`: true, `why === "no progress"`: true,
		`if "belongs to" in why:`: true, `str(denied).partition(REMEDY)`: true,
		`page.includes("?")`: false, `if "name" in top:`: false,
	} {
		assert.Equal(t, isSearch, scriptSearch.MatchString(code), code)
	}
}
