package cli

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/require"
)

// firstNumber replaces the first state number on the page. The next ones follow.
const firstNumber = 1763900000000001

// normalizer replaces what differs between two runs of the same session. Equal values get equal
// replacements.
type normalizer struct {
	real  *strings.Replacer // replaces the page's addresses and directories with real ones
	shown *strings.Replacer // the reverse
	given map[string]string
	count map[string]int
}

// newNormalizer takes pairs of an address or directory on the page and the real one.
func newNormalizer(pairs ...[2]string) *normalizer {
	var there, back []string
	for _, pair := range pairs {
		there = append(there, pair[0], pair[1])
		back = append(back, pair[1], pair[0])
	}
	return &normalizer{
		real: strings.NewReplacer(there...), shown: strings.NewReplacer(back...),
		given: map[string]string{}, count: map[string]int{},
	}
}

// stateNumber matches numbers of the state: microseconds since 1970.
var stateNumber = regexp.MustCompile(`\b1[0-9]{15}\b`)

// randomID matches state numbers, digests, and the ids of clusters, executions and servers.
var randomID = regexp.MustCompile(stateNumber.String() + `|\b[0-9a-f]{16}\b|\b[0-9a-f]{12}\b|\bn[123]-[0-9a-f]{8}\b`)

// volatile lists other text that differs between runs, with its replacement.
var volatile = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(`\d{4}-\d\d-\d\d([ T])\d\d:\d\d:\d\d(\.\d{3})?`), "2026-11-23${1}09:30:00$2"},
	{regexp.MustCompile(`(T09:30:00)\.\d{3}`), "$1.000"},
	{regexp.MustCompile(`\b[0-9.hmµ]+s ago\b`), "3s ago"},
	{regexp.MustCompile(`\bready after [0-9.m]+s`), "ready after 800ms"},
	{regexp.MustCompile(`\bnode n[123] leads\b`), "node n1 leads"},
	{regexp.MustCompile(`[\w.-]+@[\w.-]*\w`), "root@n1"},
	{regexp.MustCompile(`\bsecured by [0-9a-v]{4}\b`), "secured by 7c1e"},
	{regexp.MustCompile(`\bthe secret [0-9a-v]{4}\b`), "the secret 91aa"},
	{regexp.MustCompile(`process \d+ \(train.sh\): .*\n(    .*\n)+`), "process 4711 (train.sh): sleeping, CPU time 10ms\n    files: /dev/null, pipe:[815], pipe:[815], /srv/train/train.sh\n    | do_wait\n"},
	{regexp.MustCompile(`process \d+ \(sleep\): .*\n(    .*\n)+`), "process 4712 (sleep): sleeping, CPU time 0s\n    files: /dev/null, pipe:[815], pipe:[815]\n    | hrtimer_nanosleep\n"},
	{regexp.MustCompile(`(?m)^(Time used: +)\S+`), "${1}3s"},
	{regexp.MustCompile(`(?m)^(Usage: +)2 days$`), "${1}1 day"}, // the session may span midnight
	{regexp.MustCompile(`\bhas run for \w+`), "has run for 3s"},
	{regexp.MustCompile(`\bgeneration \d{4,9}\b`), "generation 1088"}, // the gap after a restore grows with the file's age
	{regexp.MustCompile(`(?m)^Total since \S+ (.* and )\S+`), "Total since 2026-10-24 ${1}0.25"},
	{regexp.MustCompile(`(?m) 0/[\d.]+ +0/[\d.]+[MGT]\b`), " 0/16  0/60.8G"}, // processors and memory of a host
	{regexp.MustCompile(`(?m)  (enforced|only counted.*?)  +(yes|no|no: .*)$`), "  enforced  yes"},
	{regexp.MustCompile(`(?m)^.* memory and CPUs are only counted, .*\n`), ""},
	{regexp.MustCompile(`(?m)^note: (LIMITS|IMAGES) of .*\n`), ""},                              // what this machine lacks
	{regexp.MustCompile(`(?m)^(\d+ +Alive .*?)(?: +\S+){3}( +\S+)$`), "$1  212K  212K  10ms$2"}, // the usage of a rank
	{regexp.MustCompile(`(?m)^(\d+ +(?:Failed|Stopped|Completed) .*?)(?: +\S+){3}( +\S+)$`), "$1  -  1.5M  10ms$2"},
	{regexp.MustCompile(`\bterm \d+`), "term 2"},
	{regexp.MustCompile(`\bport 29\d{3}\b`), "port 29500"},
	{regexp.MustCompile(`"clock_ns":"\d+","wall_ms":"\d+"`), `"clock_ns":"9000000000","wall_ms":"1795426200000"`},
	{regexp.MustCompile(`\bSaved \d+ bytes`), "Saved 4096 bytes"},
	{regexp.MustCompile(`\bMoved \d+ log entries`), "Moved 1024 log entries"},
	{regexp.MustCompile(`\bafter log entry \d+ of \d+`), "after log entry 1024 of 1026"},
	{regexp.MustCompile(`\bwith entry \d+`), "with entry 1026"},
	{regexp.MustCompile(`\bLog entries after \d+ \(\d+ in all\)`), "Log entries after 1024 (2 in all)"},
	{regexp.MustCompile(` \(after \d+ attempts\)`), ""},                             // depends on the server that was asked first
	{regexp.MustCompile(`(?m)^note: the leader cannot write to its log: .*\n`), ""}, // a busy disk
	{regexp.MustCompile(`\bgo1\.\d+[a-z0-9.]*`), "go1.26"},
	{regexp.MustCompile(`, commit [0-9a-f]{8}(\.dirty)?|  "commit": "[0-9a-f]{8}(\.dirty)?",\n`), ""}, // not every build has one
	{regexp.MustCompile(`-dev\+[0-9a-f]{8}(\.dirty)?`), "-dev"},
	{regexp.MustCompile(`version="(v[^" ]+)"`), "version=$1"}, // the log quotes one with a commit
}

// text returns output as the page shows it.
func (p *normalizer) text(raw string) string {
	text := randomID.ReplaceAllStringFunc(p.shown.Replace(raw), p.give)
	for _, m := range volatile {
		text = m.pattern.ReplaceAllString(text, m.replacement)
	}
	position := 12 // the true ones depend on how many earlier starts shared an event
	text = eventPosition.ReplaceAllStringFunc(text, func(string) string {
		position++
		return fmt.Sprintf(`"position":"%d"`, position)
	})
	text = countdown.ReplaceAllStringFunc(text, func(in string) string { return "in " + roundUp(in[len("in "):len(in)-1]) + ":" })
	return tables(text)
}

// give returns the replacement of an id.
func (p *normalizer) give(value string) string {
	if p.given[value] != "" {
		return p.given[value]
	}
	kind, length := "hex", len(value)
	switch {
	case stateNumber.MatchString(value):
		kind = "number"
	case value[0] == 'n':
		kind, length = value[:len("n1-")], len("01234567")
	}
	n := p.count[kind]
	p.count[kind]++
	if kind == "number" {
		p.given[value] = fmt.Sprint(firstNumber + n)
	} else {
		p.given[value] = strings.TrimPrefix(kind, "hex") + fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, kind, n)))[:length]
	}
	return p.given[value]
}

var eventPosition = regexp.MustCompile(`"position":"\d+"`)

// countdown matches the time until the next action in the output of explain.
var countdown = regexp.MustCompile(`\bin [0-9.hm]+s:`)

// roundUp returns a countdown as it was two seconds after its start, given one that started less
// than a minute ago.
func roundUp(text string) string {
	left, err := time.ParseDuration(text)
	if err != nil {
		return text
	}
	if left < time.Minute {
		return "8s"
	}
	return ((left + time.Minute - 1).Truncate(time.Minute) - 2*time.Second).String()
}

// columnValues replaces the cells of volatile columns.
var columnValues = map[string]string{
	"LAG": "0", "HEALTHY": "3s", "TERM": "2", "SEEN": "3s", "CONTACT": "20ms", "APPLIED": "12", "SINCE": "3s", "ENDED": "3s",
	"REPORT": "500ms", "LAST-REPORT": "500ms", "WAITED": "3s", "RAN": "3s", "SLOT-HOURS": "0.25", "LOST-SLOT-HOURS": "0.01",
}

var (
	tableHeader = regexp.MustCompile(`^(#|[A-Z]+)( {2,}[A-Z][A-Z-]*( OR WHY)?)+$`)
	gap         = regexp.MustCompile(` {2,}`)
)

// tables aligns tables again after their cells have changed.
func tables(text string) string {
	var out bytes.Buffer
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', 0)
	var header []string // of the current table
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, " \n")
		switch {
		case tableHeader.MatchString(line):
			header = gap.Split(line, -1)
			fmt.Fprintln(w, strings.Join(header, "\t"))
			continue
		case header != nil && line != "":
			cells := gap.Split(line, -1)
			for i, cell := range cells {
				if i < len(header) && columnValues[header[i]] != "" && cell != "-" && !strings.Contains(cell, "/") {
					cells[i] = columnValues[header[i]]
				}
			}
			fmt.Fprintln(w, strings.Join(cells, "\t"))
			continue
		}
		header = nil
		_ = w.Flush() // into memory: cannot fail
		fmt.Fprintln(&out, line)
	}
	_ = w.Flush()
	return out.String()
}

func TestNormalizer(t *testing.T) {
	p := newNormalizer([2]string{"127.0.0.1:7380", "127.0.0.1:23456"}, [2]string{"/srv", "/elsewhere/x/srv"})
	require.Equal(t, "at 127.0.0.1:23456 in /elsewhere/x/srv/train", p.real.Replace("at 127.0.0.1:7380 in /srv/train"))
	require.Equal(t, "at 127.0.0.1:7380 in /srv/train\n", p.text("at 127.0.0.1:23456 in /elsewhere/x/srv/train\n"))
	first := p.text("1795644093590649 252798b65ed8, then 1795644093590650 and 1795644093590649 n2-01234567\n")
	require.Regexp(t, `^1763900000000001 [0-9a-f]{12}, then 1763900000000002 and 1763900000000001 n2-[0-9a-f]{8}\n$`, first)
	require.Equal(t, first, newNormalizer().text("1895644093590649 000098b65ed8, then 1895644093590699 and 1895644093590649 n2-76543210\n"))
	require.Equal(t, "2026-11-23 09:30:00 UTC (3s ago)\n2026-11-23T09:30:00.000Z\n",
		p.text("2027-01-02 03:04:05 UTC (1m2s ago)\n2027-01-02T03:04:05.678Z\n"))
	require.Equal(t, "next: in 9m58s: x\nnext: in 8s: y\n", p.text("next: in 9m51s: x\nnext: in 7.3s: y\n"))
	require.Equal(t, "a\n\nNODE  REPORT  CAUSE\nn1    500ms   -\nn2    -       two words\n\nb  c\n",
		p.text("a\n\nNODE  REPORT   CAUSE\nn1    1m2.345s  -\nn2    -         two words\n\nb  c\n"))
}
