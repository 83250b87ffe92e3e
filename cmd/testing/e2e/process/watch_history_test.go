package process

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestWatch_FromOneBeginsWithTheFirstEvent(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	u := newBatchPool(t, 0, patientLease...).user(t)
	u.sh("muster world create first --procs 1")
	u.Eventually("the creation of the world", func() bool {
		return strings.Contains(u.sh("muster watch --from 1 --timeout 2s"), "first")
	})

	u.sh("muster state save backup && muster state restore backup --yes")
	code, _, errs := u.try("muster watch --from 1")
	require.Equal(t, 1, code)
	require.Contains(t, errs, "the state was restored")
}
