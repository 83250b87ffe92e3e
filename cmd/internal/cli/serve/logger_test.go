package serve

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Operators alert on errors in the log, so an ordinary leader change must cause none.
func TestLogger_OmitsNoise(t *testing.T) {
	for level, want := range map[string]int{"debug": 3, "info": 1} {
		var out strings.Builder
		log, err := newLogger("n1", level, &out)
		require.NoError(t, err)
		for _, message := range []string{"peer has newer term, stopping replication", "failed to start pipeline replication to", "failed to persist vote"} {
			log.Named("raft").Error(message)
		}
		require.Equal(t, want, strings.Count(out.String(), "[ERROR]"), level)
	}
}
