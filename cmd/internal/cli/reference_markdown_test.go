package cli

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	// typed matches the parts of a help text that a user types: a quotation, a flag or a variable.
	typed = regexp.MustCompile(`\B'[^']+'\B|\B--(?:[a-z][a-z-]*(?:=\w+)?|\B)|\b[A-Z]+(?:_[A-Z]+)+\b`)
	// markup matches the characters that have a meaning anywhere in a line of Markdown.
	markup = regexp.MustCompile("[\\\\`*_<>\\[\\]&~$#]")
	// blockMarker matches the beginning of a line that would start a list or underline a heading.
	blockMarker = regexp.MustCompile(`(?m)^(\d*)([-+=.)])( |$)`)
)

// markdown returns plain text as Markdown, with the parts that a user types as code.
func markdown(text string) string {
	out, done := "", 0
	for _, span := range typed.FindAllStringIndex(text, -1) {
		out += markup.ReplaceAllString(text[done:span[0]], `\$0`) + code(strings.Trim(text[span[0]:span[1]], "'"))
		done = span[1]
	}
	return out + markup.ReplaceAllString(text[done:], `\$0`)
}

// code returns text as a code span; nothing for an empty text.
func code(text string) string {
	switch {
	case text == "":
		return ""
	case strings.Contains(text, "`"):
		return "`` " + text + " ``"
	}
	return "`" + text + "`"
}

// fenced returns a code block and the empty line after it.
func fenced(kind, text string) string {
	return "```" + kind + "\n" + strings.TrimSuffix(text, "\n") + "\n```\n\n"
}

// paragraphs returns a help text as Markdown. Indented lines keep their layout in a code block.
func paragraphs(text string) string {
	out, flowing, indented := "", "", ""
	flush := func() {
		if flowing != "" {
			out += blockMarker.ReplaceAllString(markdown(flowing), `$1\$2$3`) + "\n"
		}
		if indented != "" {
			out += fenced("text", indented)
		}
		flowing, indented = "", ""
	}
	for line := range strings.SplitSeq(text, "\n") {
		isIndented := strings.HasPrefix(line, " ") || strings.HasPrefix(line, "\t")
		if line == "" || isIndented != (indented != "") {
			flush()
		}
		if isIndented {
			indented += strings.TrimPrefix(strings.TrimPrefix(line, "\t"), "  ") + "\n"
		} else if line != "" {
			flowing += strings.TrimPrefix(line, "#### ") + "\n" // cobra's help for completion has headings
		}
	}
	flush()
	return out
}

// markdownTable returns a table and the empty line after it. The cells are Markdown already.
func markdownTable(header []string, rows [][]string) string {
	line := func(cells []string) string {
		text := "|"
		for _, cell := range cells {
			text += " " + strings.ReplaceAll(cell, "|", `\|`) + " |" // also within a code span
		}
		return text + "\n"
	}
	out := line(header) + strings.Repeat("|---", len(header)) + "|\n"
	for _, row := range rows {
		out += line(row)
	}
	return out + "\n"
}

// region returns a named part of a page between two comments, so that a test can find it again.
func region(name, text string) string {
	return fmt.Sprintf("<!-- begin %s -->\n\n%s<!-- end %[1]s -->\n", name, text)
}

var regionPattern = regexp.MustCompile(`(?s)<!-- begin ([^\n]*) -->\n\n(.*?)<!-- end [^\n]* -->\n`)

func TestMarkdown(t *testing.T) {
	for text, want := range map[string]string{
		"a <b> *c* [d] _e_ ~/f & $g":        `a \<b\> \*c\* \[d\] \_e\_ \~/f \& \$g`,
		"see 'muster ps A|B', or --tag=no":  "see `muster ps A|B`, or `--tag=no`",
		"the servers' --ca, the world's":    "the servers' `--ca`, the world's",
		"the program after -- gets MY_RANK": "the program after `--` gets `MY_RANK`",
		"'a `b`' and `c`":                   "`` a `b` `` and \\`c\\`",
	} {
		require.Equal(t, want, markdown(text))
	}
	require.Equal(t, "First\n\\- or\n2\\. second:\n\n```text\na  *b*\n c\n```\n\n\\# Last\n\n",
		paragraphs("First\n- or\n2. second:\n  a  *b*\n   c\n\n# Last"))
	require.Equal(t, "| a | b |\n|---|---|\n| `x\\|y` |  |\n\n",
		markdownTable([]string{"a", "b"}, [][]string{{code("x|y"), code("")}}))
}
