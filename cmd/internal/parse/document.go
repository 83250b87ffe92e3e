package parse

import (
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

// The bounds of a document after its aliases are expanded.
const (
	maxValues        = 100_000
	maxExpandedBytes = 4 << 20
	maxDepth         = 32
)

// A Place is a line of a file. Without a line it is the whole file, and without a file it is the
// command line.
type Place struct {
	File string
	Line int
}

// Prefix returns the beginning of a message about the place.
func (p Place) Prefix() string {
	switch {
	case p.File == "":
		return ""
	case p.Line == 0:
		return p.File + ": "
	}
	return fmt.Sprintf("%s:%d: ", p.File, p.Line)
}

// Errorf returns a UsageError that names the place.
func (p Place) Errorf(format string, args ...any) error {
	return Usagef("%s%w", p.Prefix(), fmt.Errorf(format, args...))
}

// Kind is the form of a Value.
type Kind int

const (
	// Null is an absent value. Its text tells how it is written: empty, "~" or "null".
	Null Kind = iota
	// Text is any other scalar, as it is written: 1.10, 010 and no are neither numbers nor booleans.
	Text
	// List has items.
	List
	// Mapping has items with different keys.
	Mapping
)

// A Value is a part of a document. An item of a mapping has the place of its key.
type Value struct {
	Place
	Kind      Kind
	Key, Text string
	Items     []Value
}

// Document parses YAML or JSON in UTF-8, and resolves its aliases and merge keys. file is for
// errors.
func Document(file, text string) (Value, error) {
	root, err := decodeDocument(file, text)
	if err != nil || root == nil {
		return Value{Place: Place{File: file}}, err
	}
	return (&expansion{file: file}).value(root, 0)
}

// expansion converts YAML nodes to Values. It counts values and bytes to enforce the bounds above.
type expansion struct {
	file          string
	values, bytes int
	// alias is the outermost alias that is being expanded.
	alias *yaml.Node
}

var standardTags = []string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!timestamp", "!!seq", "!!map", "!!merge"}

func (e *expansion) value(node *yaml.Node, depth int) (Value, error) {
	v := Value{Place: Place{e.file, node.Line}, Text: node.Value}
	e.values++
	e.bytes += len(node.Value)
	isTooLarge := e.values > maxValues || e.bytes > maxExpandedBytes || depth > maxDepth
	switch {
	case isTooLarge && e.alias != nil:
		return v, Place{e.file, e.alias.Line}.Errorf("the alias *%.40s expands too far: the file is limited to %d values, %d MiB and %d levels of "+
			"nesting; use fewer aliases, and do not use an alias inside its own anchor", e.alias.Value, maxValues, maxExpandedBytes>>20, maxDepth)
	case isTooLarge:
		return v, v.Errorf("the file has more than %d values or %d levels of nesting; check that it is the right file", maxValues, maxDepth)
	case node.Kind == yaml.AliasNode:
		if e.alias == nil {
			e.alias = node
			defer func() { e.alias = nil }()
		}
		return e.value(node.Alias, depth+1)
	case !slices.Contains(standardTags, node.Tag):
		return v, v.Errorf("YAML reads %.40q as a tag; put the value in quotation marks", node.Tag)
	case node.Kind == yaml.MappingNode:
		return e.mapping(node, depth)
	case node.Kind == yaml.SequenceNode:
		v.Kind = List
	case node.Tag != "!!null":
		v.Kind = Text
	}
	for _, child := range node.Content {
		item, err := e.value(child, depth+1)
		if err != nil {
			return v, err
		}
		v.Items = append(v.Items, item)
	}
	return v, nil
}

// mapping expands a mapping. Its own keys override merged ones, and earlier merged keys override
// later ones.
func (e *expansion) mapping(node *yaml.Node, depth int) (Value, error) {
	v := Value{Place: Place{e.file, node.Line}, Kind: Mapping}
	var merged []Value
	lines := map[string]int{} // the line of each key in v; 0 for a new key
	for pair := range slices.Chunk(node.Content, 2) {
		keyNode, valueNode := pair[0], pair[1]
		item, err := e.mappingItem(keyNode, valueNode, depth+1)
		if err != nil {
			return v, err
		}
		isMerge := keyNode.Tag == "!!merge"
		switch {
		case isMerge && item.Kind == List:
			merged = append(merged, item.Items...)
		case isMerge:
			merged = append(merged, item)
		case lines[item.Key] != 0:
			return v, item.GivenTwice(lines[item.Key])
		default:
			lines[item.Key] = item.Line
			v.Items = append(v.Items, item)
		}
	}
	for _, source := range merged {
		if source.Kind != Mapping {
			return v, source.Errorf("<< merges mappings: specify the alias of a mapping, such as *defaults")
		}
		for _, item := range source.Items {
			if lines[item.Key] == 0 {
				lines[item.Key] = item.Line
				v.Items = append(v.Items, item)
			}
		}
	}
	return v, nil
}

// mappingItem expands a key and its value. The item has the line of the key.
func (e *expansion) mappingItem(keyNode, valueNode *yaml.Node, depth int) (Value, error) {
	key, err := e.value(keyNode, depth)
	if err != nil {
		return Value{}, err
	}
	item, err := e.value(valueNode, depth)
	if err != nil {
		return Value{}, err
	}
	item.Key = key.Text
	item.Line = keyNode.Line
	if key.Kind == List || key.Kind == Mapping {
		return Value{}, item.Errorf("a key must be text; put a value that begins with { or [ in quotation marks")
	}
	return item, nil
}

// GivenTwice returns the error for an item whose key is also in an earlier line.
func (v Value) GivenTwice(line int) error {
	return v.Errorf("%.80q is given twice, first in line %d; remove one", v.Key, line)
}
