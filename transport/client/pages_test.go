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

// TestPages_GoCodeBuilds builds the Go code of the README and the SDK's page in another module,
// which needs nothing that this module does not need. It uses the flags of "make build", so the
// build cache has all that the code imports. It also runs the page's test, which uses mustertest.
func TestPages_GoCodeBuilds(t *testing.T) {
	root, err := filepath.Abs("../..")
	require.NoError(t, err)
	dir := t.TempDir()
	programs := 0
	for _, page := range []string{"README.md", "deploy/docs/guides/go.md"} {
		text, err := os.ReadFile(filepath.Join(root, page))
		require.NoError(t, err)
		for _, m := range goBlock.FindAllStringSubmatch(string(text), -1) {
			programs++
			program := filepath.Join(dir, fmt.Sprint("program", programs))
			require.NoError(t, os.Mkdir(program, 0o755))
			file := "main.go"
			if strings.Contains(m[1], "\nfunc Test") {
				file = "main_test.go"
			}
			require.NoError(t, os.WriteFile(filepath.Join(program, file), []byte(complete(m[1])), 0o644))
		}
	}
	require.Equal(t, 3, programs)

	mod := "module example.com/user\n\ngo 1.26.0\n\nrequire muster v0.0.0\n\nreplace muster => " + root + "\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte(mod), 0o644))
	sums, err := os.ReadFile(filepath.Join(root, "go.sum"))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.sum"), sums, 0o644))

	goTool := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -mod=mod -trimpath", "CGO_ENABLED=0", "GOPROXY=off", "GOWORK=off")
		output, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", output)
		return string(output)
	}
	goTool("build", "./...")
	require.Contains(t, goTool("test", "-vet=off", "-v", "./..."), "--- PASS: TestWorkerSurvivesFailover")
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
