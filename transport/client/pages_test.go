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
// build cache has all that the code imports.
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
			require.NoError(t, os.WriteFile(filepath.Join(program, "main.go"), []byte(complete(m[1])), 0o644))
		}
	}
	require.Equal(t, 2, programs)

	mod := "module example.com/user\n\ngo 1.26.0\n\nrequire muster v0.0.0\n\nreplace muster => " + root + "\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.mod"), []byte(mod), 0o644))
	sums, err := os.ReadFile(filepath.Join(root, "go.sum"))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "go.sum"), sums, 0o644))

	build := exec.CommandContext(t.Context(), "go", "build", "./...")
	build.Dir = dir
	build.Env = append(os.Environ(), "GOFLAGS="+os.Getenv("GOFLAGS")+" -mod=mod -trimpath", "CGO_ENABLED=0", "GOPROXY=off", "GOWORK=off")
	output, err := build.CombinedOutput()
	require.NoError(t, err, "%s", output)
}
