package setup

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"muster/cmd/internal/parse"
)

// A yamlFile is a configuration of the server. It is edited by lines, since the YAML library would
// drop blank lines and move comments. The server's own reader finds the entries, and confirms
// each edit.
type yamlFile struct {
	lines   []string // with their line breaks
	entries []yamlEntry
}

type yamlEntry struct {
	setting
	line    int  // the index of the key's line
	isValid bool // has a value or a list of values; otherwise the server's check reports it
}

func parseYAMLFile(text string) (yamlFile, error) {
	nodes, err := parse.YAMLMappingOf(text)
	if err != nil {
		return yamlFile{}, err
	}
	const breaks = `\r\n\x{85}\x{2028}\x{2029}` // all that the YAML library counts
	f := yamlFile{lines: regexp.MustCompile(`[^`+breaks+`]*(?:\r\n|[`+breaks+`])`).FindAllString(withFinalLineBreak(text), -1)}
	for pair := range slices.Chunk(nodes, 2) {
		value, isValid := parse.FlagText(pair[1])
		f.entries = append(f.entries, yamlEntry{setting{parse.OptionName(pair[0].Value), value}, pair[0].Line - 1, isValid})
	}
	return f, nil
}

func (f yamlFile) text() string { return strings.Join(f.lines, "") }

func (f yamlFile) values() map[string]string {
	values := map[string]string{}
	for _, e := range f.entries {
		values[e.key] = e.value
	}
	return values
}

// with returns the file with another value of one key. It keeps all comments.
func (f yamlFile) with(s setting) (yamlFile, error) {
	wanted := f.values()
	wanted[s.key] = s.value
	if s.value == "" {
		delete(wanted, s.key)
	}
	edited, err := parseYAMLFile(f.edit(s))
	if err == nil && maps.Equal(edited.values(), wanted) {
		return edited, nil
	}
	// The entries share lines or braces, as in {node: n1, peers: n1=10.0.0.1}.
	f, err = f.withOneEntryPerLine()
	if err != nil {
		return f, err
	}
	edited, err = parseYAMLFile(f.edit(s))
	if err != nil || !maps.Equal(edited.values(), wanted) {
		return f, errors.New("its layout is too unusual; edit it by hand")
	}
	return edited, nil
}

// edit replaces the lines of a key, or adds a line after the last entry.
func (f yamlFile) edit(s setting) string {
	first, end, indentation := len(f.lines), len(f.lines), ""
	if len(f.entries) > 0 {
		indentation = indentationOf(f.lines[f.entries[0].line])
		first = f.endOf(len(f.entries) - 1)
		end = first
	}
	i := slices.IndexFunc(f.entries, func(e yamlEntry) bool { return e.key == s.key })
	if i >= 0 {
		first, end = f.entries[i].line, f.endOf(i)
	}
	entry := ""
	if s.value != "" {
		entry = indentation + s.asYAML()
	}
	var edited []string
	if first == end && entry != "" {
		edited = append(edited, entry+lineBreakOf(f.text()))
	}
	for line := first; line < end; line++ {
		edited = append(edited, f.withContent(line, entry))
		entry = ""
	}
	return strings.Join(slices.Concat(f.lines[:first], edited, f.lines[end:]), "")
}

// endOf returns the line after entry i and the comments below it.
func (f yamlFile) endOf(i int) int {
	if i+1 < len(f.entries) {
		return f.entries[i+1].line
	}
	first := f.entries[i].line
	if n := slices.IndexFunc(f.lines[first:], regexp.MustCompile(`^(---|\.\.\.)\s`).MatchString); n > 0 {
		return first + n // the end of the document
	}
	return len(f.lines)
}

func (f yamlFile) withOneEntryPerLine() (yamlFile, error) {
	entries := map[int][]string{}
	for _, e := range f.entries {
		if !e.isValid {
			return f, fmt.Errorf("line %d: %s: give a value, or a list of values", e.line+1, e.key)
		}
		entries[e.line] = append(entries[e.line], e.asYAML())
	}
	var text strings.Builder
	lineBreak := lineBreakOf(f.text())
	for line := range f.lines {
		text.WriteString(f.withContent(line, strings.Join(entries[line], lineBreak)))
	}
	return parseYAMLFile(text.String())
}

// withContent returns a line with other content before its comment. If nothing remains of a line
// that had content, the result is empty.
func (f yamlFile) withContent(line int, content string) string {
	old := strings.TrimRight(f.lines[line], lineBreaks)
	lineBreak := f.lines[line][len(old):]
	if lineBreak == "" { // It is one of Unicode's.
		lineBreak = "\n"
	}
	comment := old[f.startOfComment(line, old):]
	switch {
	case content != "" && strings.HasPrefix(comment, "#"):
		return content + " " + comment + lineBreak
	case content != "":
		return content + comment + lineBreak
	case comment == old || strings.TrimSpace(old) == "":
		return f.lines[line]
	case comment != "":
		return indentationOf(old) + strings.TrimSpace(comment) + lineBreak
	}
	return ""
}

// startOfComment returns the offset of the blanks before the comment of a line, or the line's end.
func (f yamlFile) startOfComment(line int, text string) int {
	isInAValue := slices.ContainsFunc(f.entries, func(e yamlEntry) bool { return strings.Contains(e.value, "#") })
	for at := find(text, 0, "#"); at < len(text); at = find(text, at+1, "#") {
		if !isInAValue || f.meansTheSameWith(line, text[:at]+"\n") {
			return len(strings.TrimRight(text[:at], blanks))
		}
	}
	return len(text)
}

func (f yamlFile) meansTheSameWith(line int, text string) bool {
	whole, _ := parseYAMLFile(f.text()) // Unlike f, it has a final line break, which can be part of a value.
	other, err := parseYAMLFile(strings.Join(slices.Concat(f.lines[:line], []string{text}, f.lines[line+1:]), ""))
	return err == nil && maps.Equal(other.values(), whole.values())
}

func indentationOf(line string) string { return line[:skip(line, 0, " \u00a0")] }

// asYAML returns the entry on one line.
func (s setting) asYAML() string {
	value, _ := yaml.Marshal(s.value) // strings always marshal
	if strings.Count(string(value), "\n") > 1 {
		value, _ = yaml.Marshal(&yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: s.value})
	}
	return s.key + ": " + strings.TrimSuffix(string(value), "\n")
}
