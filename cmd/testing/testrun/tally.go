package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
)

// mostNamed is how many failures a summary names. The output above it has all of them.
const mostNamed = 5

// A summary lists the times of up to mostTimed packages that have taken at least slowSeconds.
const (
	mostTimed   = 10
	slowSeconds = 5
)

// packageTime is how long the tests of a package have run, without compiling and linking.
type packageTime struct {
	name    string
	seconds float64
}

// tally counts the outcomes of tests, without their subtests.
type tally struct {
	passed   int
	realTime int      // skipped because they need real time
	listed   int      // skipped for another reason; this includes subtests
	failed   []string // tests, and packages that have failed outside any test
	times    []packageTime
}

// slowest returns a table of the slow packages, or nothing if there are none.
func (t tally) slowest() []string {
	slices.SortStableFunc(t.times, func(a, b packageTime) int { return cmp.Compare(b.seconds, a.seconds) })
	var rows []string
	var total float64
	for i, p := range t.times {
		total += p.seconds
		if i < mostTimed && p.seconds >= slowSeconds {
			rows = append(rows, fmt.Sprintf("%6.0f s  %s", p.seconds, p.name))
		}
	}
	if len(rows) == 0 {
		return nil
	}
	return append([]string{"", fmt.Sprintf("Slowest packages, of %.0f s in all:", total)}, rows...)
}

// summarize prints the last lines of a run. skips names the file with the listed tests.
func (t tally) summarize(out io.Writer, skips string) error {
	lines := append(t.slowest(), "", fmt.Sprintf("Passed: %d", t.passed))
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
