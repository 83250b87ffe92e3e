package need

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// recorder records a skip instead of ending the test.
type recorder struct {
	testing.TB
	reason string
}

func (r *recorder) Skipf(format string, args ...any) { r.reason = fmt.Sprintf(format, args...) }

func TestCommand(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.Mkdir("kubernetes", 0o700))
	for _, tt := range []struct {
		name    string
		command []string
		reason  string
	}{
		{"works", []string{"sh", "-c", "echo a warning >&2"}, ""},
		{"missing", []string{"no-such-tool"}, `install it (exec: "no-such-tool": executable file not found in $PATH)`},
		{"forbidden", []string{"sh", "-c", "echo trace; echo not permitted >&2; exit 1"}, "install it (not permitted)"},
		{"a folder beside the test", []string{"test", "-d", "kubernetes"}, "install it (exit status 1)"},
	} {
		r := &recorder{TB: t}
		Command(r, "install it", tt.command...)
		require.Equal(t, tt.reason, r.reason, tt.name)
	}
}
