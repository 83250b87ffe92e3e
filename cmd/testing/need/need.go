// Package need skips tests that lack an optional tool, a privilege or real time.
package need

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// Command skips the test unless a command succeeds. The command should use the tool as the test
// does, since a tool may exist and still be broken or forbidden. The remedy says what to install or
// run, with the names of Debian's packages.
func Command(t testing.TB, remedy string, command ...string) {
	t.Helper()
	// "make test" changes this variable when tools are installed. Reading it makes it part of the
	// key of a cached result, so that a skip does not outlast its cause.
	_ = os.Getenv("MUSTER_TEST_MACHINE")

	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Dir = t.TempDir() // Python takes any folder in its working directory for a module
	out, err := cmd.CombinedOutput()
	if err == nil {
		return
	}
	cause := err.Error()
	if text := strings.TrimSpace(string(out)); text != "" {
		cause = text[strings.LastIndexByte(text, '\n')+1:]
	}
	t.Skipf("%s (%s)", remedy, cause)
}

// DebianPython is the Python that has the modules of Debian's packages. The python3 of PATH may be
// another one.
const DebianPython = "/usr/bin/python3"

// Long skips the test unless long tests are wanted. target is the one of make that runs the test.
func Long(t testing.TB, target string) {
	t.Helper()
	if os.Getenv("MUSTER_LONG") == "" {
		t.Skip("takes long: run make " + target)
	}
}
