package parse

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestShellCommand_PlainWordsNeedNoShell(t *testing.T) {
	require.Equal(t, []string{"./solver", "in.dat", "--lr=1"}, ShellCommand(" ./solver  in.dat --lr=1\n"))
	require.Equal(t, []string{"true"}, ShellCommand("true"))
}

func TestShellCommand_ReplacesTheShellByASingleProgram(t *testing.T) {
	for _, want := range []string{
		"exec ./a \\\n  b >log 2>&1", `exec ${PYTHON:-python3} a "$B"`, "exec a *.dat", "exec ~/a", `exec "my program" é`,
		`LR=0.1 B="a b" exec a`, "exec a --to $(muster address trainer)", `exec a 'b?c&d' "e;f" g\;`, "# it's a\nexec a # and b; c\n",
	} {
		require.Equal(t, []string{"sh", "-c", want}, ShellCommand(strings.Replace(want, "exec ", "", 1)))
	}
	for _, script := range []string{
		"a; b", "a && b", "a | b", "a &", "a\nb", "(a)", "A=1", "A=1 cd a", "exit 3", "exec a", ". a", "! a", "# a", ">a b", ">&2 a", ":",
		"a # it's\nb # isn't", "a 'b", "a <<E\nb\nE", `a "$(echo '"')"; b 'c'`, `a \ #b; c`, "f() { a; }",
	} {
		require.Equal(t, []string{"sh", "-c", script}, ShellCommand(script))
	}
}
