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
	"muster/cmd/testing/need"
)

// event is a line of "go test -json". Test is empty if the event is about the whole package.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // in seconds
}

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

// reporter prints one line for each package that passes, and for each that fails the output of its
// failed and unfinished tests. It writes one line to skips for each skipped test, unless another
// target of the Makefile runs that test for certain.
type reporter struct {
	out, skips io.Writer
	packages   map[string]results // those that have not ended
	tally      tally
	err        error // of the first write that has failed
}

// report reads the events of "go test -json" to their end.
func report(in io.Reader, out, skips io.Writer) (tally, error) {
	r := &reporter{out: out, skips: skips, packages: map[string]results{}}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 64<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			r.write(out, lines.Text()+"\n")
			continue
		}
		r.handle(e)
	}
	for _, unfinished := range r.packages { // "go test" was interrupted
		r.write(out, unfinished.all())
	}
	return r.tally, errors.Join(r.err, lines.Err())
}

func (r *reporter) write(w io.Writer, text string) {
	_, err := io.WriteString(w, text)
	r.err = cmp.Or(r.err, err)
}

func (r *reporter) handle(e event) {
	if e.Package == "" { // the compiler's messages
		r.write(r.out, e.Output)
		return
	}
	if r.packages[e.Package] == nil {
		r.packages[e.Package] = results{}
	}
	ended := e.Action == "pass" || e.Action == "skip" || e.Action == "fail"
	switch {
	case e.Action == "output":
		r.packages[e.Package].add(e.Test, e.Output)
	case ended && e.Test == "":
		r.endPackage(e)
	case ended:
		r.endTest(e)
	}
}

// endPackage prints nothing for a package without tests, whose action is "skip".
func (r *reporter) endPackage(e event) {
	output := r.packages[e.Package]
	delete(r.packages, e.Package)
	r.tally.times = append(r.tally.times, packageTime{e.Package, e.Elapsed})
	switch e.Action {
	case "pass":
		r.write(r.out, lastLine(output.text("")))
	case "fail":
		text := output.all()
		r.write(r.out, text)
		if !failure.MatchString(text) {
			r.tally.failed = append(r.tally.failed, e.Package)
		}
	}
}

func (r *reporter) endTest(e event) {
	output := r.packages[e.Package]
	text := output.text(e.Test)
	name := path.Base(e.Package) + "." + e.Test
	isSubtest := strings.Contains(e.Test, "/")
	switch {
	case e.Action == "skip":
		r.noteSkip(name, reason(text))
	case e.Action == "pass" && !isSubtest:
		r.tally.passed++
	case e.Action == "fail" && !isSubtest:
		r.tally.failed = append(r.tally.failed, name)
	}
	// Output of the whole process counts as that of whichever test printed last.
	mayExplainFailure := e.Action == "fail" || unindented.MatchString(text)
	if !mayExplainFailure {
		delete(output, e.Test)
	}
}

func (r *reporter) noteSkip(name, reason string) {
	switch reason {
	case bulk.Reason:
	case need.RealTimeReason:
		r.tally.realTime++
	default:
		r.tally.listed++
		r.write(r.skips, fmt.Sprintf("%s: %s\n", name, reason))
	}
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
