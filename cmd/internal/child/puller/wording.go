package puller

import (
	"strings"
)

// hasAdvice reports whether an error ends with a remedy. The errors of system calls lack one.
func hasAdvice(err error) bool { return strings.Contains(err.Error(), "; ") }
