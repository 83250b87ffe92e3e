package client

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/bulk"
)

// goBlock matches a fenced block of Go code.
var goBlock = regexp.MustCompile("(?ms)^```go\n(.*?)^```$")

// complete returns a whole program for a block that is a program or the body of a function.
func complete(code string) string {
	const head = "package main\n\nimport (\n\t\"context\"\n\t\"log\"\n\n\t\"muster/transport/client\"\n)\n\nvar _ = log.Print\n\n"
	if strings.HasPrefix(code, "package ") {
		return code
	}
	return head + "func join(ctx context.Context) error {\n" + code + "\treturn me.Err()\n}\n\nfunc main() { _ = join }\n"
}

// TestPages_GoCodeBuilds checks the Go code of the README and the SDK's page. Another module must
// be able to import all that the code needs, without a download. The code must also build, and the
// page's test, which uses mustertest, must pass.
func TestPages_GoCodeBuilds(t *testing.T) {
	bulk.SkipIfRaced(t) // only the go command works here, and it would compile Muster again with cgo
	t.Parallel()
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	user := t.TempDir()
	programs, tests := writeGoBlocks(t, root, user)
	require.Len(t, programs, 2)
	require.Len(t, tests, 1)

	writeUserModule(t, root, user)
	runGo(t, user, "list", "-deps", "-test", "./...")

	// In the user's module, go would compile all of Muster again, because the version of a module
	// is part of the build cache's keys. The files stay outside, so internal packages stay hidden.
	for _, program := range programs {
		runGo(t, root, "build", "-o", os.DevNull, "-ldflags", "-s -w", program)
	}
	require.Contains(t, runGo(t, root, "test", "-vet=off", "-v", tests[0]), "--- PASS: TestWorkerSurvivesFailover")
}

// writeGoBlocks writes each block of the pages to a package of its own below dir.
func writeGoBlocks(t *testing.T, root, dir string) (programs, tests []string) {
	for _, page := range []string{"README.md", "deploy/docs/guides/go.md"} {
		text, err := os.ReadFile(filepath.Join(root, page))
		require.NoError(t, err)
		for _, m := range goBlock.FindAllStringSubmatch(string(text), -1) {
			pkg := filepath.Join(dir, fmt.Sprint("program", len(programs)+len(tests)))
			require.NoError(t, os.Mkdir(pkg, 0o755))
			file := filepath.Join(pkg, "main.go")
			if strings.Contains(m[1], "\nfunc Test") {
				file = filepath.Join(pkg, "main_test.go")
				tests = append(tests, file)
			} else {
				programs = append(programs, file)
			}
			require.NoError(t, os.WriteFile(file, []byte(complete(m[1])), 0o644))
		}
	}
	return programs, tests
}

// writeUserModule makes dir a module that requires the checkout in root. Like the result of "go mod
// tidy", it lists the indirect requirements. Without them, go would read the go.mod of each module
// in the whole graph, and a build of Muster does not download all of those files.
func writeUserModule(t *testing.T, root, dir string) {
	ours, err := os.ReadFile(filepath.Join(root, "go.mod"))
	require.NoError(t, err)
	require.NotRegexp(t, `(?m)^(replace|exclude) `, string(ours), "these directives do not apply in a user's module")
	mod := strings.Replace(string(ours), "module muster\n", "module example.com/user\n", 1)
	mod += fmt.Sprintf("\nrequire muster v0.0.0\n\nreplace muster => %q\n", root)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte(mod), 0o644))
	sums, err := os.ReadFile(filepath.Join(root, "go.sum"))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.sum"), sums, 0o644))
}

// runGo keeps the flags of this test's own build, so that it finds the imports in the build cache.
func runGo(t *testing.T, dir string, args ...string) string {
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "GOPROXY=off", "GOWORK=off")
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output)
	return string(output)
}

// TestPages_ActorsGuideQuotesTheExample: the code of the guide builds, since the example does.
func TestPages_ActorsGuideQuotesTheExample(t *testing.T) {
	words := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	files, err := filepath.Glob("../../deploy/examples/actors/*.go")
	require.NoError(t, err)
	var example string
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		example += words(string(source))
	}
	page, err := os.ReadFile("../../deploy/docs/guides/actors.md")
	require.NoError(t, err)
	blocks := goBlock.FindAllStringSubmatch(string(page), -1)
	require.NotEmpty(t, blocks)
	for _, block := range blocks {
		require.True(t, strings.Contains(example, words(block[1])), "the example does not contain:\n%s", block[1])
	}
}
