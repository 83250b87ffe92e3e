package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"muster/cmd/testing/bulk"
)

// event is a line of "go test -json". Test is empty if the event is about the whole package.
type event struct{ Action, Package, Test, Output string }

var (
	// progress matches the lines that only "go test -v" prints.
	progress = regexp.MustCompile(`(?m)^(=== (RUN|PAUSE|CONT|NAME|ATTR) .*| *--- (PASS|SKIP): .*|PASS)\n`)
	// logged matches the first line of what t.Log or t.Skip prints.
	logged = regexp.MustCompile(`(?m)^ {4}\S+\.go:\d+: (.*\S)`)
	// unindented matches output that bypassed t.Log, such as a report of the race detector.
	unindented = regexp.MustCompile(`(?m)^\S`)
	// passedSteps matches the transcript of a script up to the heading of its last step. With -json
	// that has all variables and steps, behind which the cause of a failure is hard to find.
	passedSteps = regexp.MustCompile(`(?ms)WORK=\$WORK$.*^( +# [^\n]* \([0-9.]+s\))$`)
)

// results is the output of one package, by test.
type results map[string]*strings.Builder

// report prints one line for each package that passes, and for each that fails the output of its
// failed and unfinished tests. It writes one line to skips for each skipped test, unless package
// bulk has skipped it.
func report(in io.Reader, out, skips io.Writer) error {
	packages := map[string]results{}
	var errs error
	write := func(w io.Writer, text string) {
		_, err := io.WriteString(w, text)
		errs = cmp.Or(errs, err)
	}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			write(out, lines.Text()+"\n")
			continue
		}
		if e.Package == "" { // the compiler's messages
			write(out, e.Output)
			continue
		}
		r := packages[e.Package]
		if r == nil {
			r = results{}
			packages[e.Package] = r
		}
		ended := e.Action == "pass" || e.Action == "skip"
		switch {
		case e.Action == "output":
			r.add(e.Test, e.Output)
		case e.Test == "" && e.Action == "fail":
			write(out, r.all())
			delete(packages, e.Package)
		case e.Test == "" && ended:
			write(out, lastLine(r.text("")))
			delete(packages, e.Package)
		case ended:
			text := r.text(e.Test)
			if e.Action == "skip" && reason(text) != bulk.Reason {
				write(skips, fmt.Sprintf("%s.%s: %s\n", path.Base(e.Package), e.Test, reason(text)))
			}
			// Output of the whole process counts as that of whichever test printed last.
			if !unindented.MatchString(text) {
				delete(r, e.Test)
			}
		}
	}
	for _, r := range packages { // "go test" was interrupted
		write(out, r.all())
	}
	return errors.Join(errs, lines.Err())
}

func (r results) add(test, output string) {
	if r[test] == nil {
		r[test] = new(strings.Builder)
	}
	r[test].WriteString(output)
}

func (r results) text(test string) string {
	if r[test] == nil {
		return ""
	}
	return progress.ReplaceAllString(r[test].String(), "")
}

// failure matches the line that names a failed test.
var failure = regexp.MustCompile(`(?m)^--- FAIL: .*\n`)

// all returns the remaining output. That of each test follows its name, and the package's is last.
func (r results) all() string {
	var all strings.Builder
	for _, test := range slices.Sorted(maps.Keys(r)) { // subtests follow their parent
		text := r.text(test)
		if test == "" || text == "" {
			continue
		}
		text = passedSteps.ReplaceAllString(text, "\n$1")
		heading := cmp.Or(failure.FindString(text), "--- during "+test+"\n")
		all.WriteString(heading + strings.Replace(text, heading, "", 1))
	}
	return all.String() + r.text("")
}

func lastLine(text string) string {
	return text[strings.LastIndexByte(strings.TrimSuffix(text, "\n"), '\n')+1:]
}

// reason returns the last two messages of a skipped test. Nothing marks that of t.Skip, and a
// deferred function may log after it.
func reason(text string) string {
	var messages []string
	for _, m := range logged.FindAllStringSubmatch(text, -1) {
		if !strings.HasPrefix(m[1], "WORK=") { // the transcript of a script
			messages = append(messages, m[1])
		}
	}
	return cmp.Or(strings.Join(messages[max(0, len(messages)-2):], "; "), "the test gives no reason")
}
