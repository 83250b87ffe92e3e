package parse

import (
	"encoding/json"
	"slices"
	"sort"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

var (
	lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")
	// emptyIndent matches the indentation of a blank line or a comment, where YAML forbids tabs too.
	emptyIndent = lazily(`(?m)^[ \t]+(#|$)`)
	tabIndent   = lazily(`^ *\t\s*\S`)
	jsonString  = lazily(`"(?:[^"\\]|\\.)*"`)
	errorPrefix = lazily(`^yaml: (?:line (\d+): )?`)
)

// decodeDocument returns the root node of a text with one document, or nil if the text is empty.
func decodeDocument(file, text string) (*yaml.Node, error) {
	if line := lineOfNoBreakSpace(text); line > 0 {
		return nil, Place{file, line}.Errorf("%w", errNoBreakSpace)
	}
	text = lineEnds.Replace(text)
	lines := strings.SplitAfter(text, "\n")
	if json.Valid([]byte(text)) {
		text = jsonAsYAML(text)
	}
	root, single, err := decodeYAML(text)
	if err != nil {
		// Retry without the tabs that indent blank lines and comments.
		text = emptyIndent().ReplaceAllStringFunc(text, strings.NewReplacer("\t", " ").Replace)
		root, single, err = decodeYAML(text)
	}
	switch {
	case err != nil:
		return nil, syntaxError(file, strings.SplitAfter(text, "\n"), err)
	case !single:
		rootLine := min(root.Line, len(lines))
		linesToSeparator := slices.IndexFunc(lines[rootLine:], func(line string) bool { return strings.HasPrefix(line, "---") })
		return nil, Place{file, rootLine + linesToSeparator + 1}.Errorf("more text follows the first document; put each document in a separate file")
	}
	return root, nil
}

// jsonAsYAML rewrites the JSON that the YAML decoder refuses: tabs, \/ and surrogate pairs.
func jsonAsYAML(text string) string {
	return jsonString().ReplaceAllStringFunc(strings.ReplaceAll(text, "\t", " "), func(quoted string) string {
		var plain string
		_ = json.Unmarshal([]byte(quoted), &plain) // the whole text is valid
		return strconv.QuoteToASCII(plain)
	})
}

// syntaxError names the line and the likely cause of an error. The decoder reports at best where
// the enclosing value begins, so a binary search finds the first line that reproduces the error.
func syntaxError(file string, lines []string, err error) error {
	prefix := errorPrefix().FindStringSubmatch(err.Error())
	from := 0
	problem := err.Error()
	if prefix != nil {
		reported, _ := strconv.Atoi(prefix[1])
		from = min(max(reported-1, 0), len(lines)-1)
		problem = problem[len(prefix[0]):]
	}
	i := from + sort.Search(len(lines)-1-from, func(n int) bool {
		_, _, other := decodeYAML(strings.Join(lines[:from+n+1], ""))
		return other != nil && other.Error() == err.Error()
	})
	at := Place{file, i + 1}
	line := strings.TrimSpace(lines[i])
	switch {
	case strings.HasPrefix(strings.TrimSpace(lines[max(i-1, 0)]), "//") || strings.HasPrefix(line, "//"):
		return at.Errorf("%.200s; begin a comment with #, not with //", problem)
	case strings.HasPrefix(line, "```"):
		return at.Errorf("this is a Markdown code fence; remove the lines with ```")
	case tabIndent().MatchString(lines[i]) && !strings.Contains(problem, "expected ','"):
		return at.Errorf("this line is indented with a tab; YAML requires spaces")
	case strings.Contains(problem, "expected ',' or") && strings.Contains(line, "${"):
		return at.Errorf("%s; within [ ] and { }, put a value with ${…} in quotation marks", problem)
	case strings.Contains(problem, "mapping values are not allowed"):
		return at.Errorf(`%s; check the indentation, and put a value with ": " in quotation marks`, problem)
	case strings.Contains(problem, "expected key"):
		return at.Errorf("%s; check the indentation, and that quotation marks enclose a whole value", problem)
	}
	return at.Errorf("%.200s; check the YAML or JSON syntax here", problem)
}
