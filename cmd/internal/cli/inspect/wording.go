package inspect

import (
	"strings"
)

// withoutExecPrefix returns the text of an error for a user who did not ask for an exec.
func withoutExecPrefix(err error) string { return strings.TrimPrefix(err.Error(), "exec: ") }
