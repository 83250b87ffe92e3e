package agent

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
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

const patience = need.Patience

func openStateDir(t *testing.T) *statedir.Dir {
	t.Helper()
	dir, err := statedir.Open(t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() { _ = dir.Close() })
	return dir
}
