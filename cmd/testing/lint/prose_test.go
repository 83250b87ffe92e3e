package lint

import (
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// untidy are the directories that TestProse does not check yet.
var untidy = []string{}

// A habit is a phrase that is hard to read, and what to write instead.
type habit struct {
	// Each match contains one of the hints. Searching for those is far faster than the pattern.
	hints   []string
	pattern *regexp.Regexp
	instead string
}

// sentence matches the beginning of a sentence, comment, table cell or string.
const sentence = "(?:^|^# |[.!:|] |// |\"|`)"

var habits = []habit{
	{[]string{"Wh", "body"}, regexp.MustCompile(sentence + `(?:Who|Whoever|Whatever|Nobody|Everybody) [a-z]`), "name the actor: \"a caller that\", \"the leader\", \"no process\""},
	{[]string{"What"}, regexp.MustCompile(sentence + `What [^?]*$`), "name the thing, or make it a question"},
	{[]string{"behind"}, regexp.MustCompile(`\bbehind (?:it|its|the|their|that|a|an|them|each|one) (?:lease|deadline|snapshot|term|restore|election|start|stop|end|expiry|pause|change|kill|write|other)\b`), "\"after\" is time, \"behind\" is place"},
	{[]string{"behind"}, regexp.MustCompile(`\b(?:ms|s|seconds|only|first|directly) behind\b`), "\"after\" or \"late\""},
	{[]string{"has ", "hav", "had "}, regexp.MustCompile(`\b(?:has|have|had|having) (?:f|it|them|him|(?:a|an|the|its|their|each|another) \w+) (?:called|built|told|sent|run|started|stopped|given|made|written|done|wait|call|tell)\b`), "no causative \"has\": \"registers f\""},
	{[]string{"any more"}, regexp.MustCompile(`\bany more\b`), "\"no longer\""},
	{[]string{"of which"}, regexp.MustCompile(`\bof which there\b`), "a sentence of its own"},
	{[]string{"tell", "say"}, regexp.MustCompile(`\b(?:tells|says|tell|say) (?:whether|who|whom)\b`), "\"reports whether\""},
}

// maxComment is the last column of a comment line in Go and Protobuf files. A tab is one column.
const maxComment = 100

// complaints lists the habits of a file, and its comments that are too wide.
func complaints(name, text string) []string {
	var out []string
	code := slices.Contains([]string{".go", ".proto"}, path.Ext(name))
	for i, line := range strings.Split(text, "\n") {
		for _, h := range habits {
			if !slices.ContainsFunc(h.hints, func(hint string) bool { return strings.Contains(line, hint) }) {
				continue
			}
			if found := h.pattern.FindString(line); found != "" {
				out = append(out, name+":"+strconv.Itoa(i+1)+": "+strings.TrimSpace(found)+": write "+h.instead)
			}
		}
		comment := strings.HasPrefix(strings.TrimSpace(line), "// ")
		if code && comment && utf8.RuneCountInString(line) > maxComment {
			out = append(out, name+":"+strconv.Itoa(i+1)+": the comment ends beyond column 100")
		}
	}
	return out
}

// TestProse finds the mechanical part of bad English in every text file.
func TestProse(t *testing.T) {
	for name, text := range textFiles(t) {
		if exempt(name) || name == "cmd/testing/lint/prose_test.go" || path.Ext(name) == ".sum" || matchAny(untidy, path.Dir(name)) {
			continue
		}
		for _, complaint := range complaints(name, text) {
			t.Error(complaint)
		}
	}
}

func TestProse_Snippets(t *testing.T) {
	for text, bad := range map[string]bool{
		"// Who asks is told.":                        true,
		"// A caller that asks is told.":              false,
		"// What cannot be built is dropped.":         true,
		"# Nobody can confirm it.":                    true,
		"What happens when a node dies?":              false,
		"the snapshot two seconds behind the leader":  true,
		"the follower is behind the leader":           false,
		"// OnLeading has f called after a term":      true,
		"// The entry has been called obsolete":       false,
		"it is not there any more":                    true,
		"two fields, of which there are four":         true,
		"// Leading tells whether this node leads.":   true,
		"// Leading reports whether this node leads.": false,
		"// " + strings.Repeat("a", 98):               true,
		"x := 1 // " + strings.Repeat("a", 98):        false,
	} {
		require.Equal(t, bad, len(complaints("a.go", text)) > 0, text)
	}
}
