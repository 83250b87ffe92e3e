package base

import (
	"strings"
)

// withoutTokenAdvice returns the text of a server's refusal of a pass, up to its advice.
func withoutTokenAdvice(err error) string {
	failure, _, _ := strings.Cut(err.Error(), "; give the program a token in")
	return failure
}
