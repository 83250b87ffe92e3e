package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"muster/cmd/internal/cli/base"
)

// The fake lacks FindJob and ListJobs, as released servers do.
func TestAnyJob_OlderServers(t *testing.T) {
	t.Parallel()
	address := (&fake{}).serve(t)
	for line, advice := range map[string]string{
		"jobs":          "or use 'muster world list'",
		"wait train":    "or use 'muster job wait'",
		"cancel train":  "or use 'muster job stop'",
		"cancel --mine": "or use 'muster job stop'",
		"again train":   "or use 'muster world run-again'",
		"ps 42":         "or use the full name",
		"ps absent":     "there is no world absent",
	} {
		code, _, errs := muster(t, append(strings.Fields(line), "--servers", address)...)
		assert.Equal(t, base.ExitFailed, code, line)
		assert.Contains(t, errs, advice, line)
	}
}
