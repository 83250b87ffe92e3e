package main

import (
	"fmt"
	"io"
	"strings"
)

// mostNamed is how many failures a summary names. The output above it has all of them.
const mostNamed = 5

// tally counts the outcomes of tests, without their subtests.
type tally struct {
	passed   int
	realTime int      // skipped because they need real time
	listed   int      // skipped for another reason; this includes subtests
	failed   []string // tests, and packages that have failed outside any test
}

// summarize prints the last lines of a run. skips names the file with the listed tests.
func (t tally) summarize(out io.Writer, skips string) error {
	lines := []string{"", fmt.Sprintf("Passed: %d", t.passed)}
	if t.realTime > 0 {
		lines = append(lines, fmt.Sprintf(`Left to "make test-real": %d`, t.realTime))
	}
	if t.listed > 0 {
		lines = append(lines, fmt.Sprintf("Skipped as long, or for lack of a tool or privilege: %d (see %s)", t.listed, skips))
	}
	if len(t.failed) > 0 {
		named := strings.Join(t.failed[:min(len(t.failed), mostNamed)], ", ")
		if len(t.failed) > mostNamed {
			named += ", …"
		}
		lines = append(lines, fmt.Sprintf("FAILED: %d (%s)", len(t.failed), named))
	}
	_, err := fmt.Fprintln(out, strings.Join(lines, "\n"))
	return err
}
