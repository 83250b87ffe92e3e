package agent

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Ranks that start together share a check. A rank that starts again, for example after an operator
// has mended the host, is checked again.
func TestCheck(t *testing.T) {
	// Virtual time stands still while a check runs, so its result stays valid.
	synctest.Test(t, func(t *testing.T) {
		mended := filepath.Join(t.TempDir(), "mended")
		a := &Agent{cfg: Config{Check: "test -e " + mended}, log: hclog.NewNullLogger()}
		a.checks.byWorld = map[machine.Generation]*checked{}
		check := func(rank uint32) error {
			return a.checkRank(t.Context(), &client.Rank{Order: &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w", Rank: rank}}})
		}
		require.ErrorIs(t, check(0), client.ErrUnfit)
		require.NoError(t, os.WriteFile(mended, nil, 0o600))
		require.ErrorIs(t, check(1), client.ErrUnfit)
		require.NoError(t, check(1))
		require.NoError(t, check(0))
	})
}
