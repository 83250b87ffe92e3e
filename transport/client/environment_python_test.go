package client

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The Python package has its own copy of the rules for a submitted environment.
func TestEnvironment_PythonHasTheSameRules(t *testing.T) {
	t.Parallel()
	content, err := os.ReadFile("../../deploy/python/muster/_environment.py")
	require.NoError(t, err)
	source := string(content)
	_, local, _ := strings.Cut(source, `LOCAL = """`)
	local, _, _ = strings.Cut(local, `"""`)
	require.ElementsMatch(t, localVariables, strings.Fields(local))
	require.Contains(t, source, `CREDENTIALS = ["`+strings.Join(credentialVariables, `", "`)+`"]`)
	require.Contains(t, source, fmt.Sprintf("MAX_BYTES = %d << 10\n", maxEnvironment>>10))
}
