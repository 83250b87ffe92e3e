package parse

import (
	"fmt"
	"io"
	"slices"
)

// UsageError is an invalid command line.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() }
func (e *UsageError) Unwrap() error { return e.Err }

// Usagef returns a UsageError with a formatted text.
func Usagef(format string, args ...any) error {
	return &UsageError{fmt.Errorf(format, args...)}
}

// Warn prints each warning that is not empty, once. log is the standard error of a command.
func Warn(log io.Writer, warnings ...string) {
	for i, warning := range warnings {
		if warning != "" && !slices.Contains(warnings[:i], warning) {
			fmt.Fprintln(log, "muster: warning:", warning)
		}
	}
}
