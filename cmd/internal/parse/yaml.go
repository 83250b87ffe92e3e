package parse

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"go.yaml.in/yaml/v3"

	"muster/transport/smallfile"
)

// YAMLMapping returns the top-level mapping of a YAML file as key, value, key, value and so on.
func YAMLMapping(path string) ([]*yaml.Node, error) {
	text, err := smallfile.Read(path)
	if err != nil {
		return nil, errors.Unwrap(err) // without the path
	}
	return YAMLMappingOf(text)
}

// YAMLMappingOf is YAMLMapping for a text. The nodes have the line numbers of that text.
func YAMLMappingOf(text string) ([]*yaml.Node, error) {
	if line := lineOfNoBreakSpace(text); line > 0 {
		return nil, fmt.Errorf("line %d: %w", line, errNoBreakSpace)
	}
	root, single, err := decodeYAML(text)
	switch {
	case err != nil:
		return nil, withLine(err, text)
	case root == nil:
		return nil, nil
	case !single || root.Kind != yaml.MappingNode:
		return nil, errors.New(`give one YAML document with lines such as "node: n1"`)
	}
	return root.Content, nil
}

// decodeYAML returns the value of the first document, and reports whether it is the only one. The
// value is nil for a text without content.
func decodeYAML(text string) (root *yaml.Node, single bool, err error) {
	decoder := yaml.NewDecoder(strings.NewReader(text))
	var document yaml.Node
	err = decoder.Decode(&document)
	single = err == nil && hasEnded(decoder)
	switch {
	case errors.Is(err, io.EOF), single && isEmpty(&document):
		return nil, true, nil
	case err != nil:
		return nil, false, err
	}
	return document.Content[0], single, nil
}

// withLine adds "line 1" to a syntax error in the first line, where the decoder omits the number.
// If the text has a Markdown code fence, withLine reports the fence instead.
func withLine(err error, text string) error {
	for i, line := range strings.Split(text, "\n") {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			return fmt.Errorf("line %d is a Markdown code fence; remove the lines with ```", i+1)
		}
	}
	// If the error gains a line number when the text moves down by a line, it is in line 1.
	shiftedErr := yaml.Unmarshal([]byte("\n"+text), new(yaml.Node))
	if shiftedErr != nil && hasLine(shiftedErr) && !hasLine(err) {
		return errors.New("yaml: line 1: " + strings.TrimPrefix(err.Error(), "yaml: "))
	}
	return err
}

func hasLine(err error) bool { return strings.HasPrefix(err.Error(), "yaml: line ") }

// Text from a web page has no-break spaces. YAML reads them as letters, so one in the indentation,
// or after a key or a dash, would silently change the structure.
var (
	noBreakSpaceInSyntax = lazily(`(?m)^ *(?:- +)*(?:(?:[\w.-]+:|-) *)?\x{a0}`)
	errNoBreakSpace      = errors.New("YAML does not read the no-break space U+00A0 as a space; replace it with a plain space")
)

// lineOfNoBreakSpace returns the number of the first line with such a space, or 0.
func lineOfNoBreakSpace(text string) int {
	text = lineEnds.Replace(text)
	found := noBreakSpaceInSyntax().FindStringIndex(text)
	if found == nil {
		return 0
	}
	return 1 + strings.Count(text[:found[0]], "\n")
}

// hasEnded reports whether only empty documents follow, as after a final "---".
func hasEnded(decoder *yaml.Decoder) bool {
	for {
		var document yaml.Node
		if err := decoder.Decode(&document); err != nil || !isEmpty(&document) {
			return errors.Is(err, io.EOF)
		}
	}
}

func isEmpty(document *yaml.Node) bool {
	return len(document.Content) == 1 && document.Content[0].Tag == "!!null"
}

// FlagText returns a scalar as it is written, or the items of a list with commas between them.
func FlagText(value *yaml.Node) (text string, ok bool) {
	items := []*yaml.Node{value}
	if value.Kind == yaml.SequenceNode {
		items = value.Content
	}
	var texts []string
	for _, item := range items {
		if item.Kind != yaml.ScalarNode || item.Tag == "!!null" {
			return "", false
		}
		texts = append(texts, item.Value)
	}
	return strings.Join(texts, ","), true
}
