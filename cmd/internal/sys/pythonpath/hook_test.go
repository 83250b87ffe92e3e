package pythonpath

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWithHook(t *testing.T) {
	const own, other = "/a/" + HookName, "/b/" + HookName
	require.Equal(t, own, WithHook("", own))
	require.Equal(t, own+":src:", WithHook("src:"+other+":", own))
	require.Equal(t, own, HookIn(own+":src"))
	require.Empty(t, HookIn("src"))
}
