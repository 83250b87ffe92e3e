package client

import (
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// The Python package has its own copy of the rules for a submitted environment.
func TestEnvironment_PythonHasTheSameRules(t *testing.T) {
	t.Parallel()
	content, err := os.ReadFile("../../deploy/python/muster/_environment.py")
	require.NoError(t, err)
	source := string(content)
	require.Contains(t, source, fmt.Sprintf("MAX_BYTES = %d << 10\n", maxEnvironment>>10))
}
