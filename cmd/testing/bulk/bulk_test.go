package bulk

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// recorder records a skip instead of ending the test.
type recorder struct {
	testing.TB
	skipped bool
}

func (r *recorder) Skip(...any) { r.skipped = true }

func TestSkipIfRaced(t *testing.T) {
	defer func(was bool) { raced = was }(raced)
	for _, tt := range []struct {
		raced   bool
		long    string
		skipped bool
	}{{false, "", false}, {false, "1", false}, {true, "", true}, {true, "1", false}} {
		raced = tt.raced
		t.Setenv("MUSTER_LONG", tt.long)
		r := &recorder{TB: t}
		SkipIfRaced(r)
		require.Equal(t, tt.skipped, r.skipped, "%+v", tt)
	}
}
