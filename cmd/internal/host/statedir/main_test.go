package statedir

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
)

// The test binary is the keeper of the programs that the tests run.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "keep" {
		if err := keeper.Main(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	_ = os.Setenv("GORACE", "atexit_sleep_ms=0") // each keeper would take a second to end
	os.Exit(m.Run())
}

func openStateDir(t *testing.T) *Dir {
	t.Helper()
	dir, err := Open(t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() { _ = dir.Close() })
	return dir
}
