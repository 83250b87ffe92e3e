package parse

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestShellCommand_ReplacesTheShellByASingleProgram(t *testing.T) {
	for _, script := range []string{"python3 train.py --lr=1\n", "./a \\\n  b >log 2>&1", `${PYTHON:-python3} a "$B"`, "true"} {
		require.Equal(t, []string{"sh", "-c", "exec " + script}, ShellCommand(script))
	}
	for _, script := range []string{"a; b", "a && b", "a | b", "a &", "a\nb", "(a)", "A=1 a", "exit 3", "exec a", ". a", "! a", "# a", ">a b", ":"} {
		require.Equal(t, []string{"sh", "-c", script}, ShellCommand(script))
	}
}
