package process

import (
	"debug/buildinfo"
	"encoding/json"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestVersion_PrintsTheCommit compares the output with the record that the go tool has left in the
// binary.
func TestVersion_PrintsTheCommit(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	code, out, errs := muster(t, "127.0.0.1:1", []string{"version", "-o", "json"})
	require.Zero(t, code, errs)
	var facts map[string]string
	require.NoError(t, json.Unmarshal([]byte(out), &facts))

	info, err := buildinfo.ReadFile(Binary(t))
	require.NoError(t, err)
	i := slices.IndexFunc(info.Settings, func(s debug.BuildSetting) bool { return s.Key == "vcs.revision" })
	if i < 0 { // as in a source archive
		require.NotContains(t, facts, "commit")
		return
	}
	require.Equal(t, info.Settings[i].Value[:8], strings.TrimSuffix(facts["commit"], ".dirty"))
	_, text, _ := muster(t, "127.0.0.1:1", []string{"version"})
	require.Contains(t, text, ", commit "+facts["commit"]+")")
}
