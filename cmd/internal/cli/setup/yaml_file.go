package setup

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"muster/cmd/internal/parse"
)

// A yamlFile is a configuration of the server. The YAML library rewrites it, which keeps the
// comments and the order of the keys, but not the indentation or the blank lines.
type yamlFile struct {
	text string
	// values is what the server's own reader finds. The server's check reports an invalid value.
	values map[string]string
}

func parseYAMLFile(text string) (yamlFile, error) {
	nodes, err := parse.YAMLMappingOf(text)
	f := yamlFile{text: text, values: map[string]string{}}
	for pair := range slices.Chunk(nodes, 2) {
		f.values[parse.OptionName(pair[0].Value)], _ = parse.FlagText(pair[1])
	}
	return f, err
}

// with returns the text of the file after some changes.
func (f yamlFile) with(changes []change) (string, error) {
	document, err := f.document()
	if err != nil {
		return "", err
	}
	wanted := maps.Clone(f.values)
	for _, c := range changes {
		setEntry(document, c.setting)
		wanted[c.key] = c.value
		if c.value == "" {
			delete(wanted, c.key)
		}
	}
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := errors.Join(encoder.Encode(document), encoder.Close()); err != nil {
		return "", err
	}
	// The library does not write every value back as it was: it can add a line to one after ">".
	edited, err := parseYAMLFile(text.String())
	if err != nil || !maps.Equal(edited.values, wanted) {
		return "", errors.New("its layout is too unusual; edit it by hand")
	}
	return edited.text, nil
}

// document returns the file as a mapping without braces, so that a line can be appended to it.
func (f yamlFile) document() (*yaml.Node, error) {
	text := strings.ReplaceAll(f.text, "\r\n", "\n") // The library takes CR LF in a comment for two lines.
	document := &yaml.Node{}
	if err := yaml.Unmarshal([]byte(text), document); err != nil {
		return nil, err
	}
	if document.IsZero() { // The file has only comments, which the library drops.
		document = &yaml.Node{Kind: yaml.DocumentNode, HeadComment: strings.TrimSpace(text), Content: []*yaml.Node{{}}}
	}
	root := document.Content[0]
	document.FootComment = joinComments(root.LineComment, root.FootComment, document.FootComment)
	*root = yaml.Node{Kind: yaml.MappingNode, HeadComment: root.HeadComment, Content: root.Content}
	return document, nil
}

// setEntry adds, replaces or removes one entry of a document. The comments of the entry stay.
func setEntry(document *yaml.Node, s setting) {
	root := document.Content[0]
	value := &yaml.Node{}
	value.SetString(s.value)
	for i := 0; i < len(root.Content); i += 2 {
		key, old := root.Content[i], root.Content[i+1]
		switch {
		case parse.OptionName(key.Value) != s.key:
			continue
		case s.value == "":
			document.FootComment = joinComments(document.FootComment, commentsOf(key, old))
			root.Content = slices.Delete(root.Content, i, i+2)
		default:
			key.FootComment = joinComments(old.HeadComment, commentsOf(old.Content...), old.FootComment, key.FootComment)
			value.LineComment = old.LineComment
			root.Content[i+1] = value
		}
		return
	}
	if s.value != "" {
		root.Content = append(root.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: s.key}, value)
	}
}

// commentsOf returns all comments in and around some nodes.
func commentsOf(nodes ...*yaml.Node) (comments string) {
	for _, node := range nodes {
		comments = joinComments(comments, node.HeadComment, node.LineComment, commentsOf(node.Content...), node.FootComment)
	}
	return comments
}

func joinComments(comments ...string) string {
	return strings.Join(slices.DeleteFunc(comments, func(comment string) bool { return comment == "" }), "\n")
}
